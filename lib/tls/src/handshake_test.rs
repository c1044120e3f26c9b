//! Keys and certificates as OpenSSL writes them (`testdata/keys.sh`), in handshakes, tokens and generated certificates.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection, SignatureScheme,
    SupportedProtocolVersion,
};

use crate::verifier::verify_handshake;
use crate::{
    Certificate, ClientVerifier, Error, IssuingKey, JwsAlgorithm, PrivateKey, Roots, ServerVerifier, certified_key,
    pem, provider,
};

/// Pairs that `ca.crt` signed for `localhost`.
const PAIRS: [&str; 7] = ["rsa", "p256", "p384", "p521", "ed25519", "p256-bare", "marked"];

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("testdata/{name}")).unwrap()
}

fn key(name: &str) -> PrivateKey {
    PrivateKey::from_pem(&file(&format!("{name}.key"))).unwrap()
}

fn chain(name: &str) -> Vec<rustls::pki_types::CertificateDer<'static>> {
    pem::certificates(&file(&format!("{name}.crt")))
}

fn pair(name: &str) -> CertifiedKey {
    certified_key(chain(name), &key(name)).unwrap()
}

fn roots(name: &str) -> Roots {
    Roots::from_pem(&file(&format!("{name}.crt"))).unwrap()
}

/// The two ends of a handshake; by default both verify against `ca.crt`.
struct Ends {
    server: CertifiedKey,
    client: Option<CertifiedKey>,
    server_verifier: ServerVerifier,
    client_verifier: ClientVerifier,
    host: &'static str,
}

impl Default for Ends {
    fn default() -> Ends {
        Ends {
            server: pair("p256"),
            client: Some(pair("p256")),
            server_verifier: ServerVerifier::new(roots("ca")),
            client_verifier: ClientVerifier::required(roots("ca")),
            host: "localhost",
        }
    }
}

impl Ends {
    /// Returns the first error of either end.
    fn handshake(self, version: &'static SupportedProtocolVersion) -> Result<(), rustls::Error> {
        self.connect(version).map(drop)
    }

    /// Returns one end of the connection.
    fn connect(self, version: &'static SupportedProtocolVersion) -> Result<Connection, rustls::Error> {
        let server = ServerConfig::builder_with_provider(provider().into())
            .with_protocol_versions(&[version])?
            .with_client_cert_verifier(Arc::new(self.client_verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(self.server)));
        let client = ClientConfig::builder_with_provider(provider().into())
            .with_protocol_versions(&[version])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.server_verifier));
        let client = match self.client {
            Some(pair) => client.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))),
            None => client.with_no_client_auth(),
        };
        let mut from =
            Connection::from(ClientConnection::new(client.into(), ServerName::try_from(self.host).unwrap())?);
        let mut to = Connection::from(ServerConnection::new(server.into())?);
        while from.is_handshaking() || to.is_handshaking() {
            let mut bytes = Vec::new();
            while from.wants_write() {
                from.write_tls(&mut bytes).unwrap();
            }
            assert!(!bytes.is_empty(), "the handshake stalls");
            let mut unread = bytes.as_slice();
            while !unread.is_empty() {
                to.read_tls(&mut unread).unwrap();
                to.process_new_packets()?;
            }
            std::mem::swap(&mut from, &mut to);
        }
        Ok(from)
    }
}

#[test]
fn handshake_succeeds_with_every_key_type_on_both_ends() {
    for version in [&TLS12, &TLS13] {
        for name in PAIRS {
            let ends = Ends { server: pair(name), client: Some(pair(name)), ..Ends::default() };
            assert_eq!(ends.handshake(version), Ok(()), "{name} {version:?}");
        }
        assert_eq!(Ends { client: Some(pair("v1")), ..Ends::default() }.handshake(version), Ok(()));
        assert_eq!(Ends { client: Some(pair("ca")), ..Ends::default() }.handshake(version), Ok(()));
    }
}

#[test]
fn handshake_fails_with_a_copied_certificate_even_where_the_chain_is_not_verified() {
    for version in [&TLS12, &TLS13] {
        for (certificate, other_key) in [("v1", "ca"), ("p256", "p256-bare"), ("p521", "p521-ca")] {
            let copied = || CertifiedKey::new(chain(certificate), key(other_key).signing_key());
            let unverified = ClientVerifier::unverified(roots("ca").subjects());
            for ends in [
                Ends { client: Some(copied()), ..Ends::default() },
                Ends { client: Some(copied()), client_verifier: unverified, ..Ends::default() },
                Ends { server: copied(), server_verifier: ServerVerifier::insecure(), ..Ends::default() },
            ] {
                assert_eq!(ends.handshake(version), Err(CertificateError::BadSignature.into()), "{certificate}");
            }
        }
    }
}

#[test]
fn handshake_enforces_what_each_verifier_requires() {
    let unknown = Err(CertificateError::UnknownIssuer.into());
    let unverified = || ClientVerifier::unverified(roots("ca").subjects());
    for version in [&TLS12, &TLS13] {
        let run = |ends: Ends| ends.handshake(version);
        assert_eq!(run(Ends { client: None, ..Ends::default() }), Err(rustls::Error::NoCertificatesPresented));
        assert_eq!(run(Ends { client: Some(pair("p521-ca")), ..Ends::default() }), unknown);
        assert_eq!(run(Ends { server: pair("p521-ca"), ..Ends::default() }), unknown);
        let error = run(Ends { host: "other.test", ..Ends::default() }).unwrap_err().to_string();
        assert!(error.contains("not valid for name \"other.test\""), "{error}");
        assert_eq!(run(Ends { client: None, client_verifier: unverified(), ..Ends::default() }), Ok(()));
        assert_eq!(
            run(Ends { client: Some(pair("p521-ca")), client_verifier: unverified(), ..Ends::default() }),
            Ok(())
        );
    }
}

