//! An issuer's keys, as it publishes them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use fairlead_sync::Mutex;
use fairlead_tls::{Curve, JwsAlgorithm};
use http::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::REFRESH_MIN;
use crate::authn::Refused;
use crate::authn::jwt::PublicKey;
use crate::remote::Remote;

#[derive(Debug, Default)]
struct State {
    keys: Option<Arc<Vec<PublicKey>>>,
    tried: Option<Instant>,
}

/// Keys, and where they come from.
#[derive(Debug)]
pub(super) struct Keys {
    issuer: String,
    /// Where its configuration is, if not where it usually is.
    discovery: String,
    algorithms: Vec<JwsAlgorithm>,
    remote: Remote,
    state: Mutex<State>,
    /// Who needs new keys waits for whoever is fetching them.
    fetching: Semaphore,
}

#[derive(Deserialize)]
struct Configuration {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct Published {
    keys: Vec<serde_json::Value>,
}

/// A JSON Web Key (RFC 7517, RFC 7518 §6).
#[derive(Deserialize)]
struct Jwk {
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    #[serde(flatten)]
    parameters: Parameters,
}

#[derive(Deserialize)]
#[serde(tag = "kty")]
enum Parameters {
    #[serde(rename = "RSA")]
    Rsa { n: String, e: String },
    #[serde(rename = "EC")]
    Ecdsa { crv: String, x: String, y: String },
}

impl Keys {
    pub(super) fn new(issuer: String, discovery: String, algorithms: Vec<JwsAlgorithm>, remote: Remote) -> Keys {
        Keys { issuer, discovery, algorithms, remote, state: Mutex::default(), fetching: Semaphore::new(1) }
    }

    /// Those of the last visit.
    pub(super) fn known(&self) -> Option<Arc<Vec<PublicKey>>> {
        self.state.lock().keys.clone()
    }

    /// Newer ones than `seen`, which another request may have fetched meanwhile; `None` when it is too soon to ask.
    pub(super) async fn refreshed(
        &self,
        seen: Option<&Arc<Vec<PublicKey>>>,
    ) -> Result<Option<Arc<Vec<PublicKey>>>, Refused> {
        let asked = Instant::now();
        let _turn = self.fetching.acquire().await.map_err(Refused::because)?;
        {
            let mut state = self.state.lock();
            if state.keys.as_ref().map(Arc::as_ptr) != seen.map(Arc::as_ptr) {
                return Ok(state.keys.clone());
            }
            match state.tried {
                Some(tried) if asked < tried + REFRESH_MIN => return Ok(None),
                _ => state.tried = Some(Instant::now()),
            }
        }
        let keys = Arc::new(self.fetched().await?);
        self.state.lock().keys = Some(Arc::clone(&keys));
        Ok(Some(keys))
    }

    async fn fetched(&self) -> Result<Vec<PublicKey>, Refused> {
        let place = match self.discovery.is_empty() {
            true => format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/')),
            false => self.discovery.clone(),
        };
        let configuration: Configuration = self.document(&place).await?;
        if configuration.issuer != self.issuer {
            let said = configuration.issuer;
            return Err(Refused::because(format!(
                "oidc: the discovery document at {place} names a different issuer: {said:?}"
            )));
        }
        let Published { keys } = self.document(&configuration.jwks_uri).await?;
        // Issuers may publish keys that we do not know what to do with.
        Ok(keys.into_iter().filter_map(|key| self.read(&serde_json::from_value(key).ok()?)).collect())
    }

    async fn document<D: DeserializeOwned>(&self, url: &str) -> Result<D, Refused> {
        let request = Request::get(url).body(Bytes::new()).map_err(Refused::because)?;
        let answer = self.remote.send(request).await.map_err(Refused::because)?;
        if !answer.status().is_success() {
            return Err(Refused::because(format!("oidc: {url} responded with status {}", answer.status())));
        }
        serde_json::from_slice(answer.body()).map_err(|error| Refused::because(format!("oidc: {url}: {error}")))
    }

    fn read(&self, jwk: &Jwk) -> Option<PublicKey> {
        if jwk.usage.as_ref().is_some_and(|usage| usage != "sig") {
            return None;
        }
        let number = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
        let key = match &jwk.parameters {
            Parameters::Rsa { n, e } => fairlead_tls::PublicKey::rsa(&number(n)?, &number(e)?),
            Parameters::Ecdsa { crv, x, y } => {
                let curve = Curve::ALL.into_iter().find(|curve| curve.name() == crv)?;
                fairlead_tls::PublicKey::ecdsa(curve, &number(x)?, &number(y)?).ok()?
            }
        };
        Some(PublicKey { id: jwk.kid.clone().unwrap_or_default(), algorithms: self.algorithms.clone(), key, jwk: None })
    }
}
