//! A client for pulls from one repository of a registry, by the OCI distribution specification.
//!
//! No response is read beyond a limit: not a manifest, a token or an error.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_task::spawn_blocking;
use reqwest::header::{ACCEPT, CONTENT_TYPE, LOCATION, RANGE, RETRY_AFTER, WWW_AUTHENTICATE};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;

use crate::digest::Digest;
use crate::error::{Context, Error, Result, failed};
use crate::manifest::{self, MAX_DOCUMENT};
use crate::reference::Version;
use crate::registries::{Endpoint, Tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a registry may send nothing, and how long a manifest, a token or an error may take.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest response with a token or an error.
const MAX_MESSAGE: u64 = 256 << 10;
/// How often a request is repeated for a registry that is busy or drops the connection. The delay doubles each time.
const MAX_RETRIES: u32 = 4;
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(250);
/// A longer `Retry-After` is left to the pod's back-off.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How many challenges one request may meet, over all the servers that it is redirected to.
const MAX_CHALLENGES: usize = 6;
const MAX_REDIRECTS: usize = 10;
const MEDIA_TYPES: &[&str] = &[
    manifest::OCI_INDEX,
    manifest::OCI_MANIFEST,
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// Credentials for a registry.
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Credentials {
    /// None.
    #[default]
    Anonymous,
    /// A user name and a password.
    Basic(String, String),
    /// A token that the registry accepts as it is.
    Bearer(String),
    /// An OAuth refresh token, which the registry's token server exchanges.
    IdentityToken(String),
}

impl Credentials {
    fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Anonymous | Self::IdentityToken(_) => request,
            Self::Basic(user, password) => request.basic_auth(user, Some(password)),
            Self::Bearer(token) => request.bearer_auth(token),
        }
    }
}

/// The HTTP client's own message leaves out the cause, such as a refused connection.
pub(crate) fn request_error(error: reqwest::Error) -> Error {
    Error::Failed(fairlead_errors::chain(&error).chars().take(1024).collect())
}

/// When to repeat a request, if its failure may pass.
fn retry_delay(result: &reqwest::Result<Response>, retries: u32) -> Option<Duration> {
    let requested = match result {
        Ok(response) if matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) => {
            response.headers().get(RETRY_AFTER).and_then(|seconds| seconds.to_str().ok()?.parse().ok())
        }
        Err(error) if error.is_request() && !error.is_connect() && !error.is_timeout() => None,
        _ => return None,
    };
    let delay = Duration::from_secs(requested.unwrap_or(0)).max(RETRY_DELAY * (1 << retries));
    (retries < MAX_RETRIES && delay <= MAX_RETRY_DELAY).then_some(delay)
}

async fn send(request: &(dyn Fn() -> RequestBuilder + Sync)) -> Result<Response> {
    let mut retries = 0;
    loop {
        let result = request().send().await;
        let Some(delay) = retry_delay(&result, retries) else { return result.map_err(request_error) };
        tokio::time::sleep(delay).await;
        retries += 1;
    }
}

async fn new_client(accepts_any_certificate: bool, tls: Tls) -> Result<Client> {
    let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(STALL_TIMEOUT);
    let builder = builder.redirect(Policy::none()).user_agent("fairlead");
    let client = spawn_blocking(move || {
        builder.tls_backend_preconfigured(tls.client_config(accepts_any_certificate)?).build().map_err(request_error)
    });
    client.await.context("failed to create the registry client")?
}

fn redirect_target(response: &Response) -> Option<Url> {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let location = response.headers().get(LOCATION).filter(|_| is_redirect)?;
    response.url().join(str::from_utf8(location.as_bytes()).ok()?).ok()
}

fn origin(url: &Url) -> String {
    url.origin().ascii_serialization()
}

async fn read_body(mut response: Response, what: &str, limit: u64) -> Result<Vec<u8>> {
    let reading = async {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(request_error)? {
            if (body.len() + chunk.len()) as u64 > limit {
                return failed(format!("the {what} is larger than {limit} bytes"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };
    timeout(STALL_TIMEOUT, reading).await.context(format!("the registry did not send the {what}"))?
}

async fn require_success(response: Response) -> Result<Response> {
    let status = response.status();
    if status == StatusCode::OK || status == StatusCode::PARTIAL_CONTENT {
        return Ok(response);
    } else if status == StatusCode::NOT_FOUND {
        return Err(Error::NotFound("not found".into()));
    }
    let body = read_body(response, "error", MAX_MESSAGE).await.unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message: String = body["errors"][0]["message"].as_str().unwrap_or_default().chars().take(1024).collect();
    let separator = if message.is_empty() { "" } else { ": " };
    let text = format!("unexpected status {status}{separator}{message}");
    Err(if status == StatusCode::BAD_REQUEST { Error::BadRequest(text) } else { Error::Failed(text) })
}

/// HTTP's quoted string, from after its opening quote: its value, and the text after it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut value, mut characters) = (String::new(), text.chars());
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(characters.next()?),
            other => value.push(other),
        }
    }
}

/// The parameters of a `Bearer` challenge, with names in lower case. `None` for another scheme.
pub(crate) fn bearer_challenge(header: &str) -> Option<HashMap<String, String>> {
    let (_, mut rest) = header.trim().split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    let mut parameters = HashMap::new();
    while let Some((name, after)) = rest.split_once('=') {
        let value;
        (value, rest) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => after.split_once(',').map_or((after.to_owned(), ""), |(value, rest)| (value.to_owned(), rest)),
        };
        parameters.entry(name.trim_matches([',', ' ', '\t']).to_ascii_lowercase()).or_insert(value.trim().to_owned());
    }
    Some(parameters)
}

