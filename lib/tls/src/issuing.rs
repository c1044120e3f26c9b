//! Generating certificates with rcgen: making a key or using an existing one, and recognizing a generated certificate later.

use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use crate::signature::trimmed;
use crate::{Certificate, Curve, Error, PrivateKey, PublicKey};

/// A new ECDSA key on P-256. rcgen's default is P-384, which is many times slower in each handshake and for each token.
///
/// # Errors
/// If the system has no random bytes.
pub fn generate_key() -> Result<rcgen::KeyPair, rcgen::Error> {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// A self-signed certificate for `names`, with a key from [`generate_key`].
///
/// # Errors
/// Those of [`generate_key`], and if a name is not ASCII.
pub fn generate_self_signed(names: Vec<String>) -> Result<rcgen::CertifiedKey<rcgen::KeyPair>, rcgen::Error> {
    let signing_key = generate_key()?;
    let cert = rcgen::CertificateParams::new(names)?.self_signed(&signing_key)?;
    Ok(rcgen::CertifiedKey { cert, signing_key })
}

/// A private key as rcgen's issuer or subject. rcgen's own `KeyPair` reads PKCS#8 only, and kubeadm writes PKCS#1 and SEC1.
#[derive(Debug)]
pub struct IssuingKey {
    key: PrivateKey,
    public: Vec<u8>,
    algorithm: &'static rcgen::SignatureAlgorithm,
}

impl IssuingKey {
    /// The first private key of a PEM file.
    ///
    /// # Errors
    /// Those of [`PrivateKey::from_pem`], and [`Error::CannotSign`] for P-521, which rcgen lacks.
    pub fn from_pem(text: &[u8]) -> Result<IssuingKey, Error> {
        let key = PrivateKey::from_pem(text)?;
        let algorithm = match key.public_key() {
            PublicKey::Rsa { .. } => &rcgen::PKCS_RSA_SHA256,
            PublicKey::Ecdsa { curve: Curve::P256, .. } => &rcgen::PKCS_ECDSA_P256_SHA256,
            PublicKey::Ecdsa { curve: Curve::P384, .. } => &rcgen::PKCS_ECDSA_P384_SHA384,
            PublicKey::Ecdsa { curve: Curve::P521, .. } => return Err(Error::CannotSign("generated certificates")),
            PublicKey::Ed25519(_) => &rcgen::PKCS_ED25519,
        };
        let public = key_bits(key.public_key_der()).ok_or(Error::PublicKey)?;
        Ok(IssuingKey { key, public, algorithm })
    }

    /// Whether the certificate is for this key.
    #[must_use]
    pub fn belongs_to(&self, certificate: &Certificate) -> bool {
        certificate.public_key().as_ref() == Ok(self.key.public_key())
    }
}

impl rcgen::PublicKeyData for IssuingKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for IssuingKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.key.sign(message).ok_or(rcgen::Error::RemoteKeyError)
    }
}

fn key_bits(info: &[u8]) -> Option<Vec<u8>> {
    Some(SubjectPublicKeyInfo::from_der(info).ok()?.1.subject_public_key.data.to_vec())
}

impl Certificate {
    /// Whether the serial number is rcgen's default, the first 159 bits of the public key's SHA-256.
    ///
    /// Every certificate that Fairlead writes has it; kubeadm, etcd, cfssl and OpenSSL count or draw theirs. It helps to decide whether a
    /// file may be renewed. It proves nothing about trust.
    #[must_use]
    pub fn has_generated_serial(&self) -> bool {
        key_bits(self.public_key_der()).is_some_and(|bits| {
            let mut serial = ring::digest::digest(&ring::digest::SHA256, &bits).as_ref()[..20].to_vec();
            serial[0] &= 0x7f;
            trimmed(&serial) == self.serial()
        })
    }
}
