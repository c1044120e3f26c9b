//! HMAC on ring, as jsonwebtoken's cryptography. Its own providers would bring aws-lc or a second implementation of RSA.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{self, Signer, Verifier};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use ring::hmac;

static PROVIDER: CryptoProvider =
    CryptoProvider { signer_factory: signer, verifier_factory: verifier, key_utils: KeyUtils::new_unimplemented() };

/// Call this before jsonwebtoken signs or verifies, which panics without a provider.
///
/// A process has one provider. A program that embeds the store keeps the one that it has installed or chosen by a feature.
pub(super) fn install() {
    if CryptoProvider::try_get_default().is_none() {
        // It fails only if another thread has just installed one.
        _ = PROVIDER.install_default();
    }
}

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    Ok(Box::new(Hmac::new(*algorithm, key.family(), key.as_bytes())?))
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    Ok(Box::new(Hmac::new(*algorithm, key.family(), key.try_get_as_bytes()?)?))
}

struct Hmac {
    algorithm: Algorithm,
    key: hmac::Key,
}

impl Hmac {
    /// A key of another family is rejected: anyone could sign with the bytes of a public key.
    fn new(algorithm: Algorithm, family: AlgorithmFamily, secret: &[u8]) -> Result<Hmac> {
        let hash = match (family, algorithm) {
            (AlgorithmFamily::Hmac, Algorithm::HS256) => hmac::HMAC_SHA256,
            (AlgorithmFamily::Hmac, Algorithm::HS384) => hmac::HMAC_SHA384,
            (AlgorithmFamily::Hmac, Algorithm::HS512) => hmac::HMAC_SHA512,
            _ => return Err(ErrorKind::InvalidAlgorithm.into()),
        };
        Ok(Hmac { algorithm, key: hmac::Key::new(hash, secret) })
    }
}

impl Signer<Vec<u8>> for Hmac {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, signature::Error> {
        Ok(hmac::sign(&self.key, message).as_ref().to_vec())
    }
}

impl JwtSigner for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for Hmac {
    fn verify(&self, message: &[u8], tag: &Vec<u8>) -> std::result::Result<(), signature::Error> {
        hmac::verify(&self.key, message, tag).map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for Hmac {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use jsonwebtoken::crypto;

    use super::*;

    /// Test case 2 of RFC 4231.
    #[test]
    fn hmac_gives_the_published_tag_and_verifies_no_other() {
        install();
        let (secret, message) = (b"Jefe", b"what do ya want for nothing?");
        let tag = crypto::sign(message, &EncodingKey::from_secret(secret).unwrap(), Algorithm::HS256).unwrap();
        assert_eq!(tag, "W9zBRr9gdU5qBCQmCJV1x1oAPwidJzmDnexYuWTsOEM");

        let key = DecodingKey::from_secret(secret).unwrap();
        assert!(crypto::verify(&tag, message, &key, Algorithm::HS256).unwrap());
        assert!(!crypto::verify(&tag, b"another message", &key, Algorithm::HS256).unwrap());
        assert!(!crypto::verify(&tag, message, &key, Algorithm::HS384).unwrap());
        assert!(!crypto::verify("", message, &key, Algorithm::HS256).unwrap());
    }

    #[test]
    fn a_public_key_is_no_secret_for_hmac() {
        install();
        let point = [4; 65];
        let tag = URL_SAFE_NO_PAD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &point), b"message"));
        assert!(crypto::verify(&tag, b"message", &DecodingKey::from_ec_der(&point), Algorithm::HS256).is_err());
    }
}
