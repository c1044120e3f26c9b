//! Signed tokens in compact form (JWS, RFC 7515): keys, signing, and payloads that are believed only with a signature.
//!
//! Promises: which algorithm verifies a token is said by the key and never by the token alone.
//! Does not: look at times, audiences or anything else in the payload.
//! Source: k8s.io/kubernetes `pkg/serviceaccount/jwt.go` (key ids), RFC 7517 and 7518 (keys).

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fairlead_tls::{Certificate, JwsAlgorithm, pem};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Refused;

/// A key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadKey {
    /// The text is no PEM.
    #[error("the key file is not valid PEM: {0}")]
    Pem(String),
    /// There is none in it.
    #[error("the file contains no key")]
    None,
    /// It is malformed, or of a kind that is not taken.
    #[error("unsupported key: {0}; use RSA with at least 2048 bits, or ECDSA with P-256, P-384 or P-521")]
    Unusable(String),
}

/// A key as others read it (RFC 7517), in the order in which upstream prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Jwk {
    #[serde(rename = "use")]
    usage: &'static str,
    kty: &'static str,
    kid: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    crv: Option<&'static str>,
    pub(super) alg: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    x: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    y: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    e: Option<String>,
}

/// A key that verifies.
#[derive(Clone)]
pub struct PublicKey {
    pub(super) id: String,
    /// What it may be used with; all of one family.
    pub(super) algorithms: Vec<JwsAlgorithm>,
    pub(super) key: fairlead_tls::PublicKey,
    /// None for the keys of others, which are not published here.
    pub(super) jwk: Option<Jwk>,
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("PublicKey").field(&self.id).finish()
    }
}

fn unusable(why: impl fmt::Display) -> BadKey {
    BadKey::Unusable(why.to_string())
}

fn encoded(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

impl PublicKey {
    /// Out of a SubjectPublicKeyInfo in DER, whose digest is its id.
    fn read(der: &[u8]) -> Result<PublicKey, BadKey> {
        let id = encoded(&Sha256::digest(der));
        let key = fairlead_tls::PublicKey::from_der(der).map_err(unusable)?;
        let algorithm = key.jws_algorithm().ok_or_else(|| unusable("neither RSA nor ECDSA"))?;
        let (alg, kid) = (algorithm.name(), id.clone());
        let common = |kty| Jwk { usage: "sig", kty, kid, crv: None, alg, x: None, y: None, n: None, e: None };
        let jwk = match &key {
            fairlead_tls::PublicKey::Rsa { modulus, exponent, .. } => {
                Jwk { n: Some(encoded(modulus)), e: Some(encoded(exponent)), ..common("RSA") }
            }
            fairlead_tls::PublicKey::Ecdsa { curve, x, y, .. } => {
                Jwk { crv: Some(curve.name()), x: Some(encoded(x)), y: Some(encoded(y)), ..common("EC") }
            }
            _ => return Err(unusable("neither RSA nor ECDSA")),
        };
        Ok(PublicKey { id, algorithms: vec![algorithm], key, jwk: Some(jwk) })
    }

    /// All keys of a PEM text: public ones, those of certificates, and the public halves of private ones.
    ///
    /// # Errors
    /// [`BadKey`], when one of them cannot be used or there is none.
    pub fn read_all(text: &[u8]) -> Result<Vec<PublicKey>, BadKey> {
        let mut keys = Vec::new();
        for block in pem::file_blocks(text) {
            keys.push(match block.label.as_str() {
                "CERTIFICATE" => {
                    PublicKey::read(Certificate::from_der(&block.bytes).map_err(unusable)?.public_key_der())?
                }
                "PUBLIC KEY" => PublicKey::read(&block.bytes)?,
                "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => PublicKey::read(
                    fairlead_tls::PrivateKey::from_der(&block.bytes).map_err(unusable)?.public_key_der(),
                )?,
                // Some tools put a SubjectPublicKeyInfo under another label. Kubernetes skips any other block.
                _ => match PublicKey::read(&block.bytes) {
                    Ok(key) => key,
                    Err(_) => continue,
                },
            });
        }
        if keys.is_empty() { Err(BadKey::None) } else { Ok(keys) }
    }
}

/// A key that signs.
#[derive(Clone, Debug)]
pub struct PrivateKey {
    signer: fairlead_tls::PrivateKey,
    /// The key that verifies what this one signs.
    pub public: PublicKey,
}

