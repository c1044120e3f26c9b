//! Every signing method, the forms of key files, and tokens that must be rejected.

use fairlead_tls::{PrivateKey, pem};

use super::*;

fn testdata(file: &str) -> String {
    format!("../lib/tls/testdata/{file}")
}

fn keys(method: &str, private: &str, public: &str) -> Result<Keys, String> {
    let path = |file: &str| if file.is_empty() || file.starts_with('/') { file.to_owned() } else { testdata(file) };
    let (private, public) = (path(private), path(public));
    Keys::from_options([("sign-method", method), ("priv-key", &private[..]), ("pub-key", &public[..])].into())
}

fn alice() -> Identity {
    Identity { name: "al\"ice".into(), revision: 7 }
}

fn token(keys: &Keys, alg: &str, claims: serde_json::Value) -> String {
    let message = [json!({"alg": alg}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", keys.method.sign(message.as_bytes()).unwrap())
}

#[test]
fn each_method_verifies_its_own_tokens_and_no_others() {
    let methods = [
        ("RS256", "rsa.key", "rsa.crt"),
        ("RS384", "rsa-pkcs8.key", "rsa.crt"),
        ("RS512", "rsa.key", "rsa.crt"),
        ("PS256", "rsa.key", "rsa.crt"),
        ("PS384", "rsa.key", "rsa.crt"),
        ("PS512", "rsa-pkcs8.key", "rsa.crt"),
        ("ES256", "p256-bare.key", "p256-bare.crt"),
        ("ES384", "p384.key", "p384.crt"),
        ("ES512", "p521-pkcs8.key", "p521.crt"),
        ("EdDSA", "ed25519.key", "ed25519.crt"),
        // With the public key of the RSA methods as the secret.
        ("HS256", "rsa.crt", ""),
        ("HS384", "rsa.crt", ""),
        ("HS512", "rsa.crt", ""),
    ];
    let tokens = methods
        .map(|(method, private, public)| (method, keys(method, private, public).unwrap().sign(&alice()).unwrap()));
    for (method, private, public) in methods {
        let verifier = keys(method, if public.is_empty() { private } else { "" }, public).unwrap();
        assert_eq!(verifier.sign(&alice()).err(), (!public.is_empty()).then_some(Error::VerifyOnly));
        for (signed_by, token) in &tokens {
            assert_eq!(
                verifier.verify(token.as_bytes()),
                (*signed_by == method).then(alice),
                "{signed_by} at {method}"
            );
        }
    }
}

#[test]
fn forged_expired_and_incomplete_tokens_are_rejected() {
    let (own, other) = (keys("ES256", "p256.key", "").unwrap(), keys("ES256", "p256-ca.key", "").unwrap());
    let (claims, now) = (json!({"username": "root", "revision": 7}), now().as_secs());
    let with = |name: &str, value: serde_json::Value| {
        let mut claims = claims.clone();
        claims[name] = value;
        token(&own, "ES256", claims)
    };
    let good = with("exp", json!(now + 3600));
    assert!(own.verify(good.as_bytes()).is_some() && own.verify(with("extra", json!([1])).as_bytes()).is_some());
    let unsigned = |token: &str| format!("{}.", token.rsplit_once('.').unwrap().0);
    for bad in [
        with("exp", json!(now)),
        with("exp", json!("never")),
        with("nbf", json!(now + 3600)),
        with("iat", json!(now + 3600)),
        with("username", json!(null)),
        with("revision", json!("7")),
        token(&other, "ES256", claims.clone()),
        token(&own, "none", claims.clone()),
        unsigned(&token(&own, "none", claims.clone())),
        unsigned(&good),
        unsigned(&with("revision", json!(8))) + good.rsplit('.').next().unwrap(),
        format!("{good}.x"),
        String::new(),
    ] {
        assert_eq!(own.verify(bad.as_bytes()), None, "{bad}");
    }
}

#[test]
fn a_public_key_is_read_as_spki_or_pkcs1_from_a_file_saved_on_windows() {
    let key = PrivateKey::from_pem(&std::fs::read(testdata("rsa.key")).unwrap()).unwrap();
    // A 2048-bit key in PKCS#1 follows 24 bytes of SubjectPublicKeyInfo.
    for (label, der) in [("PUBLIC KEY", key.public_key_der()), ("RSA PUBLIC KEY", &key.public_key_der()[24..])] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("\u{feff}{}", pem::encode(label, der).replace('\n', "\r\n"))).unwrap();
        assert_eq!(keys("RS256", "rsa.key", file.path().to_str().unwrap()).err(), None, "{label}");
    }
}

#[test]
fn unusable_keys_are_rejected_with_the_reason() {
    for (method, private, public, reason) in [
        ("", "rsa.key", "", "needs the option sign-method"),
        ("none", "rsa.key", "", "unknown sign-method"),
        ("RS256", "", "", "needs priv-key"),
        ("HS256", "", "rsa.crt", "needs a priv-key"),
        ("RS256", "rsa.key", "ca.crt", "does not match"),
        ("RS256", "rsa.crt", "", "priv-key: "),
        ("RS256", "", "rsa.key", "no public key"),
        ("RS256", "p256.key", "", "not of the type"),
        ("ES384", "p256.key", "", "not of the type"),
        ("ES512", "rsa.key", "", "not of the type"),
        ("EdDSA", "rsa.key", "", "not of the type"),
    ] {
        let error = keys(method, private, public).err().unwrap();
        assert!(error.contains(reason), "{method}: {error}");
    }
}
