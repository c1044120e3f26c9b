//! Authorizes a request and dispatches it by its path.

use std::sync::Arc;

use fairlead_api::body::{self, Form};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use rustls::pki_types::CertificateDer;

use crate::response::{Failure, JSON, Query, Response, TEXT, whole};
use crate::streaming::{self, Sessions};
use crate::{Host, Shared, logs, stats};

const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const ROOTS: [&str; 12] = [
    "attach",
    "configz",
    "containerLogs",
    "exec",
    "healthz",
    "logShipping",
    "metrics",
    "network",
    "pods",
    "portForward",
    "retainedLogs",
    "stats",
];

pub(crate) async fn handle(
    shared: &Arc<Shared>,
    certificates: &[CertificateDer<'static>],
    request: Request<Incoming>,
    sessions: &Sessions,
) -> Response {
    let path = request.uri().path().trim_matches('/').to_owned();
    let segments: Vec<&str> = path.split('/').collect();
    // Authorization and dispatch use the same segments, so no spelling of a path can pass as another.
    let root = ROOTS.into_iter().find(|root| *root == segments[0]);
    let handled = async {
        let trust = shared.tls.current(&shared.settings);
        let user = shared.auth.authenticate(trust.roots.as_ref(), certificates, request.headers()).await?;
        shared.auth.authorize(&user, &shared.host.node_name(), request.method(), segments[0]).await?;
        shared.requests.count(root.unwrap_or("other"));
        dispatch(shared, &segments, request, sessions).await
    };
    handled.await.unwrap_or_else(Failure::into_response)
}

async fn dispatch(
    shared: &Arc<Shared>,
    segments: &[&str],
    request: Request<Incoming>,
    sessions: &Sessions,
) -> Result<Response, Failure> {
    let (host, query) = (&*shared.host, Query::of(request.uri()));
    let is_streaming = matches!(segments[0], "exec" | "attach" | "portForward");
    if !shared.settings.debugging_handlers
        && (is_streaming || matches!(segments[0], "containerLogs" | "retainedLogs" | "configz"))
    {
        return Err(Failure(StatusCode::METHOD_NOT_ALLOWED, "Debug endpoints are disabled.\n".to_owned()));
    }
    if !(matches!(*request.method(), Method::GET | Method::HEAD) || is_streaming && request.method() == Method::POST) {
        return Err(Failure(StatusCode::METHOD_NOT_ALLOWED, "405: Method Not Allowed".to_owned()));
    }
    match *segments {
        ["healthz"] | ["healthz", "syncloop"] => health(host, query.first("verbose").is_some()),
        ["healthz", "ping"] => Ok(whole(TEXT, "ok")),
        ["pods"] => pods(host),
        ["configz"] => Ok(whole(JSON, serde_json::json!({"kubeletconfig": host.configz()}).to_string())),
        ["network"] => {
            let status =
                host.network().await.ok_or_else(|| Failure::not_found("the node agent runs without --network\n"))?;
            Ok(whole(
                JSON,
                serde_json::json!({"apiVersion": "fairlead.io/v1", "kind": "NodeNetwork", "status": status})
                    .to_string(),
            ))
        }
        ["metrics"] => Ok(whole(PROMETHEUS, stats::agent_metrics(shared))),
        ["metrics", "resource"] => Ok(whole(PROMETHEUS, stats::resource_metrics(host).await)),
        ["metrics", "cadvisor"] => Ok(whole(PROMETHEUS, host.cadvisor_metrics().await.map_err(Failure::internal)?)),
        ["metrics", "probes"] => Ok(whole(PROMETHEUS, host.probe_metrics())),
        ["metrics", "slis"] => Ok(whole(PROMETHEUS, stats::health_metrics(host))),
        ["stats", "summary"] => {
            Ok(whole(JSON, stats::summary(shared, query.is_set("only_cpu_and_memory")).await?.to_string()))
        }
        ["containerLogs", namespace, pod, container] => logs::serve(host, namespace, pod, container, &query).await,
        ["retainedLogs", namespace, pod] => {
            logs::retained(host, namespace, pod, request.uri().query().unwrap_or_default())
        }
        ["logShipping"] => Ok(whole(JSON, host.log_shipping().ok_or_else(logs::not_retained)?)),
        [verb @ ("exec" | "attach"), namespace, pod, container] => {
            let pod = streaming::pod(host, namespace, pod, None)?;
            streaming::command(shared, verb == "exec", &pod, container, request, sessions).await
        }
        [verb @ ("exec" | "attach"), namespace, pod, uid, container] => {
            let pod = streaming::pod(host, namespace, pod, Some(uid))?;
            streaming::command(shared, verb == "exec", &pod, container, request, sessions).await
        }
        ["portForward", namespace, pod] | ["portForward", namespace, pod, _] => {
            let pod = streaming::pod(host, namespace, pod, segments.get(3).copied())?;
            streaming::forward_ports(shared, &pod, request, sessions).await
        }
        _ => Err(Failure::not_found("404 page not found\n")),
    }
}

fn health(host: &dyn Host, is_verbose: bool) -> Result<Response, Failure> {
    match host.health() {
        Ok(()) if is_verbose => Ok(whole(TEXT, "[+]ping ok\n[+]syncloop ok\nhealthz check passed\n")),
        Ok(()) => Ok(whole(TEXT, "ok")),
        Err(reason) => {
            Err(Failure::internal(format!("[+]ping ok\n[-]syncloop failed: {reason}\nhealthz check failed\n")))
        }
    }
}

fn pods(host: &dyn Host) -> Result<Response, Failure> {
    let items: Option<Vec<_>> = host.pods().iter().map(|pod| body::encode(pod, Form::Json)).collect();
    let items = items.ok_or_else(|| Failure::internal("cannot encode a pod"))?.join(&b',');
    Ok(whole(JSON, [&br#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":["#[..], &items, b"]}\n"].concat()))
}
