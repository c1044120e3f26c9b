//! HTTP for `object_store`, with TLS from `fairlead-tls`.
//!
//! It limits how long a transfer stands still, not how long it takes. An error response becomes a [`Failure`] here,
//! before `object_store` can log it. Redirects are not followed, since they would pass on the session token.

use std::convert::Infallible;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_tls::client::{Trust, client_config};
use futures::stream;
use http::header::{CONTENT_LENGTH, HeaderValue, IF_NONE_MATCH};
use http::{Method, StatusCode, Uri};
use http_body_util::{BodyExt, StreamBody};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Body, Client, NoProxy, Proxy};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::failure::{LookupFailed, element};
use super::{Failure, Settings};

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Amazon closes a connection that has been idle for about 20 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// An upload makes progress each time the connection takes this much.
const CHUNK_BYTES: usize = 8 << 10;
/// Of an error response, or a page of a listing.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// Finds a host as members find each other.
struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        // reqwest replaces port 0 by the URL's.
        let found = fairlead_http::resolve::lookup(name.as_str(), 0);
        Box::pin(async move { Ok(Box::new(found.await.map_err(LookupFailed)?.into_iter()) as Addrs) })
    }
}

#[derive(Clone)]
pub(super) struct Transport {
    client: Client,
    /// For the link-local services that hand out a role's credentials, and for `proxy_excludes`.
    without_proxy: Client,
    proxy_excludes: Arc<str>,
    stall_max: Duration,
    /// Whether the user has chosen the limit.
    is_stall_max_set: bool,
    /// Whether each POST is sent with `If-None-Match: *`.
    keeps_existing: bool,
}

impl Transport {
    pub(super) fn new(settings: &Settings) -> Result<Transport, String> {
        let tls = client_config(trust(settings)?, None, &[b"http/1.1"])
            .map_err(|_| "no CA certificate is usable: install the system's, or set AWS_CA_BUNDLE")?;
        let connect_timeout = settings.duration("AWS_CONNECT_TIMEOUT", CONNECT_TIMEOUT_DEFAULT)?;
        let stall_max = settings.stall_max()?;
        let builder = || {
            Client::builder()
                .tls_backend_preconfigured(tls.clone())
                .dns_resolver(Arc::new(Resolver))
                .user_agent("fairlead")
                .redirect(reqwest::redirect::Policy::none())
                .connect_timeout(connect_timeout)
                .tcp_user_timeout(None)
                .pool_idle_timeout(IDLE_TIMEOUT)
        };
        let mut client = builder();
        if let Some(url) = settings.get("AWS_PROXY_URL") {
            let proxy = Proxy::all(url).map_err(|_| "AWS_PROXY_URL is not a URL")?;
            client = client.proxy(proxy.no_proxy(settings.get("AWS_PROXY_EXCLUDES").and_then(NoProxy::from_string)));
        }
        let failed = |error: reqwest::Error| format!("cannot set up HTTP: {}", error.without_url());
        let without_proxy = builder().no_proxy().build().map_err(failed)?;
        Ok(Transport {
            client: client.build().map_err(failed)?,
            without_proxy,
            proxy_excludes: settings.proxy_excludes.as_str().into(),
            stall_max,
            is_stall_max_set: settings.sets_stall_max(),
            keeps_existing: false,
        })
    }

    /// A copy that shares the connections.
    pub(super) fn with_stall_limit(&self, limit: Duration) -> Transport {
        Transport { stall_max: if self.is_stall_max_set { limit.min(self.stall_max) } else { limit }, ..self.clone() }
    }

    /// A copy for the completion of a multipart upload that must not replace an object. `object_store` has no call for that.
    pub(super) fn keeping_existing(&self) -> Transport {
        Transport { keeps_existing: true, ..self.clone() }
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().and_then(|authority| authority.as_str().rsplit('@').next());
        let host = authority.unwrap_or_default().to_owned();
        let is_local = host.starts_with("169.254.") || host.starts_with("[fd00:ec2:");
        let is_direct = is_local || is_excluded(&self.proxy_excludes, &head.uri);
        let client = if is_direct { &self.without_proxy } else { &self.client };
        let progress = Arc::new(Notify::new());
        if self.keeps_existing && head.method == Method::POST {
            head.headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        let mut request = client.request(head.method.clone(), head.uri.to_string());
        if matches!(head.method, Method::PUT | Method::POST) {
            let bytes = body.collect().await?.to_bytes();
            head.headers.insert(CONTENT_LENGTH, bytes.len().into());
            request = request.body(in_chunks(bytes, progress.clone()));
        }
        let mut sending = pin!(request.headers(head.headers).send());
        let response = loop {
            tokio::select! {
                biased;
                response = &mut sending => break response.map_err(|error| Failure::of_connection(&host, error))?,
                () = progress.notified() => {}
                () = sleep(self.stall_max) => return Err(Failure::stalled(self.stall_max).into()),
            }
        };
        Ok(http::Response::from(response).map(|body| limit_stalls(body, host, self.stall_max)))
    }
}

/// Matches entries with a port, which reqwest does not, and `*`, which may come from elsewhere than the environment.
fn is_excluded(entries: &str, uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let covers = |name: &str| host == name || host.ends_with(&format!(".{name}"));
    let matches =
        |entry: &str| entry.strip_suffix(&format!(":{port}")).is_some_and(|it| covers(it.trim_start_matches('.')));
    entries.to_ascii_lowercase().split(',').map(str::trim).any(|entry| entry == "*" || matches(entry))
}

fn trust(settings: &Settings) -> Result<Trust<'static>, String> {
    let mut certificates = Vec::new();
    if let Some(path) = settings.get("AWS_CA_BUNDLE") {
        let pem = std::fs::read(path).map_err(|error| format!("cannot read the file in AWS_CA_BUNDLE: {error}"))?;
        certificates = fairlead_tls::pem::certificates(&pem);
        if certificates.is_empty() {
            return Err("the file in AWS_CA_BUNDLE has no PEM certificate".into());
        }
    }
    // Such a machine needs no CA certificates.
    let never_uses_tls = settings.endpoint()?.is_some_and(|url| url.scheme() == "http")
        && settings.get("AWS_ACCESS_KEY_ID").is_some()
        && !has_proxy(settings);
    if settings.flag("AWS_ALLOW_INVALID_CERTIFICATES")? || never_uses_tls {
        return Ok(Trust::Everybody);
    }
    if certificates.is_empty() && !settings.flag("AWS_DISABLE_SYSTEM_CERTIFICATES")? {
        certificates = rustls_native_certs::load_native_certs().certs;
    }
    let proxy = settings.get("AWS_PROXY_CA_CERTIFICATE").unwrap_or_default();
    certificates.extend(fairlead_tls::pem::certificates(proxy.as_bytes()));
    Ok(Trust::Certificates(certificates))
}

