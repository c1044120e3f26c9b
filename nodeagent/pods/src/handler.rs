//! The network requests of probes and hooks: HTTP, HTTPS, TCP and gRPC, from the agent's own network namespace.

use fairlead_errors::chain;
use fairlead_http::{Body, Stream, client, tls};
use fairlead_proto::health::health_check_response::ServingStatus;
use fairlead_proto::health::{HealthCheckRequest, health_client::HealthClient};
use fairlead_typed::IntOrString;
use fairlead_typed::core_v1::{Container, GRPCAction, HTTPGetAction, TCPSocketAction};
use futures::StreamExt as _;
use http::header::{ACCEPT, CONNECTION, CONTENT_LENGTH, HOST, LOCATION, TRANSFER_ENCODING, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

pub(crate) const PROBE_AGENT: &str = "kube-probe/1.36";
pub(crate) const HOOK_AGENT: &str = "kube-lifecycle/1.36";
const REDIRECTS_MAX: usize = 10;
const HEADERS_MAX: usize = 1000;
/// How much of a body a probe waits for.
const BODY_MAX: usize = 10 << 10;

/// `host:port`. The host is the pod unless the action names another.
fn authority(container: &Container, host: &str, pod_ip: &str, port: Option<IntOrString>) -> Result<String, String> {
    let number = match port {
        Some(IntOrString::Int(number)) => number,
        Some(IntOrString::String(name)) => {
            let named = container.ports().iter().find(|port| port.name() == name).map(|port| port.container_port());
            named.or(name.parse().ok()).ok_or_else(|| format!("port {name:?} not found"))?
        }
        None => 0,
    };
    match if host.is_empty() { pod_ip } else { host } {
        _ if !(1..=65535).contains(&number) => Err(format!("invalid port number: {number}")),
        "" => Err("the pod has no IP address".into()),
        host if host.contains(['/', '@', '?', '#']) => Err(format!("invalid host {host:?}")),
        host if host.contains(':') => Ok(format!("[{host}]:{number}")),
        host => Ok(format!("{host}:{number}")),
    }
}

async fn connect(authority: &str) -> Result<TcpStream, String> {
    TcpStream::connect(authority).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::ConnectionRefused => format!("dial tcp {authority}: connect: connection refused"),
        _ => format!("dial tcp {authority}: {error}"),
    })
}

pub(crate) async fn tcp(action: &TCPSocketAction, container: &Container, pod_ip: &str) -> Result<(), String> {
    connect(&authority(container, action.host(), pod_ip, action.port())?).await.map(drop)
}

pub(crate) async fn grpc(action: &GRPCAction, container: &Container, pod_ip: &str) -> Result<(), String> {
    let authority = authority(container, "", pod_ip, Some(IntOrString::Int(action.port())))?;
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{authority}"));
    let endpoint = endpoint.and_then(|endpoint| endpoint.user_agent(PROBE_AGENT)).map_err(|error| chain(&error))?;
    let channel = fairlead_http::grpc::connect(&endpoint)
        .await
        .map_err(|error| format!("failed to connect service {authority:?}: {}", chain(&error)))?;
    let request = HealthCheckRequest { service: action.service().unwrap_or_default().into() };
    match HealthClient::new(channel).check(request).await.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => Ok(()),
        Ok(status) => Err(format!("service unhealthy (responded with {:?})", status.as_str_name())),
        Err(status) => Err(format!("error: health rpc probe failed: {:?}: {}", status.code(), status.message())),
    }
}

/// Percent-encodes what a request target cannot hold.
fn target(path: &str) -> String {
    let mut target = String::from(if path.starts_with('/') { "" } else { "/" });
    for byte in path.bytes().take_while(|byte| *byte != b'#') {
        if byte.is_ascii_graphic() && !b"\"<>`".contains(&byte) {
            target.push(byte.into());
        } else {
            target.push_str(&format!("%{byte:02X}"));
        }
    }
    target
}

