//! Users of an OpenID Connect issuer, by its id tokens: claims say who they are, as a file or the `--oidc-*` flags tell.
//!
//! Keys are fetched when the first token comes, and again when one comes that none of them has signed, but not more often than
//! [`REFRESH_MIN`] allows. An issuer that cannot be reached costs its users their access, and nobody else anything.
//! Does not: fetch claims that the token only refers to (`_claim_names`).
//! Source: apiserver `plugin/pkg/authenticator/token/oidc/oidc.go`, OpenID Connect Discovery 1.0.

mod claims;
mod keys;
mod rules;
mod written;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::field::{self, Path};
use fairlead_tls::JwsAlgorithm;
use serde_json::{Map, Value};

use self::keys::Keys;
use super::{Known, Refused, Tokens, jwt, shared};
use crate::remote::{self, Remote};
use crate::world::World;

pub use rules::Rules;
pub(crate) use written::Jwt;

/// The shortest time between two visits to the issuer.
pub const REFRESH_MIN: Duration = Duration::from_secs(10);

/// What the flags say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// `--oidc-issuer-url`.
    pub issuer: String,
    /// `--oidc-client-id`: tokens must be for it.
    pub client_id: String,
    /// `--oidc-username-claim`; empty is `sub`.
    pub username_claim: String,
    /// `--oidc-username-prefix`; empty puts the issuer and `#` before all names but e-mail addresses, `-` puts nothing.
    pub username_prefix: String,
    /// `--oidc-groups-claim`; empty reads no groups.
    pub groups_claim: String,
    /// `--oidc-groups-prefix`.
    pub groups_prefix: String,
    /// `--oidc-required-claim`: claims and their values.
    pub required_claims: Vec<(String, String)>,
    /// `--oidc-signing-algs`; none is RS256.
    pub algorithms: Vec<String>,
}

/// Settings with which nobody could be known.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSettings {
    /// Not `https`.
    #[error("oidc: the issuer {0:?} is not an https URL")]
    Issuer(String),
    /// No client.
    #[error("oidc: the client id must be set")]
    Client,
    /// An algorithm that is none, or one that proves nothing.
    #[error("oidc: unsupported signing alg: {0:?}")]
    Algorithm(String),
    /// Anything else.
    #[error("oidc: {0}")]
    Other(String),
}

/// Knows an issuer's users.
#[derive(Debug)]
pub struct Oidc {
    rules: Rules,
    keys: Keys,
    /// The apiserver's own audiences, for which its users' tokens hold.
    audiences: Vec<String>,
    world: Arc<dyn World>,
}

impl Oidc {
    /// Asks nobody yet.
    ///
    /// # Errors
    /// [`BadSettings`].
    pub fn new(
        settings: Settings,
        remote: Remote,
        audiences: Vec<String>,
        world: Arc<dyn World>,
    ) -> Result<Oidc, BadSettings> {
        if !settings.issuer.starts_with("https://") {
            return Err(BadSettings::Issuer(settings.issuer));
        }
        if settings.client_id.is_empty() {
            return Err(BadSettings::Client);
        }
        let mut algorithms = Vec::new();
        for name in &settings.algorithms {
            let algorithm = JwsAlgorithm::from_name(name);
            algorithms.push(algorithm.ok_or_else(|| BadSettings::Algorithm(name.clone()))?);
        }
        if algorithms.is_empty() {
            algorithms.push(JwsAlgorithm::RS256);
        }
        let mut errors = Vec::new();
        let rules = Rules::new(&Jwt::of(&settings), &Path::new("oidc"), &[], &mut errors);
        if !errors.is_empty() {
            return Err(BadSettings::Other(field::join(errors.iter().map(ToString::to_string))));
        }
        let keys = Keys::new(settings.issuer, String::new(), algorithms, remote);
        Ok(Oidc { rules, keys, audiences, world })
    }

    /// As a file says.
    ///
    /// # Errors
    /// That the machine trusts nobody, where the file names no authority.
    pub fn of_rules(rules: Rules, audiences: Vec<String>, world: Arc<dyn World>) -> Result<Oidc, remote::Error> {
        let (issuer, discovery) = (rules.issuer.url.clone(), rules.issuer.discovery_url.clone());
        let authority = Some(rules.issuer.certificate_authority.as_bytes()).filter(|pem| !pem.is_empty());
        let keys = Keys::new(issuer, discovery, JwsAlgorithm::ALL.to_vec(), Remote::new(authority, None)?);
        Ok(Oidc { rules, keys, audiences, world })
    }

    async fn proved(&self, token: &str) -> Result<Map<String, Value>, Refused> {
        let mut last = Refused::because("oidc: authenticator not initialized");
        let known = self.keys.known();
        if let Some(keys) = &known {
            match jwt::proved(token, keys.iter()) {
                Ok(claims) => return Ok(claims),
                Err(refused) => last = refused,
            }
        }
        // They may have changed since.
        match self.keys.refreshed(known.as_ref()).await? {
            None => Err(last),
            Some(keys) => jwt::proved(token, keys.iter()),
        }
    }
}

