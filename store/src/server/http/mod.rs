//! The pages: health, readiness, version and metrics, over plain HTTP; on client listeners also the JSON gateway and `/debug`.
//!
//! Source: etcd `server/etcdserver/api/etcdhttp`.

mod archive;
pub(crate) mod client;
mod cors;
#[cfg(feature = "failpoints")]
pub mod failpoints;
mod health;
mod links;
mod metrics;
mod peer;
mod position;
mod pprof;
mod probe;
mod traces;
mod vars;
mod version;

use axum::Router;
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use http::{HeaderMap, Method, StatusCode, header};

pub(crate) use self::client::ClientRouters;
pub(crate) use self::peer::peer_routes;
pub(crate) use self::traces::Traces;
use crate::rpc::Context;
pub use links::{LINKS_PATH, Links};

/// The client port's pages.
pub(crate) fn router(ctx: &Context) -> Router {
    metrics_router(ctx).merge(Router::new().route("/version", any(version::show)).with_state(ctx.clone()))
}

/// The pages of `--listen-metrics-urls`.
pub(crate) fn metrics_router(ctx: &Context) -> Router {
    Router::new()
        .route("/health", any(health::show))
        .route("/metrics", any(metrics::show))
        .merge(probe::routes(&probe::LIVEZ))
        .merge(probe::routes(&probe::READYZ))
        .with_state(ctx.clone())
}

/// The refusal of a method other than GET, as Go's library words it.
fn only_get(method: &Method) -> Option<Response> {
    let refused = (StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET")], "Method Not Allowed\n");
    (method != Method::GET).then(|| refused.into_response())
}

fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

#[cfg(test)]
#[path = "http_test.rs"]
mod tests;