impl PrivateKey {
    /// The first private key of a PEM text.
    ///
    /// # Errors
    /// [`BadKey`].
    pub fn read(text: &[u8]) -> Result<PrivateKey, BadKey> {
        let signer = fairlead_tls::PrivateKey::from_pem(text).map_err(|error| match error {
            fairlead_tls::Error::NoKey => BadKey::None,
            other => unusable(other),
        })?;
        Ok(PrivateKey { public: PublicKey::read(signer.public_key_der())?, signer })
    }

    /// A token with this payload.
    ///
    /// # Errors
    /// [`BadKey::Unusable`] when the key does not sign.
    pub fn sign(&self, payload: &impl Serialize) -> Result<String, BadKey> {
        self.signer.sign_jwt(&serde_json::to_vec(payload).map_err(unusable)?).map_err(unusable)
    }
}

/// The protected header of a token.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a reader must understand. None is supported.
    crit: Option<IgnoredAny>,
}

/// Decodes one part of a token.
fn decoded<T: DeserializeOwned>(part: &str) -> Result<T, Refused> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).map_err(Refused::because)?).map_err(Refused::because)
}

/// A field of the payload of something that may be a token. Nothing proves it.
pub(super) fn unproved(token: &str, field: &str) -> Option<String> {
    let mut parts = token.split('.');
    let (_, payload, _, None) = (parts.next()?, parts.next()?, parts.next()?, parts.next()) else { return None };
    let payload: serde_json::Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
    payload.get(field)?.as_str().map(str::to_owned)
}

/// The id of the key that a token says it is signed with; `None` for what is no token.
pub(super) fn key_id(token: &str) -> Option<String> {
    decoded::<Header>(token.split_once('.')?.0).ok().map(|header| header.kid.unwrap_or_default())
}

/// The payload of a token that one of these keys has signed.
///
/// # Errors
/// [`Refused`] if none has, and for a payload that is no `P`.
pub(super) fn proved<'k, P: DeserializeOwned>(
    token: &str,
    keys: impl IntoIterator<Item = &'k PublicKey>,
) -> Result<P, Refused> {
    let header: Header = decoded(token.split_once('.').ok_or_else(not_a_token)?.0)?;
    if header.crit.is_some() {
        return Err(Refused::because("the token has a critical header extension"));
    }
    let mut refused = Refused::because("invalid signature, no keys found");
    for key in keys {
        let allowed = key.algorithms.iter().find(|algorithm| algorithm.name() == header.alg);
        let allowed = allowed.ok_or_else(|| Refused::because("the token's algorithm is not allowed for the key"));
        match allowed.and_then(|algorithm| verify(token, &key.key, *algorithm)) {
            Ok(payload) => return Ok(payload),
            Err(error) => refused = error,
        }
    }
    Err(refused)
}

fn not_a_token() -> Refused {
    Refused::because("malformed JWT: expected three parts")
}

