//! Whether a private key is that of a certificate, in the words of Go's `tls.X509KeyPair`.
//!
//! Promises: a pair that Go takes is not complained of. Does not: judge keys that `fairlead_tls` does not read (RSA of fewer than 2048
//! bits, P-224), nor say what exactly is wrong within a certificate.
//! Source: Go `crypto/tls/tls.go`, `crypto/x509/parser.go`.

use fairlead_tls::{PrivateKey, PublicKey};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519};
use x509_parser::prelude::FromDer;

use crate::certificates::{Block, blocks};

/// What is wrong with a certificate and its key, both in PEM.
pub(super) fn problem(certificate: &[u8], key: &[u8]) -> Option<String> {
    let certificate = match find(certificate, |label| label == "CERTIFICATE") {
        Ok(block) => block,
        Err(others) => return Some(no_certificate(&others)),
    };
    let key = match find(key, |label| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY")) {
        Ok(block) => block,
        Err(others) => return Some(no_key(&others)),
    };
    let Ok((_, certificate)) = X509Certificate::from_der(&certificate.bytes) else {
        return Some("x509: malformed certificate".to_owned());
    };
    if PrivateKeyDer::try_from(key.bytes.as_slice()).is_err() {
        return Some("tls: failed to parse private key".to_owned());
    }
    let key = PrivateKey::from_der(&key.bytes).ok()?;
    let public = &certificate.tbs_certificate.subject_pki;
    let algorithm = &public.algorithm.algorithm;
    let expected = [
        (OID_PKCS1_RSAENCRYPTION, matches!(key.public_key(), PublicKey::Rsa { .. })),
        (OID_KEY_TYPE_EC_PUBLIC_KEY, matches!(key.public_key(), PublicKey::Ecdsa { .. })),
        (OID_SIG_ED25519, matches!(key.public_key(), PublicKey::Ed25519(_))),
    ];
    match expected.into_iter().find(|(oid, _)| oid == algorithm) {
        None => Some("tls: unknown public key algorithm".to_owned()),
        Some((_, false)) => Some("tls: private key type does not match public key type".to_owned()),
        Some(_) if key.public_key_der() != public.raw => Some("tls: private key does not match public key".to_owned()),
        Some(_) => None,
    }
}

/// The first block with such a label, or the labels that there are.
fn find(text: &[u8], is_wanted: impl Fn(&str) -> bool) -> Result<Block, Vec<String>> {
    let mut others = Vec::new();
    for block in blocks(text) {
        if is_wanted(&block.label) {
            return Ok(block);
        }
        others.push(block.label);
    }
    Err(others)
}

fn no_certificate(others: &[String]) -> String {
    match others {
        [] => "tls: failed to find any PEM data in certificate input".to_owned(),
        [one] if one.ends_with("PRIVATE KEY") => {
            "tls: failed to find certificate PEM data in certificate input, but did \
                                                  find a private key; PEM inputs may have been switched"
                .to_owned()
        }
        _ => format!(
            "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the following \
             types: [{}]",
            others.join(" ")
        ),
    }
}

fn no_key(others: &[String]) -> String {
    match others {
        [] => "tls: failed to find any PEM data in key input".to_owned(),
        [one] if one == "CERTIFICATE" => {
            "tls: found a certificate rather than a key in the PEM for the private key".to_owned()
        }
        _ => format!(
            "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks of the \
             following types: [{}]",
            others.join(" ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ED25519};

    use super::*;

    #[test]
    fn pairs_that_do_not_fit_are_told_apart_as_go_does() {
        let (one, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let edwards = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let certificate = CertificateParams::default().self_signed(&one).unwrap().pem();
        let (one, other, edwards) = (one.serialize_pem(), other.serialize_pem(), edwards.serialize_pem());
        let request = "-----BEGIN A-----\nAAAA\n-----END A-----\n-----BEGIN B-----\nAAAA\n-----END B-----\n";
        let garbage = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        for (certificate, key, said) in [
            (certificate.as_str(), one.as_str(), None),
            (&format!("{request}{certificate}"), &format!("{request}{one}"), None),
            (&certificate, &other, Some("tls: private key does not match public key")),
            (&certificate, &edwards, Some("tls: private key type does not match public key type")),
            ("", &one, Some("tls: failed to find any PEM data in certificate input")),
            (&certificate, "?", Some("tls: failed to find any PEM data in key input")),
            (
                &one,
                &certificate,
                Some(
                    "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may \
                     have been switched",
                ),
            ),
            (
                &certificate,
                &certificate,
                Some("tls: found a certificate rather than a key in the PEM for the private key"),
            ),
            (
                request,
                &one,
                Some(
                    "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the \
                     following types: [A B]",
                ),
            ),
            (
                &certificate,
                request,
                Some(
                    "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks \
                     of the following types: [A B]",
                ),
            ),
            (&garbage("CERTIFICATE"), &one, Some("x509: malformed certificate")),
            (&certificate, &garbage("EC PRIVATE KEY"), Some("tls: failed to parse private key")),
        ] {
            assert_eq!(problem(certificate.as_bytes(), key.as_bytes()).as_deref(), said);
        }
    }
}