fn has_proxy(settings: &Settings) -> bool {
    settings.get("AWS_PROXY_URL").is_some()
        || ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"].iter().any(|name| std::env::var_os(name).is_some())
}

fn in_chunks(mut bytes: Bytes, progress: Arc<Notify>) -> Body {
    Body::wrap_stream(stream::iter(std::iter::from_fn(move || {
        progress.notify_one();
        (!bytes.is_empty()).then(|| Ok::<_, Infallible>(bytes.split_to(CHUNK_BYTES.min(bytes.len()))))
    })))
}

fn limit_stalls(body: Body, host: String, limit: Duration) -> HttpResponseBody {
    HttpResponseBody::new(StreamBody::new(stream::try_unfold((body, host), move |(mut body, host)| async move {
        let frame = timeout(limit, body.frame()).await.map_err(|_| Failure::stalled(limit))?;
        let frame = frame.transpose().map_err(|error| Failure::of_connection(&host, error))?;
        Ok::<_, HttpError>(frame.map(|frame| (frame, (body, host))))
    })))
}

async fn read_document(mut body: HttpResponseBody) -> Result<String, HttpError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(Failure::not_s3().into());
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// `object_store` takes any web page for an empty listing. It also rejects a whole page if another program has written
/// `directory//name`; with one slash, that entry is the directory itself, which the caller leaves out.
///
/// It ignores `IsTruncated` too, and would take a cut listing for a whole one.
fn checked_listing(page: &str, needs_all: bool) -> Result<String, Failure> {
    if !page.contains("<ListBucket") && !page.contains("<ListObjects") {
        return Err(Failure::not_s3());
    }
    let is_truncated = element(page, "IsTruncated").is_some_and(|it| it.eq_ignore_ascii_case("true") || it == "1");
    if needs_all && is_truncated && element(page, "NextContinuationToken").is_none_or(str::is_empty) {
        return Err(Failure::cut_listing());
    }
    Ok(page.replace("//</Prefix>", "/</Prefix>"))
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has = |pair| request.uri().query().is_some_and(|query| query.split('&').any(|it| it == pair));
        let (is_listing, needs_all) = (has("list-type=2"), !has("max-keys=1"));
        let is_metadata_token = request.uri().path() == "/latest/api/token";
        let (head, body) = self.send(request).await?.into_parts();
        let body = match head.status {
            status if status.is_success() && is_listing => {
                checked_listing(&read_document(body).await?, needs_all)?.into()
            }
            status if status.is_success() => body,
            // AWS_IMDSV1_FALLBACK acts on this status.
            StatusCode::FORBIDDEN if is_metadata_token => String::from("<Code>AccessDenied</Code>").into(),
            status => {
                let region = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
                return Err(Failure::of_response(status, region, &read_document(body).await?).into());
            }
        };
        Ok(HttpResponse::from_parts(head, body))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// A client would show its proxy's URL.
impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};

    use super::*;
    use crate::mock_test::{listen, ok};

    /// The body is larger than a part, so that the sockets' buffers hold little of it.
    #[test]
    fn an_upload_may_take_longer_than_the_timeout() {
        const STEPS: usize = 32;
        let url = listen(move |mut stream| {
            for _ in 0..STEPS {
                std::thread::sleep(Duration::from_millis(100));
                stream.read_exact(&mut vec![0; 2 << 20]).unwrap();
            }
            stream.write_all(&ok("")).unwrap();
            let _ = io::copy(&mut stream, &mut io::sink());
        });
        let variables = [("AWS_TIMEOUT", "3s"), ("AWS_ALLOW_INVALID_CERTIFICATES", "true"), ("NO_PROXY", "*")];
        let settings = Settings::new(variables.map(|(name, value)| (name.into(), value.into())).into());
        let request = http::Request::put(url).body(vec![0; STEPS * (2 << 20)].into()).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Transport::new(&settings).unwrap().call(request)).unwrap();
    }
}