#[test]
fn handshake_signature_follows_the_rules_of_its_version() {
    let verifies = |is_tls13, name: &str, scheme| {
        let signature = key(name).sign(b"transcript").unwrap();
        verify_handshake(is_tls13, b"transcript", &chain(name)[0], scheme, &signature).is_ok()
    };
    assert!(verifies(false, "rsa", SignatureScheme::RSA_PKCS1_SHA256));
    assert!(!verifies(true, "rsa", SignatureScheme::RSA_PKCS1_SHA256));
    assert!(!verifies(false, "rsa", SignatureScheme::RSA_PKCS1_SHA1));
    assert!(!verifies(false, "p256", SignatureScheme::RSA_PKCS1_SHA256));
    // A P-384 key with SHA-256, signed by OpenSSL.
    let mixed = |is_tls13| {
        let scheme = SignatureScheme::ECDSA_NISTP256_SHA256;
        verify_handshake(is_tls13, b"transcript", &chain("p384")[0], scheme, &file("p384-sha256.sig")).is_ok()
    };
    assert_eq!((mixed(false), mixed(true)), (true, false));
}

#[test]
fn private_key_is_read_from_every_format_and_layout() {
    for name in ["rsa", "p521", "p256-bare"] {
        let expected = Certificate::from_der(&chain(name)[0]).unwrap();
        for format in [name.to_owned(), format!("{name}-pkcs8")] {
            let text = String::from_utf8(file(&format!("{format}.key"))).unwrap();
            let combined = format!("{}Key:\n{text}", String::from_utf8(file("ca.crt")).unwrap());
            let mislabelled = text.replace("RSA PRIVATE", "PRIVATE").replace("EC PRIVATE", "RSA PRIVATE");
            for layout in [text.replace('\n', "\r\n"), combined, mislabelled, text] {
                let key = PrivateKey::from_pem(layout.as_bytes()).unwrap();
                assert_eq!(key.public_key_der(), expected.public_key_der(), "{format}");
            }
        }
    }
}

#[test]
fn unusable_keys_are_rejected_with_the_reason() {
    for (name, expected) in [
        ("ca.crt", Error::NoKey),
        ("encrypted.key", Error::EncryptedKey),
        ("encrypted-pkcs8.key", Error::EncryptedKey),
        ("secp256k1-bare.key", Error::PrivateKey),
    ] {
        assert_eq!(PrivateKey::from_pem(&file(name)).unwrap_err(), expected, "{name}");
    }
    for (certificate, other_key) in [("v1", "ca"), ("p521", "p521-ca"), ("p256", "rsa")] {
        assert_eq!(certified_key(chain(certificate), &key(other_key)).unwrap_err(), Error::KeyMismatch);
    }
    assert_eq!(certified_key(Vec::new(), &key("rsa")).unwrap_err(), Error::NoCertificate);
}

#[test]
fn jws_signature_verifies_only_with_its_algorithm_and_message() {
    for (name, alg, length) in
        [("rsa", "RS256", 256), ("p256", "ES256", 64), ("p384", "ES384", 96), ("p521", "ES512", 132)]
    {
        let key = key(name);
        let (public, signature) = (key.public_key(), key.sign_jws(b"token").unwrap());
        assert_eq!((public.jws_algorithm().map(JwsAlgorithm::name), signature.len()), (Some(alg), length));
        for algorithm in JwsAlgorithm::ALL {
            assert_eq!(public.verifies_jws(algorithm, b"token", &signature), algorithm.name() == alg, "{name}");
            assert!(!public.verifies_jws(algorithm, b"other", &signature));
            assert!(!public.verifies_jws(algorithm, b"token", &vec![0; length]));
        }
    }
    assert!(key("ed25519").sign_jws(b"token").is_err());
}

#[test]
fn a_key_signs_tokens_with_exactly_the_algorithms_of_its_type() {
    let rsa = "RS256 RS384 RS512 PS256 PS384 PS512";
    for (name, fitting) in [("rsa", rsa), ("p256", "ES256"), ("p384", "ES384"), ("p521", "ES512"), ("ed25519", "EdDSA")]
    {
        let key = key(name);
        for jws in JwsAlgorithm::ALL.into_iter().chain([JwsAlgorithm::EDDSA]) {
            let signature = key.sign_jws_as(jws, b"token").ok();
            let verifies = signature.map(|signature| key.public_key().verifies_jws(jws, b"token", &signature));
            assert_eq!(verifies, fitting.contains(jws.name()).then_some(true), "{name} {jws:?}");
        }
    }
}

#[test]
fn generated_certificates_use_existing_keys_and_are_recognized() {
    for name in ["rsa", "p256", "p384", "ed25519"] {
        let key = IssuingKey::from_pem(&file(&format!("{name}.key"))).unwrap();
        let generated = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        let generated = Certificate::from_der(generated.der()).unwrap();
        assert_eq!(generated.check_signature(&generated), Ok(()));
        assert!(generated.has_generated_serial() && key.belongs_to(&generated));
        assert!(!Certificate::from_der(&chain(name)[0]).unwrap().has_generated_serial());
    }
}

#[test]
fn a_handshake_uses_x25519_without_a_second_round_trip() {
    for version in [&TLS12, &TLS13] {
        let connection = Ends::default().connect(version).unwrap();
        assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), rustls::NamedGroup::X25519);
        assert_eq!(connection.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[test]
fn generated_keys_are_p256() {
    let generated = crate::generate_self_signed(vec!["localhost".to_owned()]).unwrap();
    assert_eq!(generated.signing_key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}
