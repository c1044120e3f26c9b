//! A client for pulls from one repository of a registry, by the OCI distribution specification.
//!
//! No response is read beyond a limit: not a manifest, a token or an error.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use fairlead_task::spawn_blocking;
use futures::{Stream, StreamExt};
use reqwest::header::{ACCEPT, WWW_AUTHENTICATE};
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::digest::Digest;
use crate::error::{Context, Error, Result, failed};
use crate::manifest::{self, Descriptor, MAX_DOCUMENT};
use crate::reference::{Reference, Version};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a registry may send nothing, and how long a manifest, a token or an error may take.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest response with a token or an error.
const MAX_MESSAGE: u64 = 256 << 10;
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
}

impl Credentials {
    fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Anonymous => request,
            Self::Basic(user, password) => request.basic_auth(user, Some(password)),
            Self::Bearer(token) => request.bearer_auth(token),
        }
    }
}

/// The HTTP client's own message leaves out the cause, such as a refused connection.
fn request_error(error: reqwest::Error) -> Error {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    Error::Failed(causes.map(ToString::to_string).collect::<Vec<_>>().join(": ").chars().take(1024).collect())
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
    if status == StatusCode::OK {
        return Ok(response);
    } else if status == StatusCode::NOT_FOUND {
        return Err(Error::NotFound("not found".into()));
    }
    let body = read_body(response, "error", MAX_MESSAGE).await.unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message: String = body["errors"][0]["message"].as_str().unwrap_or_default().chars().take(1024).collect();
    let separator = if message.is_empty() { "" } else { ": " };
    failed(format!("unexpected status {status}{separator}{message}"))
}

/// The parameters of a `Bearer` challenge, with names in lower case. `None` for another scheme.
pub(crate) fn bearer_challenge(header: &str) -> Option<HashMap<String, String>> {
    let (_, mut rest) = header.trim().split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
    let mut parameters = HashMap::new();
    while let Some((name, after)) = rest.split_once('=') {
        let value;
        (value, rest) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        parameters.entry(name.trim_matches([',', ' ', '\t']).to_ascii_lowercase()).or_insert(value.trim().to_owned());
    }
    Some(parameters)
}

pub(crate) struct Repository {
    client: Client,
    /// The URL that `/manifests` and `/blobs` follow.
    base: String,
    name: String,
    credentials: Credentials,
    /// What requests carry, once the registry has asked for it.
    authorization: Mutex<Credentials>,
}

impl Repository {
    /// Fetches the manifest that `reference` names over HTTPS, or with `allow_http` over HTTP if HTTPS gets no response.
    pub(crate) async fn resolve(
        reference: &Reference,
        credentials: &Credentials,
        allow_http: bool,
    ) -> Result<(Self, Vec<u8>)> {
        // The HTTP client panics without a default provider. An error means that there is one already.
        drop(rustls::crypto::ring::default_provider().install_default());
        let builder = Client::builder().connect_timeout(CONNECT_TIMEOUT).read_timeout(STALL_TIMEOUT);
        let client = spawn_blocking(move || builder.user_agent("fairlead").build());
        let client = client.await.context("failed to create the registry client")?.map_err(request_error)?;
        let host = if reference.registry == "docker.io" { "registry-1.docker.io" } else { &reference.registry };
        let probe = async || client.get(format!("https://{host}/v2/")).timeout(STALL_TIMEOUT).send().await;
        let scheme = if allow_http && probe().await.is_err() { "http" } else { "https" };
        let repository = Self {
            client,
            base: format!("{scheme}://{host}/v2/{}", reference.repository),
            name: reference.repository.clone(),
            credentials: credentials.clone(),
            authorization: Mutex::default(),
        };
        let manifest = repository.manifest(&reference.version).await?;
        Ok((repository, manifest))
    }

    /// Answers a challenge once, so a token that has expired during a long pull is replaced.
    async fn get(&self, kind: &str, name: &str) -> Result<Response> {
        let url = reqwest::Url::parse(&format!("{}/{kind}/{name}", self.base)).context("invalid registry address")?;
        let send = async |authorization: Credentials| {
            let request = self.client.get(url.clone()).header(ACCEPT, MEDIA_TYPES.join(", "));
            authorization.add_to(request).send().await.map_err(request_error)
        };
        let current = self.authorization.lock().await.clone();
        let response = send(current).await?;
        // A server that the registry redirects to gets no credentials, and cannot name where they go.
        if response.status() != StatusCode::UNAUTHORIZED || response.url().origin() != url.origin() {
            return require_success(response).await;
        }
        let challenges = response.headers().get_all(WWW_AUTHENTICATE);
        let challenge = challenges.iter().find_map(|header| bearer_challenge(header.to_str().ok()?));
        let answer = match (&self.credentials, challenge) {
            (Credentials::Bearer(_), _) | (_, None) => self.credentials.clone(),
            (_, Some(challenge)) => {
                self.token(&challenge).await.map_err(|error| error.during("failed to authorize"))?
            }
        };
        *self.authorization.lock().await = answer.clone();
        require_success(send(answer).await?).await
    }

    async fn token(&self, challenge: &HashMap<String, String>) -> Result<Credentials> {
        let Some(realm) = challenge.get("realm") else { return failed("the registry's challenge has no realm") };
        let mut query = vec![("scope", format!("repository:{}:pull", self.name))];
        query.extend(challenge.get("service").map(|service| ("service", service.clone())));
        let request = self.credentials.add_to(self.client.get(realm).query(&query));
        let response = require_success(request.send().await.map_err(request_error)?).await?;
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
        let response = timeout(STALL_TIMEOUT, self.get("manifests", name)).await;
        let response = response.context("the registry did not send the manifest")??;
        let bytes = read_body(response, "manifest", MAX_DOCUMENT).await?;
        if let Version::Digest(digest) = version {
            digest.verify(&Digest::of(&bytes), "manifest digest")?;
        }
        Ok(bytes)
    }

    /// The chunks of a blob, ending in an error if there is more than its descriptor declares. The caller verifies the digest.
    pub(crate) async fn blob(
        &self,
        blob: &Descriptor,
        limit: u64,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + Unpin + use<>> {
        if blob.size > limit {
            return failed(format!("blob {} is larger than {limit} bytes", blob.digest));
        }
        let response = self.get("blobs", blob.digest.as_str()).await;
        let response = response.map_err(|error| error.during(format!("failed to fetch blob {}", blob.digest)))?;
        let mut left = blob.size;
        Ok(response.bytes_stream().boxed().map(move |chunk| {
            let chunk = chunk.map_err(|error| io::Error::other(request_error(error)))?;
            left = left
                .checked_sub(chunk.len() as u64)
                .ok_or_else(|| io::Error::other("the blob is larger than its manifest declares"))?;
            Ok(chunk)
        }))
    }
}