/// The payload of a token, if `key` has signed it with `algorithm`.
fn verify<P: DeserializeOwned>(
    token: &str,
    key: &fairlead_tls::PublicKey,
    algorithm: JwsAlgorithm,
) -> Result<P, Refused> {
    let (signed, signature) = token.rsplit_once('.').ok_or_else(not_a_token)?;
    let (_, payload) = signed.split_once('.').ok_or_else(not_a_token)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).map_err(Refused::because)?;
    if !key.verifies_jws(algorithm, signed.as_bytes(), &signature) {
        return Err(Refused::because("invalid signature"));
    }
    decoded(payload)
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, missing_docs, reason = "test support")]
pub mod testing {
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384};

    use super::*;

    /// A new key on a curve of so many bits, in PEM.
    pub fn pem(bits: usize) -> String {
        let algorithm = if bits == 384 { &PKCS_ECDSA_P384_SHA384 } else { &PKCS_ECDSA_P256_SHA256 };
        KeyPair::generate_for(algorithm).unwrap().serialize_pem()
    }

    /// A new key.
    pub fn key() -> PrivateKey {
        PrivateKey::read(pem(256).as_bytes()).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// An RSA key as kubeadm writes one, made for this test, and its id as Go computes it.
    const RSA: &str = include_str!("testdata/rsa.pem");
    const RSA_ID: &str = include_str!("testdata/rsa.id");
    /// The same for a curve, as `openssl ecparam -genkey` writes one.
    const SEC1: &str = include_str!("testdata/sec1.pem");
    const SEC1_ID: &str = include_str!("testdata/sec1.id");

    #[test]
    fn keys_of_all_kinds_sign_and_verify_under_upstreams_ids() {
        for (pem, id, alg) in [
            (RSA, Some(RSA_ID), "RS256"),
            (SEC1, Some(SEC1_ID), "ES256"),
            (&testing::pem(256), None, "ES256"),
            (&testing::pem(384), None, "ES384"),
            (include_str!("../../../../lib/tls/testdata/p521.key"), None, "ES512"),
        ] {
            let private = PrivateKey::read(pem.as_bytes()).unwrap();
            let public = PublicKey::read_all(pem.as_bytes()).unwrap();
            assert_eq!(private.public.id, id.map_or(public[0].id.as_str(), str::trim));
            assert_eq!(public[0].jwk.as_ref().unwrap().alg, alg);
            for _ in 0..20 {
                let token = private.sign(&json!({"iss": "us", "n": 1})).unwrap();
                assert_eq!(proved::<Value>(&token, &public).unwrap(), json!({"iss": "us", "n": 1}));
                assert_eq!((unproved(&token, "iss"), key_id(&token)), (Some("us".into()), Some(public[0].id.clone())));
            }
        }
    }

    #[test]
    fn no_change_of_a_token_goes_unnoticed() {
        let (private, other) = (testing::key(), testing::key());
        let token = private.sign(&json!({"sub": "joe"})).unwrap();
        let [header, payload, signature] = token.split('.').collect::<Vec<_>>()[..] else { panic!("three parts") };
        let forged = encoded(br#"{"sub":"root"}"#);
        let none = encoded(br#"{"alg":"none"}"#);
        // A public key is no secret, and must not serve as one.
        let symmetric = encoded(br#"{"alg":"HS256"}"#);
        for bad in [
            format!("{header}.{forged}.{signature}"),
            format!("{none}.{payload}."),
            format!("{none}.{payload}.{signature}"),
            format!("{symmetric}.{payload}.{signature}"),
            format!("{header}.{payload}."),
            format!("{header}.{payload}"),
            format!("{header}.{payload}.{signature}.{signature}"),
            other.sign(&json!({"sub": "joe"})).unwrap(),
            String::new(),
            "..".to_owned(),
            "ä.ö.ü".to_owned(),
        ] {
            assert!(proved::<Value>(&bad, [&private.public]).is_err(), "{bad}");
        }
        assert!(proved::<Value>(&token, []).is_err());
        assert!(proved::<Value>(&token, [&other.public, &private.public]).is_ok());
    }

    #[test]
    fn tokens_verify_only_with_an_allowed_algorithm() {
        let (p256, p384) = (testing::pem(256), testing::pem(384));
        let mut cases = vec![("ES256", p256.as_str()), ("ES384", p384.as_str())];
        cases.extend(["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"].map(|name| (name, RSA)));
        for (name, text) in cases {
            let message = format!("{}.{}", encoded(json!({"alg": name}).to_string().as_bytes()), encoded(b"{}"));
            let signer = PrivateKey::read(text.as_bytes()).unwrap().signer;
            let signature = signer.sign_jws_as(JwsAlgorithm::from_name(name).unwrap(), message.as_bytes()).unwrap();
            let token = format!("{message}.{}", encoded(&signature));
            let key = PublicKey::read_all(text.as_bytes()).unwrap().remove(0);
            for allowed in JwsAlgorithm::ALL {
                let key = PublicKey { algorithms: vec![allowed], ..key.clone() };
                assert_eq!(proved::<Value>(&token, [&key]).is_ok(), allowed.name() == name, "{name} as {allowed:?}");
            }
        }
    }

    #[test]
    fn token_with_a_critical_extension_is_rejected() {
        let private = testing::key();
        let is_accepted = |header: &str| {
            let signed = format!("{}.{}", encoded(header.as_bytes()), encoded(b"{}"));
            let token = format!("{signed}.{}", encoded(&private.signer.sign_jws(signed.as_bytes()).unwrap()));
            proved::<Value>(&token, [&private.public]).is_ok()
        };
        assert!(is_accepted(r#"{"alg":"ES256","x":1}"#));
        assert!(is_accepted(r#"{"alg":"ES256","url":{},"zip":true}"#));
        assert!(!is_accepted(r#"{"alg":"ES256","x":1,"crit":["x"]}"#));
    }

    #[test]
    fn what_is_no_key_is_refused() {
        for text in ["", "x", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"] {
            assert!(
                PrivateKey::read(text.as_bytes()).is_err() && PublicKey::read_all(text.as_bytes()).is_err(),
                "{text}"
            );
        }
    }
}
