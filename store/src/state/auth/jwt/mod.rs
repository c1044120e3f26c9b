//! JSON Web Tokens with etcd's claims: `username`, `revision` and `exp`.
//!
//! The configured method alone decides how a signature is verified. A token whose header names another one is invalid.

mod provider;
mod signature;

#[cfg(test)]
mod jwt_test;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{Error, Identity};
use crate::base::config::auth::TTL_DEFAULT;
use crate::base::config::duration;
use signature::Method;

/// Issues and verifies tokens.
pub(super) struct Keys {
    name: String,
    method: Method,
    ttl: Duration,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

/// Times are seconds since 1970. JSON has one type of number, so each may have a fraction.
#[derive(Deserialize)]
struct Claims {
    username: String,
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
    iat: Option<f64>,
}

impl Keys {
    pub(super) fn from_options(mut options: BTreeMap<&str, &str>) -> Result<Keys, String> {
        let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
        let name = take("sign-method").ok_or("jwt needs the option sign-method, such as sign-method=RS256")?;
        let ttl = match take("ttl") {
            Some(ttl) => duration::parse(ttl).ok_or_else(|| format!("ttl={ttl} is not a duration such as 10m"))?,
            None => TTL_DEFAULT,
        };
        let mut file = |option| {
            let read = |path| std::fs::read(path).map_err(|error| format!("cannot read {option}={path}: {error}"));
            take(option).map(read).transpose()
        };
        let method = Method::new(name, file("priv-key")?.as_deref(), file("pub-key")?.as_deref())?;
        if !options.is_empty() {
            tracing::warn!(target: "auth", options = ?options.keys(), "ignoring unknown options of --auth-token");
        }
        Ok(Keys { name: name.to_owned(), method, ttl })
    }

    pub(super) fn sign(&self, identity: &Identity) -> Result<String, Error> {
        let username = String::from_utf8_lossy(&identity.name);
        let exp = now().saturating_add(self.ttl).as_secs();
        let claims = json!({"exp": exp, "revision": identity.revision, "username": username});
        let parts = [json!({"alg": self.name, "typ": "JWT"}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.method.sign(message.as_bytes())?;
        Ok(format!("{message}.{signature}"))
    }

    pub(super) fn verify(&self, token: &[u8]) -> Option<Identity> {
        let (message, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        if decode::<Header>(header.as_bytes())?.alg != self.name || !self.method.verifies(message.as_bytes(), signature)
        {
            return None;
        }
        let Claims { username, revision, exp, nbf, iat } = decode(claims.as_bytes())?;
        let now = now().as_secs_f64();
        let is_current = exp.is_none_or(|exp| now < exp) && [nbf, iat].into_iter().flatten().all(|start| start <= now);
        is_current.then(|| Identity { name: username.into(), revision: revision as u64 })
    }
}

/// Parses `data` as a token, and as the claims of one with a valid signature.
#[cfg(any(test, fuzzing))]
pub(super) fn fuzz(data: &[u8]) {
    let method = Method::new("HS256", Some(b"secret"), None).expect("HMAC takes any secret");
    let keys = Keys { name: "HS256".to_owned(), method, ttl: TTL_DEFAULT };
    assert!(keys.verify(data).is_none(), "a token was forged");
    let message = [br#"{"alg":"HS256"}"#, data].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let token = format!("{message}.{}", keys.method.sign(message.as_bytes()).expect("HMAC cannot fail"));
    if let Some(identity) = keys.verify(token.as_bytes()) {
        assert_eq!(claimed_revision(token.as_bytes()), Some(identity.revision));
    }
}

/// The auth revision in a token, without verifying it.
pub(super) fn claimed_revision(token: &[u8]) -> Option<u64> {
    claims(token).map(|claims| claims.revision as u64)
}

/// The user in a token, without verifying it.
pub(super) fn claimed_user(token: &[u8]) -> Option<String> {
    claims(token).map(|claims| claims.username)
}

fn claims(token: &[u8]) -> Option<Claims> {
    decode(token.split(|byte| *byte == b'.').nth(1)?)
}

fn decode<T: DeserializeOwned>(part: &[u8]) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
