//! Connections into pods, nodes and services: `log`, `exec`, `attach`, `portforward`, `proxy`.
//!
//! Here is decided whether there is anything to connect to; the connection itself is a [`Connect`]'s.
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/strategy.go` (`LogLocation`, `streamLocation`, `ResourceLocation`).

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::object::{Object, Value};
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use http::{Request, Response, StatusCode};

use super::super::Ask;
use super::connection;
use crate::filters::permit;
use crate::request::Info;
use crate::storage::At;

/// Leads requests on to kubelets, pods and services.
#[async_trait]
pub trait Connect: fmt::Debug + Send + Sync {
    /// Answers a request to a subresource of `object`, whose host is known. The request is as it came.
    ///
    /// # Errors
    /// The status that the client gets.
    async fn connect(&self, info: &Info, object: &Object, request: Request<Body>) -> Result<Response<Body>, Status>;
}

pub(in crate::endpoints) async fn connect(
    ask: &Ask,
    definition: &Definition,
    body: Body,
) -> Result<Response<Body>, Status> {
    may_connect(ask).await?;
    let uri = connection::reviewed(ask, definition).await?;
    let store = ask.store(&definition.resource)?;
    let mut place = ask.place(&definition.resource.kind);
    if ask.info.subresource == "proxy" {
        // `[scheme:]name[:port]`.
        let parts: Vec<&str> = ask.info.name.split(':').collect();
        let name = if let [_, name, _] = parts.as_slice() { name } else { parts[0] };
        place.name = name.to_owned();
    }
    let object = store.decoded(&store.get(&place, At::MostRecent).await?)?;
    if definition.resource.name == "pods"
        && let Some(answer) = without_host(ask, &object)?
    {
        return Ok(answer);
    }
    let Some(connect) = &ask.api.connect else {
        return Err(Status::service_unavailable("connections to kubelets are not configured"));
    };
    let mut request = Request::new(body);
    (*request.method_mut(), *request.uri_mut()) = (ask.method.clone(), uri);
    *request.headers_mut() = ask.headers.clone();
    request.extensions_mut().insert(Arc::clone(&ask.call));
    if let Some(upgrade) = ask.upgrade.clone() {
        request.extensions_mut().insert(upgrade);
        request.extensions_mut().insert(ask.permit.clone());
    }
    connect.connect(&ask.info, &object, request).await
}

async fn may_connect(ask: &Ask) -> Result<(), Status> {
    let asked = permit::entering(&ask.info.attributes(Arc::clone(&ask.user)));
    let Some((authorizer, asked)) = ask.api.gate.authorizer.as_ref().zip(asked) else { return Ok(()) };
    authorizer.authorize(&asked).await.or_refusal_of(&asked)
}

fn containers(pod: &Object) -> Vec<&str> {
    let of = |field: &str| pod.fields.get("spec").and_then(|spec| spec.at(&[field])?.as_list()).unwrap_or_default();
    let all = ["containers", "initContainers", "ephemeralContainers"].into_iter().flat_map(of);
    all.filter_map(|container| container.at(&["name"])?.as_str()).collect()
}

/// The container that is meant: the one that is named, or the only one.
///
/// # Errors
/// In upstream's words.
fn check_container(pod: &Object, asked: &str) -> Result<(), Status> {
    let (all, name) = (containers(pod), pod.name());
    let count = pod.fields.get("spec").and_then(|spec| spec.at(&["containers"])?.as_list()).map_or(0, <[Value]>::len);
    match (asked, count) {
        ("", 1) => Ok(()),
        ("", 0) => Err(Status::bad_request(format!("a container name must be specified for pod {name}"))),
        ("", _) => {
            let names = all.join(" ");
            Err(Status::bad_request(format!(
                "a container name must be specified for pod {name}, choose one of: [{names}]"
            )))
        }
        (asked, _) if !all.contains(&asked) => {
            Err(Status::bad_request(format!("container {asked} is not valid for pod {name}")))
        }
        _ => Ok(()),
    }
}

/// The answer if a pod is nowhere yet; `None` if it is somewhere.
fn without_host(ask: &Ask, pod: &Object) -> Result<Option<Response<Body>>, Status> {
    let text = |path: [&str; 2]| pod.fields.get(path[0]).and_then(|value| value.at(&path[1..])?.as_str());
    let part = ask.info.subresource.as_str();
    if part == "proxy" {
        return match text(["status", "podIP"]).unwrap_or_default() {
            "" => Err(Status::bad_request("address not allowed")),
            _ => Ok(None),
        };
    }
    if part != "portforward" {
        check_container(pod, ask.parameters.text("container").unwrap_or_default())?;
    }
    if !text(["spec", "nodeName"]).unwrap_or_default().is_empty() {
        return Ok(None);
    }
    if part != "log" {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", pod.name())));
    }
    let mut nothing = Response::new(Body::empty());
    *nothing.status_mut() = StatusCode::NO_CONTENT;
    Ok(Some(nothing))
}
