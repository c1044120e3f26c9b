//! A certificate authority that issues end-entity certificates (RFC 5280).

use std::collections::BTreeSet;
use std::path::Path;

use fairlead_tls::{Certificate, Curve, IssuingKey, PublicKey, pem};
use fairlead_typed::List;
use rcgen::SigningKey as _;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::der::{self, sequence, value};
use super::request::Request;

/// Allows for clocks that are behind.
const BACKDATE_SECONDS: i64 = 5 * 60;

/// Backdating is not deducted from a lifetime shorter than this.
const SHORT_LIFETIME_SECONDS: i64 = 8 * 3600;

/// The bit of each usage in the key usage extension.
const KEY_USAGES: [(&str, u8); 10] = [
    ("signing", 0),
    ("digital signature", 0),
    ("content commitment", 1),
    ("key encipherment", 2),
    ("data encipherment", 3),
    ("key agreement", 4),
    ("cert sign", 5),
    ("crl sign", 6),
    ("encipher only", 7),
    ("decipher only", 8),
];

/// The encoded OID of each extended key usage.
const EXTENDED_KEY_USAGES: [(&str, &[u8]); 13] = [
    ("any", &[0x55, 0x1d, 0x25, 0]),
    ("server auth", &[0x2b, 6, 1, 5, 5, 7, 3, 1]),
    ("client auth", &[0x2b, 6, 1, 5, 5, 7, 3, 2]),
    ("code signing", &[0x2b, 6, 1, 5, 5, 7, 3, 3]),
    ("email protection", &[0x2b, 6, 1, 5, 5, 7, 3, 4]),
    ("s/mime", &[0x2b, 6, 1, 5, 5, 7, 3, 4]),
    ("ipsec end system", &[0x2b, 6, 1, 5, 5, 7, 3, 5]),
    ("ipsec tunnel", &[0x2b, 6, 1, 5, 5, 7, 3, 6]),
    ("ipsec user", &[0x2b, 6, 1, 5, 5, 7, 3, 7]),
    ("timestamping", &[0x2b, 6, 1, 5, 5, 7, 3, 8]),
    ("ocsp signing", &[0x2b, 6, 1, 5, 5, 7, 3, 9]),
    ("microsoft sgc", &[0x2b, 6, 1, 4, 1, 0x82, 0x37, 10, 3, 3]),
    ("netscape sgc", &[0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 4, 1]),
];

/// Extensions, as the last number of an OID under 2.5.29.
#[derive(Clone, Copy)]
enum Extension {
    KeyUsage = 15,
    AlternativeNames = 17,
    BasicConstraints = 19,
    AuthorityKeyId = 35,
    ExtendedKeyUsage = 37,
}

impl Extension {
    fn encode(self, is_critical: bool, content: &[u8]) -> Vec<u8> {
        let critical = if is_critical { value(der::BOOLEAN, &[0xff]) } else { Vec::new() };
        sequence(&[value(der::OID, &[0x55, 29, self as u8]), critical, value(der::OCTET_STRING, content)])
    }
}

pub(super) struct Authority {
    key: IssuingKey,
    algorithm: Vec<u8>,
    name: Vec<u8>,
    key_id: Option<Vec<u8>>,
    not_after: i64,
}

impl Authority {
    pub(super) async fn load(certificate: &Path, key: &Path) -> Result<Authority, String> {
        let failed =
            |cause: String| format!("cannot load the CA from {} and {}: {cause}", certificate.display(), key.display());
        let texts = futures::future::try_join(tokio::fs::read(certificate), tokio::fs::read(key)).await;
        let (certificate, key) = texts.map_err(|error| failed(error.to_string()))?;
        Authority::from_pem(&certificate, &key).map_err(failed)
    }

