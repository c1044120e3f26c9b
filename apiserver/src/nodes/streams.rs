//! `pods/exec`, `pods/attach` and `pods/portforward`.
//!
//! kubectl's two WebSocket protocols end here and continue as SPDY, because kubelets and runtimes may not serve them. A command
//! over SPDY ends here too, so that its client is told if it is cut short. All other protocols are negotiated by the kubelet and
//! relayed unchanged.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use fairlead_api::status::{Reason, Status};
use fairlead_streams::command::{self, Options};
use fairlead_streams::port_forward::{self, Tunnel};
use fairlead_streams::{Io, upgrade};
use fairlead_typed::core_v1::Pod;
use futures::FutureExt as _;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use tokio_util::sync::CancellationToken;

use super::dial::{self, Target};
use super::{Nodes, container, proxy, rejection};
use crate::endpoints::parameters::Parameters;
use crate::filters::permit::{self, Permit, Upgrade};

/// How long a stopping apiserver waits for a command's client to read why it has ended.
const FAREWELL_WITHIN: Duration = Duration::from_secs(2);
pub(super) const STOPPING: &str = "the apiserver is stopping";

/// What becomes of the client's connection.
enum Relay {
    Unchanged,
    Command(command::Server),
    Tunnel(Tunnel),
}

fn options(parameters: &Parameters) -> Options {
    let is_set = |name| parameters.truth(name) == Some(true);
    Options { stdin: is_set("stdin"), stdout: is_set("stdout"), stderr: is_set("stderr"), tty: is_set("tty") }
}

/// The kubelet's path and query.
fn location(verb: &str, pod: &Pod, parameters: &Parameters) -> (String, String) {
    let pod_path = format!("{}/{}", pod.namespace(), pod.name());
    if verb == "portforward" {
        let ports: Vec<_> = parameters.texts("ports").map(|ports| ("port", ports.to_owned())).collect();
        return (format!("/portForward/{pod_path}"), dial::query(&ports));
    }
    let Options { stdin, stdout, stderr, tty } = options(parameters);
    let flags = [("input", stdin), ("output", stdout), ("error", stderr), ("tty", tty)];
    let mut pairs: Vec<_> =
        flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (name, "1".to_owned())).collect();
    if verb == "exec" {
        pairs.extend(parameters.texts("command").map(|word| ("command", word.to_owned())));
    }
    (format!("/{verb}/{pod_path}/{}", container(pod, parameters)), dial::query(&pairs))
}

/// Chooses the relay, and the headers for the kubelet.
fn negotiate(verb: &str, parameters: &Parameters, headers: &HeaderMap) -> Result<(Relay, HeaderMap), Status> {
    if upgrade::requested(headers).is_none() {
        return Err(Status::bad_request("Upgrade request required"));
    }
    if verb == "portforward" {
        if let Some(tunnel) = Tunnel::accept(headers) {
            return Ok((Relay::Tunnel(tunnel), port_forward::request_headers()));
        }
    } else if command::needs_translation(headers) {
        let server = command::Server::accept(headers, options(parameters));
        let server = server.map_err(|rejection| Status::bad_request(rejection.message))?;
        return Ok((Relay::Command(server), command::request_headers()));
    }
    Ok((Relay::Unchanged, proxy::forwarded_headers(headers)))
}

/// Ends the command with an error when its right ends or the apiserver stops.
pub(super) async fn relay_command(
    server: command::Server,
    client: Box<dyn Io>,
    kubelet: Box<dyn Io>,
    permit: Permit,
    closing: CancellationToken,
) {
    let run = move |streams| async move {
        let outcome = closing.run_until_cancelled(permit.run(command::run(kubelet, streams))).await;
        outcome.ok_or(STOPPING)?.ok_or(permit::ENDED)?
    };
    server.serve(client, None, run).await;
}

pub(super) async fn serve(
    nodes: &Nodes,
    verb: &str,
    pod: &Pod,
    parameters: &Parameters,
    mut request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (relay, headers) = negotiate(verb, parameters, request.headers())?;
    let target = Target::kubelet(nodes.kubelet_of(pod).await?);
    let (path, query) = location(verb, pod, parameters);
    let mut outgoing = dial::request(&path, &query)?;
    *outgoing.method_mut() = if matches!(relay, Relay::Unchanged) { request.method().clone() } else { Method::POST };
    *outgoing.headers_mut() = headers;
    let response = nodes.dialer.send(&target, outgoing).await;
    let mut response = response.map_err(|error| Status::unknown(format!("error dialing backend: {error}")))?;
    let mut client = Upgrade::take(&mut request);
    match (relay, response.status()) {
        (Relay::Command(server), StatusCode::SWITCHING_PROTOCOLS) => {
            let switching = server.response();
            // It ends only the command, so that the client still gets the reason.
            let permit = std::mem::take(&mut client.permit);
            let closing = nodes.closing.clone();
            nodes.tunnel(FAREWELL_WITHIN, client, hyper::upgrade::on(&mut response), |client, kubelet| {
                relay_command(server, client, kubelet, permit, closing).boxed()
            });
            Ok(switching)
        }
        (Relay::Tunnel(tunnel), StatusCode::SWITCHING_PROTOCOLS) => {
            let switching = tunnel.response();
            nodes.tunnel(Duration::ZERO, client, hyper::upgrade::on(&mut response), |client, kubelet| {
                tunnel.serve(client, kubelet).boxed()
            });
            Ok(switching)
        }
        // kubectl shows the body of a failed WebSocket handshake only if it is a Status.
        (_, code @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)) => {
            let reason = if code == StatusCode::FORBIDDEN { Reason::Forbidden } else { Reason::Unauthorized };
            let text = to_bytes(response.into_body(), rejection::BODY_BYTES_MAX).await.unwrap_or_default();
            Err(Status::failure(reason, String::from_utf8_lossy(&text).into_owned(), None))
        }
        _ => proxy::finish_upgrade(nodes, client, response),
    }
}
