//! Authentication by client certificate or TokenReview, and authorization by SubjectAccessReview.
//!
//! A review that fails or times out rejects the request and is not cached.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_sync::Mutex;
use fairlead_tls::{Purpose, Roots};
use fairlead_typed::ResourceKind;
use fairlead_typed::authentication_v1::TokenReview;
use fairlead_typed::authorization_v1::{ResourceAttributes, SubjectAccessReview};
use http::header::AUTHORIZATION;
use http::{HeaderMap, Method, StatusCode};
use rustls::pki_types::CertificateDer;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::response::Failure;
use crate::{Authorization, Error, Settings};

const CACHE_ENTRIES_MAX: usize = 1024;
const TOKEN_BYTES_MAX: usize = 16 * 1024;
/// Reviews in flight. Anyone can cause one by sending a token, and they share the agent's client.
const REVIEWS_MAX: usize = 8;
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
const AUTHENTICATED: &str = "system:authenticated";

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct User {
    name: String,
    uid: String,
    groups: Vec<String>,
    extra: Vec<(String, Vec<String>)>,
}

/// When full, it drops the entry that is the oldest.
struct Cache<K, V>(Mutex<HashMap<K, (Instant, Duration, V)>>);

impl<K: Clone + Eq + Hash, V: Clone> Cache<K, V> {
    fn new() -> Cache<K, V> {
        Cache(Mutex::default())
    }

    fn get(&self, key: &K) -> Option<V> {
        let entries = self.0.lock();
        entries.get(key).filter(|(at, ttl, _)| at.elapsed() < *ttl).map(|(.., value)| value.clone())
    }

    fn insert(&self, key: K, value: V, ttl: Duration) {
        let mut entries = self.0.lock();
        if entries.len() >= CACHE_ENTRIES_MAX
            && let Some(oldest) = entries.iter().min_by_key(|(_, (at, ..))| *at).map(|(key, _)| key.clone())
        {
            entries.remove(&oldest);
        }
        entries.insert(key, (Instant::now(), ttl, value));
    }
}

pub(crate) struct Auth {
    settings: Settings,
    client: Option<Client>,
    /// Separate, so that unauthenticated requests cannot delay the authorization of others.
    token_reviews: Semaphore,
    access_reviews: Semaphore,
    tokens: Cache<String, Option<User>>,
    decisions: Cache<(User, &'static str, &'static str), bool>,
}

impl Auth {
    pub(crate) fn new(settings: &Settings, client: Option<Client>) -> Result<Auth, Error> {
        if client.is_none() && (settings.token_webhook || settings.authorization == Authorization::Webhook) {
            return Err(Error("webhook authentication and authorization need a kubeconfig".to_owned()));
        }
        Ok(Auth {
            settings: settings.clone(),
            client,
            token_reviews: Semaphore::new(REVIEWS_MAX),
            access_reviews: Semaphore::new(REVIEWS_MAX),
            tokens: Cache::new(),
            decisions: Cache::new(),
        })
    }

    async fn review<K: ResourceKind>(&self, slots: &Semaphore, review: K) -> Option<K> {
        let api = Api::<K>::new(self.client.as_ref()?);
        let result = timeout(REVIEW_TIMEOUT, async {
            let _permit = slots.acquire().await;
            api.create(&review).await.map_err(|error| error.to_string())
        });
        let result = result.await.unwrap_or_else(|_| Err("timed out".to_owned()));
        result.inspect_err(|error| tracing::warn!(kind = K::KIND, %error, "cannot authenticate or authorize a request through the apiserver")).ok()
    }

