//! The signing methods of JWTs and their key files.
//!
//! `fairlead_tls` reads the keys and does ECDSA, including ES512. jsonwebtoken does HMAC and verifies RSA and Ed25519; rustls
//! signs with those two, since it reads PKCS#1 and PKCS#8 alike.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_tls::{Certificate, JwsAlgorithm, PrivateKey, PublicKey, pem};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, crypto};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

use crate::auth::Error;

const METHODS: &str = "RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384 or HS512";

/// A method with its keys.
pub(super) struct Method {
    verifier: Verifier,
    /// `None` on a member that only verifies.
    signer: Option<Signer>,
}

enum Verifier {
    Ecdsa(JwsAlgorithm, PublicKey),
    Other(Algorithm, DecodingKey),
}

enum Signer {
    Ecdsa(PrivateKey),
    Hmac(Algorithm, EncodingKey),
    Other(Box<dyn rustls::sign::Signer>),
}

impl Method {
    /// From the contents of the files `priv-key` and `pub-key`.
    pub(super) fn new(name: &str, private: Option<&[u8]>, public: Option<&[u8]>) -> Result<Method, String> {
        let algorithm = name.parse::<Algorithm>().ok();
        if algorithm.is_none() && name != "ES512" {
            return Err(format!("unknown sign-method {name:?}; use {METHODS}"));
        }
        if let Some(hmac @ (Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)) = algorithm {
            // The whole file is the secret, a final newline included, as in etcd.
            let secret =
                private.filter(|secret| !secret.is_empty()).ok_or("HMAC needs a priv-key that is not empty")?;
            let signer = Some(Signer::Hmac(hmac, EncodingKey::from_secret(secret)));
            return Ok(Method { verifier: Verifier::Other(hmac, DecodingKey::from_secret(secret)), signer });
        }
        let key = private.map(PrivateKey::from_pem).transpose().map_err(|error| format!("priv-key: {error}"))?;
        let public = public.map(|text| public_key(text).ok_or("pub-key holds no public key or certificate in PEM"));
        let public = match (public.transpose()?, &key) {
            (Some(public), Some(key)) if public != *key.public_key() => Err("pub-key does not match priv-key"),
            (Some(public), _) => Ok(public),
            (None, Some(key)) => Ok(key.public_key().clone()),
            (None, None) => Err("jwt needs priv-key, or pub-key for a member that only verifies tokens"),
        }?;
        let unsuitable = || format!("the key is not of the type that sign-method={name} needs");
        if let Some(jws) = public.jws_algorithm().filter(|jws| name.starts_with("ES") && jws.name() == name) {
            return Ok(Method { verifier: Verifier::Ecdsa(jws, public), signer: key.map(Signer::Ecdsa) });
        }
        let (algorithm, scheme) = algorithm.and_then(|a| Some((a, scheme(a)?))).ok_or_else(unsuitable)?;
        let decoding = match (&public, algorithm == Algorithm::EdDSA) {
            (PublicKey::Ed25519(bytes), true) => DecodingKey::from_ed_der(bytes),
            (PublicKey::Rsa { modulus, .. }, false) if modulus.len() < 256 => {
                return Err("an RSA key needs at least 2048 bits".to_owned());
            }
            (PublicKey::Rsa { modulus, exponent, .. }, false) => {
                DecodingKey::from_rsa_raw_components(modulus, exponent)
            }
            _ => return Err(unsuitable()),
        };
        let signer = private.map(|text| signer(text, scheme).ok_or_else(unsuitable)).transpose()?;
        Ok(Method { verifier: Verifier::Other(algorithm, decoding), signer })
    }

    /// The signature in base64url.
    pub(super) fn sign(&self, message: &[u8]) -> Result<String, Error> {
        let signature = match self.signer.as_ref().ok_or(Error::VerifyOnly)? {
            Signer::Ecdsa(key) => key.sign_jws(message).ok().map(|bytes| URL_SAFE_NO_PAD.encode(bytes)),
            Signer::Hmac(algorithm, key) => crypto::sign(message, key, *algorithm).ok(),
            Signer::Other(signer) => signer.sign(message).ok().map(|bytes| URL_SAFE_NO_PAD.encode(bytes)),
        };
        signature.ok_or(Error::Signing)
    }

    pub(super) fn verifies(&self, message: &[u8], signature: &str) -> bool {
        match &self.verifier {
            Verifier::Ecdsa(jws, key) => {
                URL_SAFE_NO_PAD.decode(signature).is_ok_and(|signature| key.verifies_jws(*jws, message, &signature))
            }
            Verifier::Other(algorithm, key) => crypto::verify(signature, message, key, *algorithm).unwrap_or(false),
        }
    }
}

fn scheme(algorithm: Algorithm) -> Option<SignatureScheme> {
    Some(match algorithm {
        Algorithm::RS256 => SignatureScheme::RSA_PKCS1_SHA256,
        Algorithm::RS384 => SignatureScheme::RSA_PKCS1_SHA384,
        Algorithm::RS512 => SignatureScheme::RSA_PKCS1_SHA512,
        Algorithm::PS256 => SignatureScheme::RSA_PSS_SHA256,
        Algorithm::PS384 => SignatureScheme::RSA_PSS_SHA384,
        Algorithm::PS512 => SignatureScheme::RSA_PSS_SHA512,
        Algorithm::EdDSA => SignatureScheme::ED25519,
        _ => return None,
    })
}

fn signer(text: &[u8], scheme: SignatureScheme) -> Option<Signer> {
    let block = pem::file_blocks(text).into_iter().find(|block| block.label.ends_with("PRIVATE KEY"))?;
    let key = rustls::crypto::ring::sign::any_supported_type(&PrivateKeyDer::try_from(&block.bytes[..]).ok()?).ok()?;
    key.choose_scheme(&[scheme]).map(Signer::Other)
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
