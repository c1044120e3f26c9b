//! What the client listeners serve over plain HTTP beyond the pages that every listener has.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use fairlead_gateway::Gateway;
use http::StatusCode;

use super::{cors, pprof, vars};
use crate::archive::Health;
use crate::base::net::Connection;
use crate::offline::recovery::POSITION_PATH;
use crate::rpc::{self, Context};

/// The client port: gRPC and HTTP on one router. What is neither is answered by a gRPC status or a 404, as it was asked.
pub(crate) fn routes(ctx: &Context) -> Router {
    rpc::services(ctx).merge(super::router(ctx)).fallback(rpc::unknown)
}

/// The routers of the client listeners that speak plain HTTP.
pub(crate) struct ClientRouters {
    /// HTTP and gRPC, for `--listen-client-urls`.
    pub(crate) both: Router,
    /// HTTP alone, for `--listen-client-http-urls`.
    pub(crate) http: Router,
}

impl ClientRouters {
    /// The gateway calls `services`. `routes` has those and the common pages.
    pub(crate) fn new(ctx: &Context, services: &Router, routes: Router, archive: Arc<Health>) -> ClientRouters {
        let settings = &ctx.config.http;
        let mut added = Router::new()
            .route("/debug/vars", any(vars::show))
            .route(super::LINKS_PATH, get(super::links::serve))
            .route(crate::archive::REPORT_PATH, get(super::archive::serve).with_state((ctx.clone(), archive)))
            .route(POSITION_PATH, get(super::position::serve))
            .with_state(ctx.clone());
        if settings.gateway {
            added = added.merge(gateway(ctx, services.clone()));
        }
        if settings.pprof {
            added = added.merge(pprof::routes(ctx));
        }
        let not_found = async || (StatusCode::NOT_FOUND, "404 page not found\n");
        ClientRouters {
            both: cors::apply(routes.merge(added.clone()), ctx),
            http: cors::apply(super::router(ctx).merge(added).fallback(not_found), ctx),
        }
    }
}

fn gateway(ctx: &Context, services: Router) -> Router {
    let gateway = Gateway::new(services, ctx.limits.receive_bytes_max(), ctx.tasks().clone(), ctx.shutdown.clone());
    gateway.into_router().route_layer(from_fn_with_state(ctx.clone(), reject_common_name))
}

/// How much of a rejected request is read, and for how long.
const DISCARD_BYTES_MAX: usize = 64 << 10;
const DISCARD_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(5);

/// As in etcd, a certificate does not name the user of a gateway request, and a client that may expect it to is rejected.
async fn reject_common_name(State(ctx): State<Context>, request: Request, next: Next) -> Response {
    let certificate = request.extensions().get::<Connection>().and_then(|connection| connection.certificate.as_deref());
    if ctx.auth.rejects_at_gateway(certificate) {
        // Over HTTP/2 an unread body resets the stream, and curl then drops the response.
        let body = axum::body::to_bytes(request.into_body(), DISCARD_BYTES_MAX);
        drop(tokio::time::timeout(DISCARD_TIME_MAX, body).await);
        let text = "CommonName of client sending a request against gateway will be ignored and not used as expected\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    next.run(request).await
}