    /// Credentials that are rejected do not fall back to anonymous access.
    pub(crate) async fn authenticate(
        &self,
        roots: Option<&Roots>,
        certificates: &[CertificateDer<'static>],
        headers: &HeaderMap,
    ) -> Result<User, Failure> {
        let roots = roots.filter(|_| !certificates.is_empty());
        let token = bearer_token(headers).filter(|_| self.settings.token_webhook);
        let user = match (roots.and_then(|roots| certificate_user(roots, certificates)), token) {
            (Some(user), _) => Some(user),
            (None, Some(token)) => self.token_user(token).await,
            (None, None) if roots.is_none() && self.settings.anonymous => {
                let groups = vec!["system:unauthenticated".to_owned()];
                return Ok(User { name: "system:anonymous".to_owned(), groups, ..User::default() });
            }
            (None, None) => None,
        };
        let mut user = user.ok_or_else(|| Failure(StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?;
        if !user.groups.iter().any(|group| group == AUTHENTICATED) {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Ok(user)
    }

    async fn token_user(&self, token: &str) -> Option<User> {
        let token = Some(token).filter(|token| token.len() <= TOKEN_BYTES_MAX)?.to_owned();
        if let Some(user) = self.tokens.get(&token) {
            return user;
        }
        let mut review = TokenReview::default();
        review.spec_mut().set_token(token.as_str());
        let review = self.review(&self.token_reviews, review).await?;
        let info = review.status().user();
        let user = review.status().authenticated().then(|| User {
            name: info.username().to_owned(),
            uid: info.uid().to_owned(),
            groups: info.groups().iter().map(str::to_owned).collect(),
            extra: info
                .extra()
                .iter()
                .map(|(key, values)| (key.to_owned(), values.iter().map(str::to_owned).collect()))
                .collect(),
        });
        self.tokens.insert(token, user.clone(), self.settings.token_cache_ttl);
        user
    }

    /// `root` is the first segment of the path.
    pub(crate) async fn authorize(&self, user: &User, node: &str, method: &Method, root: &str) -> Result<(), Failure> {
        if self.settings.authorization == Authorization::AlwaysAllow {
            return Ok(());
        }
        let (verb, subresources) = attributes(method, root);
        let request = format!("user={}, verb={verb}, resource=nodes", user.name);
        for subresource in subresources {
            match self.is_allowed(user, node, verb, subresource).await {
                Some(true) => return Ok(()),
                Some(false) => {}
                None => {
                    return Err(Failure::internal(format!(
                        "Authorization error ({request}, subresource={subresource})"
                    )));
                }
            }
        }
        Err(Failure(
            StatusCode::FORBIDDEN,
            format!("Forbidden ({request}, subresource(s)=[{}])", subresources.join(" ")),
        ))
    }

    async fn is_allowed(&self, user: &User, node: &str, verb: &'static str, subresource: &'static str) -> Option<bool> {
        let key = (user.clone(), verb, subresource);
        if let Some(is_allowed) = self.decisions.get(&key) {
            return Some(is_allowed);
        }
        let mut review = SubjectAccessReview::default();
        let spec = review.spec_mut();
        spec.set_user(user.name.as_str());
        spec.set_uid(user.uid.as_str());
        spec.set_groups(user.groups.clone());
        spec.set_extra(user.extra.clone());
        let node = ResourceAttributes::default().with_version("v1").with_resource("nodes").with_name(node);
        spec.set_resource_attributes(node.with_verb(verb).with_subresource(subresource));
        let is_allowed = self.review(&self.access_reviews, review).await?.status().allowed();
        let ttl = if is_allowed { self.settings.authorized_ttl } else { self.settings.unauthorized_ttl };
        self.decisions.insert(key, is_allowed, ttl);
        Some(is_allowed)
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn certificate_user(roots: &Roots, certificates: &[CertificateDer<'static>]) -> Option<User> {
    let leaf = roots.verify(certificates, Purpose::Client, jiff::Timestamp::now().as_second());
    let leaf = leaf.inspect_err(|error| tracing::debug!(%error, "client certificate rejected")).ok()?;
    let uid = leaf.uids().first().cloned().unwrap_or_default();
    let user =
        User { name: leaf.common_name().to_owned(), uid, groups: leaf.organizations().to_vec(), extra: Vec::new() };
    Some(user).filter(|user| !user.name.is_empty())
}

/// The verb, and the subresources of which one must be allowed.
fn attributes(method: &Method, root: &str) -> (&'static str, &'static [&'static str]) {
    let verb = match *method {
        // A WebSocket starts with GET, and permission to read must not be enough to run commands.
        _ if matches!(root, "exec" | "attach" | "portForward") => "create",
        Method::GET | Method::HEAD => "get",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "create",
    };
    let subresources: &[&str] = match root {
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        "healthz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        "pods" | "runningpods" => &["pods", "proxy"],
        _ => &["proxy"],
    };
    (verb, subresources)
}