    pub(super) fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Authority, String> {
        let certificates = pem::certificates(certificate);
        let [bytes] = certificates.as_slice() else {
            return Err(format!("expected 1 certificate, found {}", certificates.len()));
        };
        let certificate = Certificate::from_der(bytes).map_err(|error| error.to_string())?;
        let key = IssuingKey::from_pem(key).map_err(|error| error.to_string())?;
        if !key.belongs_to(&certificate) {
            return Err("the key does not belong to the certificate".to_owned());
        }
        let (_, parsed) = X509Certificate::from_der(bytes).map_err(|error| error.to_string())?;
        let key_id = parsed.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        let algorithm = signature_algorithm(&certificate).ok_or("the type of the key is not supported")?;
        Ok(Authority {
            key,
            algorithm,
            name: parsed.subject().as_raw().to_vec(),
            key_id,
            not_after: certificate.not_after(),
        })
    }

    /// A certificate in PEM that lasts `lifetime` seconds from the Unix time `now`, but not longer than the authority's own.
    pub(super) fn issue(
        &self,
        request: &Request,
        usages: List<'_, String>,
        now: i64,
        lifetime: i64,
    ) -> Result<String, String> {
        if now >= self.not_after {
            return Err("the CA certificate has expired".to_owned());
        }
        let not_before = now - BACKDATE_SECONDS;
        let start = if lifetime < SHORT_LIFETIME_SECONDS { now } else { not_before };
        let not_after = start.saturating_add(lifetime).min(self.not_after);
        // The fixed first byte keeps the number positive and its encoding minimal.
        let serial = [&[0x01][..], &rand::random::<[u8; 16]>()].concat();
        let content = sequence(&[
            value(0xa0, &value(der::INTEGER, &[2])),
            value(der::INTEGER, &serial),
            self.algorithm.clone(),
            self.name.clone(),
            sequence(&[der::time(not_before), der::time(not_after)]),
            request.subject_der(),
            request.public_key.clone(),
            value(0xa3, &sequence(&self.extensions(request, usages))),
        ]);
        let signature = self.key.sign(&content).map_err(|error| format!("cannot sign: {error}"))?;
        let signature = value(der::BIT_STRING, &[&[0][..], &signature].concat());
        Ok(pem::encode("CERTIFICATE", &sequence(&[content, self.algorithm.clone(), signature])))
    }

    fn extensions(&self, request: &Request, usages: List<'_, String>) -> Vec<Vec<u8>> {
        let mut extensions = Vec::new();
        let requested = KEY_USAGES.iter().filter(|(name, _)| usages.contains(name));
        let bits = requested.fold(0u16, |bits, (_, bit)| bits | (0x8000 >> bit));
        if bits != 0 {
            extensions.push(Extension::KeyUsage.encode(true, &der::flags(bits)));
        }
        let requested = EXTENDED_KEY_USAGES.iter().filter(|(name, _)| usages.contains(name));
        let purposes: BTreeSet<_> = requested.map(|(_, oid)| value(der::OID, oid)).collect();
        if !purposes.is_empty() {
            extensions.push(Extension::ExtendedKeyUsage.encode(false, &sequence(&Vec::from_iter(purposes))));
        }
        // Empty constraints mean "not a CA".
        extensions.push(Extension::BasicConstraints.encode(true, &sequence(&[])));
        if let Some(id) = &self.key_id {
            extensions.push(Extension::AuthorityKeyId.encode(false, &sequence(&[value(0x80, id)])));
        }
        let names: Vec<_> = request.alternative_names.iter().map(|(tag, name)| value(*tag as u8, name)).collect();
        if !names.is_empty() {
            extensions.push(Extension::AlternativeNames.encode(!request.has_subject(), &sequence(&names)));
        }
        extensions
    }
}

/// The AlgorithmIdentifier of the signatures that [`IssuingKey`] makes with this certificate's key.
fn signature_algorithm(certificate: &Certificate) -> Option<Vec<u8>> {
    let oid = |bytes: &[u8]| value(der::OID, bytes);
    Some(match certificate.public_key().ok()? {
        PublicKey::Rsa { .. } => {
            sequence(&[oid(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 11]), value(der::NULL, &[])])
        }
        PublicKey::Ecdsa { curve: Curve::P256, .. } => sequence(&[oid(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2])]),
        PublicKey::Ecdsa { curve: Curve::P384, .. } => sequence(&[oid(&[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3])]),
        PublicKey::Ed25519(_) => sequence(&[oid(&[0x2b, 0x65, 0x70])]),
        _ => return None,
    })
}
