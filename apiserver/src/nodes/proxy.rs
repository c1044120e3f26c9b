//! The `proxy` subresources of pods, services and nodes. The name in the URL is `[scheme:]name[:port]`.

use std::sync::Arc;

use axum::body::Body;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_streams::upgrade;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Endpoints, Node, Pod, Service};
use futures::FutureExt as _;
use http::header::{CONNECTION, HOST, LOCATION, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use rand::seq::SliceRandom as _;

use super::dial::{self, Address, Security, Target};
use super::{Nodes, PODS, escape_path, rewrite};
use crate::call::Call;
use crate::filters::permit::Upgrade;
use crate::request::Info;

const ENDPOINTS: GroupResource = GroupResource::of("", "endpoints");
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Browsers send their token as a WebSocket protocol with this prefix.
const BEARER_PROTOCOL: &str = "base64url.bearer.authorization.k8s.io.";

/// The scheme and the port of `[scheme:]name[:port]`, each empty if absent.
pub(super) fn scheme_and_port(id: &str) -> Option<(&str, &str)> {
    match id.split(':').collect::<Vec<_>>()[..] {
        [_] => Some(("", "")),
        [_, port] => Some(("", port)),
        [scheme @ ("" | "http" | "https"), _, port] => Some((scheme, port)),
        _ => None,
    }
}

async fn target(nodes: &Nodes, info: &Info, object: &Object) -> Result<Target, Status> {
    let invalid =
        || Status::bad_request(format!("invalid {} request {:?}", info.resource.trim_end_matches('s'), info.name));
    let (scheme, port) = scheme_and_port(&info.name).ok_or_else(invalid)?;
    let mut security = if scheme == "https" { Security::Anonymous } else { Security::Plain };
    let number = || port.parse::<u16>().map_err(|_| invalid());
    let address = match info.resource.as_str() {
        "services" => endpoint(nodes, Service::from_ref(object), &info.name, port).await?,
        "nodes" => {
            let kubelet = nodes.dialer.kubelet(Node::from_ref(object))?;
            let port = if port.is_empty() { kubelet.port } else { number()? };
            // Only the kubelet gets to see the apiserver's client certificate.
            if port == kubelet.port {
                security = Security::Kubelet;
            }
            Address { port, ..kubelet }
        }
        _ => {
            let pod = Pod::from_ref(object);
            let declared = pod.spec().containers().iter().find_map(|container| container.ports().first());
            let declared = declared.and_then(|port| u16::try_from(port.container_port()).ok());
            let port =
                if port.is_empty() { declared.unwrap_or(if scheme == "https" { 443 } else { 80 }) } else { number()? };
            Address { host: pod.status().pod_ip().to_owned(), port }
        }
    };
    Ok(Target { address, security, is_proxied: true })
}

/// A random ready endpoint of a service. It must be a pod's address: editing Endpoints must not open a way to any other host.
async fn endpoint(nodes: &Nodes, service: &Service, id: &str, port: &str) -> Result<Address, Status> {
    let (namespace, name) = (service.namespace(), service.name());
    let port_name = match port.parse::<i64>() {
        Err(_) => port,
        Ok(number) => {
            let found = service.spec().ports().iter().find(|each| each.port() == number).map(|each| each.name());
            found.ok_or_else(|| {
                Status::service_unavailable(format!("no service port {number} found for service {name:?}"))
            })?
        }
    };
    let endpoints = nodes.objects.get_live(&ENDPOINTS, namespace, name).await?;
    let endpoints = endpoints.ok_or_else(|| Status::not_found(&ENDPOINTS, name))?;
    let mut candidates = Vec::new();
    for subset in Endpoints::from_ref(&endpoints).subsets().iter() {
        let found = subset.ports().iter().find(|each| each.name() == port_name);
        let Some(port) = found.and_then(|each| u16::try_from(each.port()).ok()) else { continue };
        for address in subset.addresses().iter() {
            if let Some(pod) = address.target_ref().filter(|target| target.kind() == "Pod") {
                candidates.push((pod.name().to_owned(), Address { host: address.ip().to_owned(), port }));
            }
        }
    }
    candidates.shuffle(&mut rand::rng());
    for (pod, address) in candidates {
        let Some(pod) = nodes.objects.get_live(&PODS, namespace, &pod).await? else { continue };
        let status = Pod::from_ref(&pod).status();
        if status.pod_ip() == address.host || status.pod_ips().iter().any(|each| each.ip() == address.host) {
            return Ok(address);
        }
    }
    Err(Status::service_unavailable(format!("no endpoints available for service {id:?}")))
}

fn without(headers: &HeaderMap, is_dropped: impl Fn(&str) -> bool) -> HeaderMap {
    let mut kept = HeaderMap::new();
    for (name, value) in headers.iter().filter(|(name, _)| !is_dropped(name.as_str())) {
        kept.append(name.clone(), value.clone());
    }
    kept
}

/// A request's headers without those of its connection and those that identify the caller.
pub(super) fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let mut forwarded = without(headers, |name| {
        HOP_BY_HOP.contains(&name)
            || matches!(name, "authorization" | "proxy-authorization" | "sec-websocket-protocol")
            || name.starts_with("impersonate-")
            || name.starts_with("x-remote-")
    });
    let protocols = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|value| value.to_str().ok());
    let protocols = protocols.flat_map(|line| line.split(',')).map(str::trim);
    let protocols: Vec<&str> = protocols.filter(|protocol| !protocol.starts_with(BEARER_PROTOCOL)).collect();
    if !protocols.is_empty() {
        set(&mut forwarded, "sec-websocket-protocol", &protocols.join(", "));
    }
    if let Some(protocol) = upgrade::requested(headers) {
        forwarded.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        forwarded.insert(UPGRADE, protocol.clone());
    }
    forwarded
}

fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(HeaderName::from_static(name), value);
    }
}

/// Tells the backend where the request came from.
fn add_origin(headers: &mut HeaderMap, request: &Request<Body>) {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    if let Some(host) = host.or(request.uri().authority().map(|authority| authority.as_str())) {
        set(headers, "x-forwarded-host", host);
    }
    set(headers, "x-forwarded-proto", "https");
    set(headers, "x-forwarded-uri", request.uri().path());
    let peer =
        request.extensions().get::<Arc<Call>>().and_then(|call| call.peer.address.parse::<std::net::SocketAddr>().ok());
    if let Some(peer) = peer {
        let earlier = headers.get("x-forwarded-for").and_then(|value| value.to_str().ok());
        let chain = earlier.map_or_else(|| peer.ip().to_string(), |earlier| format!("{earlier}, {}", peer.ip()));
        set(headers, "x-forwarded-for", &chain);
    }
}

/// Drops the headers of the backend's connection, and its CORS headers: the apiserver sets its own.
fn passed_back(mut response: Response<Body>) -> Response<Body> {
    let headers =
        without(response.headers(), |name| HOP_BY_HOP.contains(&name) || name.starts_with("access-control-allow-"));
    *response.headers_mut() = headers;
    *response.version_mut() = http::Version::HTTP_11;
    response
}

/// Relays bytes if the backend has switched protocols, and else passes its error on.
pub(super) fn finish_upgrade(
    nodes: &Nodes,
    client: Upgrade,
    mut response: Response<Body>,
) -> Result<Response<Body>, Status> {
    match response.status().as_u16() {
        101 => {
            nodes.tunnel(
                std::time::Duration::ZERO,
                client,
                hyper::upgrade::on(&mut response),
                |mut client, mut backend| {
                    async move { drop(tokio::io::copy_bidirectional(&mut client, &mut backend).await) }.boxed()
                },
            );
            Ok(response)
        }
        400.. => Ok(passed_back(response)),
        code => Err(Status::unknown(format!("invalid upgrade response: status code {code}"))),
    }
}

pub(super) async fn serve(
    nodes: &Nodes,
    info: &Info,
    object: &Object,
    mut request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let target = target(nodes, info, object).await?;
    let namespace = if info.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", info.namespace) };
    let prefix = escape_path(&format!("/api/v1{namespace}/{}/{}/proxy", info.resource, info.name));
    let is_upgrade = upgrade::requested(request.headers()).is_some();
    let has_slash = info.path.ends_with('/');
    if info.rest.is_empty() && !has_slash && !is_upgrade && matches!(*request.method(), Method::GET | Method::HEAD) {
        // Relative links on the backend's front page need the slash.
        let mut redirect = Response::new(Body::empty());
        *redirect.status_mut() = StatusCode::MOVED_PERMANENTLY;
        let separator = if info.query.is_empty() { "" } else { "?" };
        set(redirect.headers_mut(), "location", &format!("{prefix}/{separator}{}", info.query));
        return Ok(redirect);
    }

    let slash = if has_slash && !info.rest.is_empty() { "/" } else { "" };
    let mut outgoing = dial::request(&format!("/{}{slash}", info.rest), &info.query)?;
    *outgoing.method_mut() = request.method().clone();
    *outgoing.headers_mut() = forwarded_headers(request.headers());
    add_origin(outgoing.headers_mut(), &request);
    let (client, is_head) = (Upgrade::take(&mut request), request.method() == Method::HEAD);
    *outgoing.body_mut() = request.into_body();
    let response = nodes.dialer.send(&target, outgoing).await.map_err(|error| match error {
        dial::Error::NotAllowed => Status::bad_request(error.to_string()),
        dial::Error::Io(error) => Status::service_unavailable(format!("error trying to reach service: {error}")),
    })?;
    if is_upgrade || response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return finish_upgrade(nodes, client, response);
    }
    let mut response = passed_back(response);
    let backend = target.address.to_string();
    let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
    if let Some(location) = location.and_then(|location| rewrite::url(location, &backend, &prefix)) {
        set(response.headers_mut(), "location", &location);
    }
    Ok(if is_head { response } else { rewrite::page(response, &backend, &prefix).await })
}
