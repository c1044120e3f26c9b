//! How others verify our tokens: the two documents of OpenID Connect Discovery.
//!
//! Source: k8s.io/kubernetes `pkg/serviceaccount/openidmetadata.go`.

use http::Uri;
use serde::Serialize;

use super::super::jwt::Jwk;
use super::Keys;

/// Where the document about the issuer is served.
pub const CONFIGURATION_PATH: &str = "/.well-known/openid-configuration";
/// Where its keys are served.
pub const KEYS_PATH: &str = "/openid/v1/jwks";

/// An issuer about which there can be no documents; tokens work all the same.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} must be an https URL without a query for OpenID discovery")]
pub struct NoDiscovery(String);

/// Makes the documents from the current keys.
#[derive(Clone, Debug)]
pub struct Discovery {
    issuer: String,
    keys_url: String,
    keys: Keys,
}

const JSON: &str = "structs of texts are JSON";

#[derive(Serialize)]
struct Configuration<'d> {
    issuer: &'d str,
    jwks_uri: &'d str,
    response_types_supported: [&'static str; 1],
    subject_types_supported: [&'static str; 1],
    id_token_signing_alg_values_supported: Vec<&'static str>,
}

#[derive(Serialize)]
struct Jwks<'d> {
    keys: Vec<&'d Jwk>,
}

impl Discovery {
    /// About an issuer and its keys. Without a URL for the keys it is made of the address at which clients reach the apiserver.
    ///
    /// # Errors
    /// [`NoDiscovery`] when one of the URLs is none.
    pub fn new(issuer: &str, keys_url: &str, address: &str, keys: Keys) -> Result<Discovery, NoDiscovery> {
        let own = format!("https://{address}{KEYS_PATH}");
        let keys_url = if keys_url.is_empty() { &own } else { keys_url };
        for url in [issuer, keys_url] {
            let is_good = |url: Uri| url.scheme_str() == Some("https") && url.host().is_some() && url.query().is_none();
            if url.contains('#') || !url.parse().is_ok_and(is_good) {
                return Err(NoDiscovery(url.to_owned()));
            }
        }
        Ok(Discovery { issuer: issuer.to_owned(), keys_url: keys_url.to_owned(), keys })
    }

    /// For [`KEYS_PATH`], as `application/jwk-set+json`.
    pub fn keys(&self) -> String {
        let current = self.keys.current();
        let keys = current.trusted.iter().filter_map(|key| key.jwk.as_ref()).collect();
        serde_json::to_string(&Jwks { keys }).expect(JSON)
    }

    /// For [`CONFIGURATION_PATH`], as `application/json`.
    pub fn configuration(&self) -> String {
        let current = self.keys.current();
        let mut algorithms: Vec<_> = current.trusted.iter().filter_map(|key| Some(key.jwk.as_ref()?.alg)).collect();
        algorithms.sort_unstable();
        algorithms.dedup();
        let configuration = Configuration {
            issuer: &self.issuer,
            jwks_uri: &self.keys_url,
            response_types_supported: ["id_token"],
            subject_types_supported: ["public"],
            id_token_signing_alg_values_supported: algorithms,
        };
        serde_json::to_string(&configuration).expect(JSON)
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::jwt::testing::key;
    use super::*;

    #[test]
    fn documents_read_as_upstreams() {
        let signing = key();
        let key = signing.public.clone();
        let keys = Keys::new(super::super::KeySet { signing, trusted: vec![key.clone()] });
        let found = Discovery::new("https://issuer", "", "1.2.3.4:6443", keys.clone()).unwrap();
        assert_eq!(
            found.configuration(),
            r#"{"issuer":"https://issuer","jwks_uri":"https://1.2.3.4:6443/openid/v1/jwks","response_types_supported":["id_token"],"subject_types_supported":["public"],"id_token_signing_alg_values_supported":["ES256"]}"#
        );
        let head =
            format!(r#"{{"keys":[{{"use":"sig","kty":"EC","kid":"{}","crv":"P-256","alg":"ES256","x":""#, key.id);
        assert!(found.keys().starts_with(&head), "{}", found.keys());
        for issuer in ["kubernetes", "http://a", "https://a?b", "https://a#b"] {
            assert!(Discovery::new(issuer, "", "a", keys.clone()).is_err(), "{issuer}");
        }
    }
}
