//! Signs tokens as the API server verifies them: RS256, or ES256 and its larger kin, by the key at hand.
//!
//! Source: RFC 7515, RFC 7518 §3.4; upstream `pkg/serviceaccount/jwt.go` for the key's id.

use fairlead_api::json;
use fairlead_api::object::Value;
use fairlead_client::rest::BoxError;
use fairlead_tls::PrivateKey;

/// A private key.
pub(super) struct Signer {
    key: PrivateKey,
}

impl Signer {
    /// The first private key of a PEM text.
    pub(super) fn read(pem: &[u8]) -> Result<Signer, BoxError> {
        let key = PrivateKey::from_pem(pem)?;
        key.public_key().jws_algorithm().ok_or("the token signing key must be RSA or ECDSA")?;
        Ok(Signer { key })
    }

    /// A token with these claims.
    pub(super) fn sign(&self, claims: &Value) -> Result<String, String> {
        self.key.sign_jwt(&json::to_vec(claims)).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;

    use super::*;

    #[test]
    fn a_token_has_three_parts_and_names_its_key() {
        let pair = fairlead_tls::generate_key().unwrap();
        let signer = Signer::read(pair.serialize_pem().as_bytes()).unwrap();
        for _ in 0..50 {
            let token = signer.sign(&Value::from("claims")).unwrap();
            let parts: Vec<_> = token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()).collect();
            let header = String::from_utf8(parts[0].clone()).unwrap();
            assert!(header.starts_with(r#"{"alg":"ES256","kid":""#), "{header}");
            assert_eq!((parts[1].as_slice(), parts[2].len()), (&b"\"claims\""[..], 64));
        }
    }

    #[test]
    fn p521_key_signs_with_es512() {
        let signer = Signer::read(include_bytes!("../../../lib/tls/testdata/p521.key")).unwrap();
        let token = signer.sign(&Value::from("claims")).unwrap();
        let parts: Vec<_> = token.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()).collect();
        assert!(parts[0].starts_with(br#"{"alg":"ES512","#));
        assert_eq!(parts[2].len(), 132);
    }
}
