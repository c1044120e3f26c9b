//! The HTTP client of one destination, with its credentials. It follows no redirect.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_api::status::Reason;
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_tls::client::{Identity, Trust, client_config};
use fairlead_typed::core_v1::Secret;
use reqwest::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Method, StatusCode};

use super::service::ServiceWatch;
use crate::destination::{Compression, SECRET_NAMESPACE, Spec};
use crate::report::brief;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// More than the minute for which a search server waits for a shard.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
const RESPONSE_BYTES_MAX: usize = 8 << 20;
const SECRET_KEYS: [&str; 7] = ["username", "password", "token", "apiKey", "ca.crt", "tls.crt", "tls.key"];

/// What a connection needs from the cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) secret: BTreeMap<String, Vec<u8>>,
    /// The machine's resolver does not know Services.
    pub(super) cluster_ip: Option<IpAddr>,
}

/// The known keys of the Secret; none if `name` is empty.
pub(super) async fn read_secret(client: &Client, name: &str) -> Result<BTreeMap<String, Vec<u8>>, String> {
    if name.is_empty() {
        return Ok(BTreeMap::new());
    }
    let secret = Api::<Secret>::new(client).within(SECRET_NAMESPACE).get(name).await;
    let secret = secret.map_err(|error| match error.reason() {
        // The Role that allows it can be created only once the namespace exists.
        Some(Reason::Forbidden) => {
            format!("no access yet to the Secret {name}; check that it is in the namespace {SECRET_NAMESPACE}")
        }
        _ => format!("cannot read the Secret {SECRET_NAMESPACE}/{name}: {}", chain(&error)),
    })?;
    let secret = secret.ok_or_else(|| format!("the Secret {SECRET_NAMESPACE}/{name} does not exist"))?;
    let known = secret.data().iter().filter(|(key, _)| SECRET_KEYS.contains(key));
    let known: BTreeMap<_, _> = known.map(|(key, value)| (key.to_owned(), value)).collect();
    if known.is_empty() {
        return Err(format!("the Secret {SECRET_NAMESPACE}/{name} has none of the keys {}", SECRET_KEYS.join(", ")));
    }
    Ok(known)
}

impl Access {
    fn headers(&self, spec: &Spec) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &spec.headers {
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let (name, value) = parsed.ok_or_else(|| format!("the header {name:?} is invalid"))?;
            headers.insert(name, value);
        }
        // A value from a file usually ends with a line feed.
        let text = |key: &str| {
            self.secret.get(key).map(|value| String::from_utf8_lossy(value).trim_end_matches(['\r', '\n']).to_owned())
        };
        let credentials = match (text("username"), text("password"), text("token"), text("apiKey")) {
            (None, None, None, None) => return Ok(headers),
            (Some(user), Some(password), None, None) => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            (None, None, Some(token), None) => format!("Bearer {token}"),
            (None, None, None, Some(key)) => format!("ApiKey {key}"),
            _ => return Err("the Secret must have either username and password, or token, or apiKey".to_owned()),
        };
        let mut value = HeaderValue::from_bytes(credentials.as_bytes())
            .map_err(|_| "the Secret's credentials have control characters")?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
        Ok(headers)
    }
}

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<Duration>,
    pub(super) body: Vec<u8>,
}

impl Response {
    pub(super) fn summary(&self) -> String {
        brief(&format!("{}: {}", self.status, String::from_utf8_lossy(&self.body)))
    }
}

pub(super) struct Connection {
    pub(super) access: Access,
    http: reqwest::Client,
    base: String,
    compression: Compression,
    service: Option<Arc<ServiceWatch>>,
}

impl Connection {
    /// It blocks while it reads the machine's CAs.
    pub(super) fn new(spec: &Spec, access: Access, service: Option<Arc<ServiceWatch>>) -> Result<Connection, String> {
        let url = spec.base_url()?;
        let trust = match access.secret.get("ca.crt") {
            _ if spec.is_insecure || url.scheme() == "http" => Trust::Everybody,
            Some(pem) => Trust::Authorities(pem),
            None => Trust::Certificates(rustls_native_certs::load_native_certs().certs),
        };
        let identity = match (access.secret.get("tls.crt").cloned(), access.secret.get("tls.key").cloned()) {
            (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
            (None, None) => None,
            _ => return Err("the Secret must have both tls.crt and tls.key, or neither".to_owned()),
        };
        let tls = client_config(trust, identity.as_ref(), &[b"http/1.1"])
            .map_err(|error| format!("cannot set up TLS: {}", chain(&error)))?;
        let mut builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent("fairlead")
            .default_headers(access.headers(spec)?)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT);
        if let Some(address) = access.cluster_ip {
            builder = builder.no_proxy().resolve(url.host_str().unwrap_or_default(), (address, 0).into());
        }
        // Other shippers take the endpoint's whole URL.
        let endpoint = if spec.protocol.is_bulk() { "/_bulk" } else { super::push::path(spec.protocol) };
        let base = url.as_str().trim_end_matches('/').trim_end_matches(endpoint).to_owned();
        Ok(Connection {
            access,
            http: builder.build().map_err(|error| chain(&error))?,
            base,
            compression: spec.compression,
            service,
        })
    }

    /// The body of a POST has the destination's compression.
    pub(super) async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Response, String> {
        if let Some(service) = &self.service
            && Some(service.address()?) != self.access.cluster_ip
        {
            return Err("the Service's cluster IP has changed".to_owned());
        }
        let failed = |error: reqwest::Error| brief(&format!("{}: {}", self.base, chain(&error.without_url())));
        let media_type = if path == super::bulk::PATH { "application/x-ndjson" } else { "application/json" };
        let mut request =
            self.http.request(method.clone(), format!("{}{path}", self.base)).header(CONTENT_TYPE, media_type);
        if method == Method::POST && self.compression == Compression::Gzip {
            request = request.header(CONTENT_ENCODING, "gzip");
        }
        let (mut response, mut body) = (request.body(body).send().await.map_err(failed)?, Vec::new());
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(chunk) = response.chunk().await.map_err(failed)?
        {
            body.extend_from_slice(&chunk);
        }
        let seconds = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(Response { status: response.status(), retry_after: seconds.map(Duration::from_secs), body })
    }
}