pub(crate) struct Repository {
    client: Client,
    /// The host of an insecure registry. `client` then checks no certificate.
    insecure_host: Option<String>,
    /// For HTTPS to the other hosts that an insecure registry names.
    verifying_client: OnceCell<Client>,
    /// The URL that `/manifests` and `/blobs` follow.
    base: String,
    name: String,
    /// Tells a mirror which registry is meant.
    query: String,
    tls: Tls,
    credentials: Credentials,
    /// What requests carry once a server has asked for it, by origin.
    authorizations: Mutex<HashMap<String, Credentials>>,
    /// Whether the credentials were kept from a token service without TLS.
    has_withheld: AtomicBool,
}

impl Repository {
    /// Fetches the manifest of `version`. An insecure registry may have any certificate, or else use plain HTTP.
    pub(crate) async fn resolve(
        endpoint: &Endpoint,
        version: &Version,
        credentials: &Credentials,
        is_insecure: bool,
    ) -> Result<(Self, Vec<u8>)> {
        let accepts_any_certificate = is_insecure || endpoint.tls.insecure_skip_verify;
        let (client, root) = (new_client(accepts_any_certificate, endpoint.tls.clone()).await?, &endpoint.url);
        let probe = async || client.get(format!("{root}/")).timeout(STALL_TIMEOUT).send().await;
        let https_error =
            if is_insecure && root.scheme() == "https" { probe().await.err().map(request_error) } else { None };
        let scheme = if https_error.is_some() { "http" } else { root.scheme() };
        let repository = Self {
            client,
            insecure_host: root.host_str().filter(|_| accepts_any_certificate).map(str::to_owned),
            verifying_client: OnceCell::new(),
            base: format!("{scheme}://{}{}/{}", root.authority(), root.path(), endpoint.repository),
            name: endpoint.repository.clone(),
            query: endpoint.mirror_of.as_ref().map(|registry| format!("?ns={registry}")).unwrap_or_default(),
            tls: endpoint.tls.clone(),
            credentials: credentials.clone(),
            authorizations: Mutex::default(),
            has_withheld: AtomicBool::new(false),
        };
        match (repository.manifest(version).await, https_error) {
            // That is how a TLS port responds to plain HTTP.
            (Err(Error::BadRequest(error)), Some(cause)) => failed(format!("over HTTPS: {cause}; over HTTP: {error}")),
            (Err(error), _) if repository.has_withheld.load(Ordering::Relaxed) => {
                Err(error
                    .during("the credentials were not sent, because the registry's token service has an http:// URL"))
            }
            (manifest, _) => Ok((repository, manifest?)),
        }
    }

    async fn client_for(&self, url: &Url) -> Result<&Client> {
        let is_other_host = self.insecure_host.is_some() && self.insecure_host.as_deref() != url.host_str();
        if is_other_host && url.scheme() == "https" {
            return self.verifying_client.get_or_try_init(|| new_client(false, self.tls.clone())).await;
        }
        Ok(&self.client)
    }

    /// Follows redirects. The HTTP client would treat all hosts' certificates alike, and would send the credentials to
    /// another server once that redirects to itself.
    async fn follow(
        &self,
        mut url: Url,
        mut credentials: Credentials,
        add_headers: &(dyn Fn(RequestBuilder) -> RequestBuilder + Sync),
    ) -> Result<Response> {
        for _ in 0..=MAX_REDIRECTS {
            let client = self.client_for(&url).await?;
            let response = send(&|| credentials.add_to(add_headers(client.get(url.clone())))).await?;
            let Some(next) = redirect_target(&response) else { return Ok(response) };
            if next.origin() != url.origin() {
                credentials = Credentials::Anonymous;
            }
            url = next;
        }
        failed(format!("more than {MAX_REDIRECTS} redirects"))
    }

    async fn request(&self, url: &Url, offset: u64) -> Result<Response> {
        let authorization = self.authorizations.lock().await.get(&origin(url)).cloned().unwrap_or_default();
        self.follow(url.clone(), authorization, &|request: RequestBuilder| {
            let request = request.header(ACCEPT, MEDIA_TYPES.join(", "));
            if offset > 0 { request.header(RANGE, format!("bytes={offset}-")) } else { request }
        })
        .await
    }

