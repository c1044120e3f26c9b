//! The signing methods of JWTs and their key files.
//!
//! `fairlead_tls` reads the keys and signs with them, as it does for service account tokens, and verifies their signatures.
//! jsonwebtoken does HMAC.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_tls::{Certificate, JwsAlgorithm, PrivateKey, PublicKey, pem};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, crypto};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

use crate::state::auth::Error;

const METHODS: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384 or HS512";

/// A method with its keys.
pub(super) struct Method {
    verifier: Verifier,
    /// `None` on a member that only verifies.
    signer: Option<Signer>,
}

enum Verifier {
    Key(JwsAlgorithm, PublicKey),
    Hmac(Algorithm, DecodingKey),
}

enum Signer {
    Key(JwsAlgorithm, PrivateKey),
    Hmac(Algorithm, EncodingKey),
}

impl Method {
    /// From the contents of the files `priv-key` and `pub-key`.
    pub(super) fn new(name: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Method, String> {
        let algorithm = name.parse::<Algorithm>().ok();
        if algorithm.is_none() && name != "ES512" {
            return Err(format!("unknown sign-method {name:?}; use {METHODS}"));
        }
        if let Some(hmac @ (Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)) = algorithm {
            super::provider::install();
            // The whole file is the secret, a final newline included, as in etcd.
            let secret = private.unwrap_or_default();
            let (Ok(signing), Ok(verifying)) = (EncodingKey::from_secret(secret), DecodingKey::from_secret(secret))
            else {
                return Err("HMAC needs a priv-key that is not empty".to_owned());
            };
            return Ok(Method { verifier: Verifier::Hmac(hmac, verifying), signer: Some(Signer::Hmac(hmac, signing)) });
        }
        let key = private.map(PrivateKey::from_pem).transpose().map_err(|error| format!("priv-key: {error}"))?;
        let public = public.map(|text| public_key(text).ok_or("pub-key holds no public key or certificate in PEM"));
        let public = match (public.transpose()?, &key) {
            (Some(public), Some(key)) if public != *key.public_key() => Err("pub-key does not match priv-key"),
            (Some(public), _) => Ok(public),
            (None, Some(key)) => Ok(key.public_key().clone()),
            (None, None) => Err("jwt needs priv-key, or pub-key for a member that only verifies tokens"),
        }?;
        let jws = JwsAlgorithm::from_name(name).unwrap_or(JwsAlgorithm::EDDSA);
        match &public {
            PublicKey::Ecdsa { .. } if public.jws_algorithm() == Some(jws) => {}
            PublicKey::Ed25519(_) if jws == JwsAlgorithm::EDDSA => {}
            PublicKey::Rsa { modulus, .. } if name.starts_with(['R', 'P']) => {
                if modulus.len() < 256 {
                    return Err("an RSA key needs at least 2048 bits".to_owned());
                }
            }
            _ => return Err(format!("the key is not of the type that sign-method={name} needs")),
        }
        Ok(Method { verifier: Verifier::Key(jws, public), signer: key.map(|key| Signer::Key(jws, key)) })
    }

    /// The signature in base64url.
    pub(super) fn sign(&self, message: &[u8]) -> Result<String, Error> {
        let signature = match self.signer.as_ref().ok_or(Error::VerifyOnly)? {
            Signer::Key(jws, key) => key.sign_jws_as(*jws, message).ok().map(|bytes| URL_SAFE_NO_PAD.encode(bytes)),
            Signer::Hmac(algorithm, key) => crypto::sign(message, key, *algorithm).ok(),
        };
        signature.ok_or(Error::Signing)
    }

    pub(super) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        match &self.verifier {
            Verifier::Key(jws, key) => {
                URL_SAFE_NO_PAD.decode(signature).is_ok_and(|signature| key.verifies_jws(*jws, message, &signature))
            }
            Verifier::Hmac(algorithm, key) => crypto::verify(signature, message, key, *algorithm).unwrap_or(false),
        }
    }
}

/// The first SubjectPublicKeyInfo, certificate or PKCS#1 public key of a PEM file.
fn public_key(text: &[u8]) -> Option<PublicKey> {
    pem::file_blocks(text).into_iter().find_map(|block| {
        let der = &block.bytes[..];
        let in_certificate = || Certificate::from_der(der).ok()?.public_key().ok();
        let pkcs1 = || RSAPublicKey::from_der(der).ok().map(|(_, key)| PublicKey::rsa(key.modulus, key.exponent));
        PublicKey::from_der(der)
            .ok()
            .or_else(in_certificate)
            .or_else(|| (block.label == "RSA PUBLIC KEY").then(pkcs1)?)
    })
}