/// A server that hangs or dies after its response's head is not healthy.
async fn read_body(headers: &HeaderMap, body: Body) -> Result<(), String> {
    // Otherwise the body ends with the connection, and many servers close TLS without announcing it.
    let has_length = headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING);
    let (mut chunks, mut count) = (body.into_data_stream(), 0);
    while count < BODY_MAX {
        match chunks.next().await {
            Some(Ok(chunk)) => count += chunk.len(),
            Some(Err(error)) if has_length => return Err(chain(&error)),
            _ => break,
        }
    }
    Ok(())
}

/// As lenient as the kubelet's client.
fn http1_options() -> hyper::client::conn::http1::Builder {
    let mut options = hyper::client::conn::http1::Builder::new();
    options
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .max_headers(HEADERS_MAX);
    options
}

/// The head of the response.
async fn get(uri: &Uri, headers: &HeaderMap, reads_body: bool) -> Result<Response<()>, String> {
    let is_secure = uri.scheme_str() == Some("https");
    let host = uri.host().unwrap_or_default();
    let authority = format!("{host}:{}", uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 }));
    let mut stream: Stream = Box::new(connect(&authority).await?);
    if is_secure {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|error| chain(&error))?;
        (stream, _) = tls::connect(crate::any_server::config()?, name, stream).await.map_err(|error| chain(&error))?;
    }
    let request = Request::get(uri.path_and_query().map_or("/", |target| target.as_str())).body(Body::empty());
    let mut request = request.map_err(|error| chain(&error))?;
    *request.headers_mut() = headers.clone();
    request.headers_mut().entry(HOST).or_insert(HeaderValue::from_str(&authority).map_err(|error| chain(&error))?);
    let handshake = client::http1_with(&http1_options(), stream);
    let (mut sender, connection) = handshake.await.map_err(|error| chain(&error))?;
    let _connection = tokio_util::task::AbortOnDropHandle::new(fairlead_task::spawn(connection));
    let (head, body) = sender.send_request(request).await.map_err(|error| chain(&error))?.into_parts();
    let response = Response::from_parts(head, ());
    if reads_body && redirect(uri, &response).is_none() {
        read_body(response.headers(), Body::new(body)).await?;
    }
    Ok(response)
}

/// Where a response redirects to, unless that is another host.
fn redirect(from: &Uri, response: &Response<()>) -> Option<Uri> {
    let location = response.headers().get(LOCATION).filter(|_| response.status().is_redirection())?.to_str().ok()?;
    let (scheme, authority) = (from.scheme_str()?, from.authority()?);
    let absolute = match location {
        _ if location.starts_with("http://") || location.starts_with("https://") => location.to_owned(),
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ => format!("{scheme}://{authority}{}/{location}", from.path().rsplit_once('/')?.0),
    };
    absolute.parse().ok().filter(|to: &Uri| to.host() == from.host())
}

/// Returns the final status code.
pub(crate) async fn http(
    action: &HTTPGetAction,
    container: &Container,
    pod_ip: &str,
    agent: &'static str,
) -> Result<u16, String> {
    let mut headers = HeaderMap::new();
    for header in action.http_headers() {
        let invalid = || format!("invalid header {:?}", header.name());
        let name = HeaderName::from_bytes(header.name().as_bytes()).map_err(|_| invalid())?;
        headers
            .try_append(name, HeaderValue::from_bytes(header.value().as_bytes()).map_err(|_| invalid())?)
            .map_err(|_| invalid())?;
    }
    for (name, default) in [(USER_AGENT, agent), (ACCEPT, "*/*"), (CONNECTION, "close")] {
        if headers.entry(&name).or_insert(HeaderValue::from_static(default)).is_empty() {
            headers.remove(name);
        }
    }
    let scheme = if action.scheme() == "HTTPS" { "https" } else { "http" };
    let url =
        format!("{scheme}://{}{}", authority(container, action.host(), pod_ip, action.port())?, target(action.path()));
    let fail = |cause: String| format!("Get {url:?}: {cause}");
    let mut uri = url.parse::<Uri>().map_err(|error| fail(error.to_string()))?;
    for _ in 0..REDIRECTS_MAX {
        let response = get(&uri, &headers, agent == PROBE_AGENT).await.map_err(fail)?;
        let Some(next) = redirect(&uri, &response) else { return Ok(response.status().as_u16()) };
        uri = next;
    }
    Err(fail(format!("stopped after {REDIRECTS_MAX} redirects")))
}