    /// Answers each server's challenge once, so a token that has expired during a long pull is replaced.
    pub(crate) async fn get(&self, kind: &str, name: &str, offset: u64) -> Result<Response> {
        let mut url =
            Url::parse(&format!("{}/{kind}/{name}{}", self.base, self.query)).context("invalid registry address")?;
        let (registry, mut answered) = (origin(&url), Vec::new());
        let mut response = self.request(&url, offset).await?;
        for _ in 0..MAX_CHALLENGES {
            let server = origin(response.url());
            if response.status() != StatusCode::UNAUTHORIZED || answered.contains(&server) {
                break;
            }
            // A redirect carries no authorization, so one from an earlier request has not been tried yet.
            if server == origin(&url) || !self.authorizations.lock().await.contains_key(&server) {
                // A server that the registry redirects to gets no credentials, and cannot name where they go.
                let credentials = if server == registry { &self.credentials } else { &Credentials::Anonymous };
                let answer = self.answer(&response, credentials).await?;
                self.authorizations.lock().await.insert(server.clone(), answer);
                answered.push(server);
            }
            url = response.url().clone();
            response = self.request(&url, offset).await?;
        }
        require_success(response).await
    }

    async fn answer(&self, response: &Response, credentials: &Credentials) -> Result<Credentials> {
        let challenges = response.headers().get_all(WWW_AUTHENTICATE);
        let challenge =
            challenges.iter().find_map(|header| bearer_challenge(&String::from_utf8_lossy(header.as_bytes())));
        match (credentials, challenge) {
            (Credentials::Bearer(_), _) | (_, None) => Ok(credentials.clone()),
            (_, Some(challenge)) => {
                self.token(&challenge, credentials).await.map_err(|error| error.during("failed to authorize"))
            }
        }
    }

    /// Posts the URL's parameters with an OAuth grant. No redirect is followed, since it would get the grant.
    async fn exchange(&self, url: Url, grant: &[(&str, &str)]) -> Result<Response> {
        let (client, mut form) = (self.client_for(&url).await?, url.clone());
        form.query_pairs_mut().append_pair("client_id", "fairlead").extend_pairs(grant);
        let body = || form.query().unwrap_or_default().to_owned();
        send(&|| client.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(body())).await
    }

    /// Whether a request would be unencrypted although the registry is reached over HTTPS.
    fn would_downgrade(&self, url: &Url) -> bool {
        self.base.starts_with("https:") && url.scheme() != "https"
    }

    async fn token(&self, challenge: &HashMap<String, String>, credentials: &Credentials) -> Result<Credentials> {
        let Some(realm) = challenge.get("realm") else { return failed("the registry's challenge has no realm") };
        // A proxy may know the repository by another name. That comes first, for servers that read only one scope.
        let own = format!("repository:{}:pull", self.name);
        let named = challenge.get("scope").map_or("", String::as_str).split_whitespace();
        let mut query: Vec<_> = named.filter(|scope| *scope != own).map(|scope| ("scope", scope)).collect();
        query.push(("scope", &own));
        query.extend(challenge.get("service").map(|service| ("service", service.as_str())));
        let url = Url::parse_with_params(realm, &query).context("invalid realm in the registry's challenge")?;
        // The pull goes on without credentials, which suffices for a public image.
        let withholds = self.would_downgrade(&url) && !matches!(credentials, Credentials::Anonymous);
        let response = match if withholds { &Credentials::Anonymous } else { credentials } {
            Credentials::IdentityToken(token) => {
                self.exchange(url, &[("grant_type", "refresh_token"), ("refresh_token", token)]).await?
            }
            credentials => {
                let response =
                    self.follow(url.clone(), credentials.clone(), &|request: RequestBuilder| request).await?;
                match (credentials, response.status().as_u16()) {
                    (Credentials::Basic(user, password), 404 | 405) => {
                        self.exchange(url, &[("grant_type", "password"), ("username", user), ("password", password)])
                            .await?
                    }
                    _ => response,
                }
            }
        };
        if withholds {
            self.has_withheld.store(true, Ordering::Relaxed);
        }
        let response = require_success(response).await?;
        let body: Value = serde_json::from_slice(&read_body(response, "token", MAX_MESSAGE).await?)
            .context("invalid token response from the registry")?;
        match ["token", "access_token"].iter().find_map(|field| body[field].as_str().filter(|it| !it.is_empty())) {
            Some(token) => Ok(Credentials::Bearer(token.to_owned())),
            None => failed("the response has no token"),
        }
    }

    pub(crate) async fn manifest(&self, version: &Version) -> Result<Vec<u8>> {
        let name = match version {
            Version::Tag(tag) => tag.as_str(),
            Version::Digest(digest) => digest.as_str(),
        };
        let response = timeout(STALL_TIMEOUT, self.get("manifests", name, 0)).await;
        let response = response.context("the registry did not send the manifest")??;
        let bytes = read_body(response, "manifest", MAX_DOCUMENT).await?;
        if let Version::Digest(digest) = version {
            digest.verify(&Digest::of(&bytes), "manifest digest")?;
        }
        Ok(bytes)
    }
}