#[async_trait]
impl Tokens for Oidc {
    async fn know(&self, token: &str, audiences: &[String]) -> Result<Option<Known>, Refused> {
        if jwt::unproved(token, "iss").as_ref() != Some(&self.rules.issuer.url) {
            return Ok(None);
        }
        let Some(shared) = shared(&self.audiences, audiences) else { return Ok(None) };
        let claims = self.proved(token).await?;
        let user = claims::user(&self.rules, &claims, self.world.now().seconds)?;
        Ok(Some(Known::of(user, shared)))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use serde_json::json;

    use super::super::jwt::testing::key;
    use super::super::jwt::{PrivateKey, PublicKey};
    use super::*;
    use crate::authn::service_account::{self, Discovery, KeySet};
    use crate::remote::testing::{Server, serve};
    use crate::world::testing::Still;

    /// An issuer whose keys may change.
    async fn issuer(keys: Arc<Mutex<Vec<PublicKey>>>) -> Server {
        let place = Arc::new(Mutex::new(String::new()));
        let own = Arc::clone(&place);
        let server = serve(move |path, _| {
            let url = own.lock().unwrap().clone();
            let keys = keys.lock().unwrap();
            let address = url.trim_start_matches("https://");
            let keys = service_account::Keys::new(KeySet { signing: key(), trusted: keys.clone() });
            let documents = Discovery::new(&url, "", address, keys).unwrap();
            match path {
                "/.well-known/openid-configuration" => documents.configuration(),
                "/openid/v1/jwks" => documents.keys(),
                _ => String::new(),
            }
        })
        .await;
        place.lock().unwrap().clone_from(&server.url);
        server
    }

    fn oidc(server: &Server) -> Oidc {
        let settings = Settings {
            issuer: server.url.clone(),
            client_id: "me".into(),
            groups_claim: "groups".into(),
            algorithms: vec!["ES256".into(), "ES512".into(), "RS256".into()],
            ..Settings::default()
        };
        let remote = Remote::new(Some(server.authority.as_bytes()), None).unwrap();
        Oidc::new(settings, remote, vec!["us".into()], Arc::new(Still::default())).unwrap()
    }

    fn token(key: &PrivateKey, issuer: &str) -> String {
        let claims = json!({"iss": issuer, "aud": "me", "sub": "joe", "exp": 1_700_000_100, "groups": ["devs"]});
        key.sign(&claims).unwrap()
    }

    #[tokio::test]
    async fn a_user_of_the_issuer_is_known_also_after_its_keys_have_changed() {
        let (first, second) = (key(), key());
        let keys = Arc::new(Mutex::new(vec![first.public.clone()]));
        let server = issuer(Arc::clone(&keys)).await;
        let oidc = oidc(&server);
        let us = ["us".to_owned()];
        let known = oidc.know(&token(&first, &server.url), &us).await.unwrap().unwrap().authenticated;
        assert_eq!(known.user.name, format!("{}#joe", server.url));
        assert_eq!((known.user.groups, known.audiences), (vec!["devs".to_owned()], us.to_vec()));

        keys.lock().unwrap().push(second.public.clone());
        assert!(oidc.know(&token(&second, &server.url), &us).await.is_err(), "the issuer is not asked so soon again");
        tokio::time::pause();
        tokio::time::advance(REFRESH_MIN).await;
        tokio::time::resume();
        assert!(oidc.know(&token(&second, &server.url), &us).await.is_ok());
        assert!(oidc.know(&token(&first, &server.url), &us).await.is_ok());
    }

    #[tokio::test]
    async fn a_request_that_arrives_during_a_fetch_uses_the_fetched_keys() {
        let key = key();
        let server = issuer(Arc::new(Mutex::new(vec![key.public.clone()]))).await;
        let (oidc, token) = (oidc(&server), token(&key, &server.url));
        let (first, second) = tokio::join!(oidc.know(&token, &[]), oidc.know(&token, &[]));
        assert!(matches!((&first, &second), (Ok(Some(_)), Ok(Some(_)))), "{first:?}, {second:?}");
    }

    #[tokio::test]
    async fn published_rsa_and_p521_keys_verify_but_only_with_the_configured_algorithms() {
        let read =
            |name: &str| PrivateKey::read(&std::fs::read(format!("../../lib/tls/testdata/{name}.key")).unwrap()).unwrap();
        let keys = ["rsa", "p521", "p384"].map(read);
        let server = issuer(Arc::new(Mutex::new(keys.iter().map(|key| key.public.clone()).collect()))).await;
        let oidc = oidc(&server);
        for (key, is_accepted) in keys.iter().zip([true, true, false]) {
            assert_eq!(oidc.know(&token(key, &server.url), &[]).await.is_ok(), is_accepted, "{key:?}");
        }
    }

    #[tokio::test]
    async fn forged_and_foreign_tokens_are_not_taken() {
        let own = key();
        let server = issuer(Arc::new(Mutex::new(vec![own.public.clone()]))).await;
        let oidc = oidc(&server);
        assert!(oidc.know(&token(&key(), &server.url), &[]).await.is_err());
        assert_eq!(oidc.know(&token(&own, "https://other"), &[]).await, Ok(None));
        assert_eq!(oidc.know("x", &[]).await, Ok(None));
        assert_eq!(oidc.know(&token(&own, &server.url), &["them".to_owned()]).await, Ok(None));
    }

    #[test]
    fn settings_that_prove_nothing_are_refused() {
        let good = Settings { issuer: "https://a".into(), client_id: "b".into(), ..Settings::default() };
        let pem = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.pem();
        let remote = Remote::new(Some(pem.as_bytes()), None).unwrap();
        let refused =
            |settings: Settings| Oidc::new(settings, remote.clone(), Vec::new(), Arc::new(Still::default())).err();
        assert_eq!(refused(good.clone()), None);
        assert_eq!(
            refused(Settings { issuer: "http://a".into(), ..good.clone() }),
            Some(BadSettings::Issuer("http://a".into()))
        );
        assert_eq!(refused(Settings { client_id: String::new(), ..good.clone() }), Some(BadSettings::Client));
        for name in ["none", "HS256"] {
            let settings = Settings { algorithms: vec![name.into()], ..good.clone() };
            assert_eq!(refused(settings), Some(BadSettings::Algorithm(name.into())));
        }
    }
}
