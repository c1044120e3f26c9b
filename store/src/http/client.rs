//! What the client listeners serve over plain HTTP beyond the pages that every listener has.

use axum::Router;
use axum::routing::any;
use fairlead_gateway::Gateway;
use http::StatusCode;

use super::{cors, pprof, vars};
use crate::rpc::Context;

/// The routers of the client listeners that speak plain HTTP.
pub(crate) struct ClientRouters {
    /// HTTP and gRPC, for `--listen-client-urls`.
    pub(crate) both: Router,
    /// HTTP alone, for `--listen-client-http-urls`.
    pub(crate) http: Router,
}

impl ClientRouters {
    /// The gateway calls `services`. `routes` has those and the common pages.
    pub(crate) fn new(ctx: &Context, services: &Router, routes: Router) -> ClientRouters {
        let settings = &ctx.extras().options.http;
        let mut added = Router::new().route("/debug/vars", any(vars::show)).with_state(ctx.clone());
        if settings.gateway {
            added = added.merge(gateway(ctx, services.clone()));
        }
        if settings.pprof {
            added = added.merge(pprof::routes(ctx));
        }
        let not_found = async || (StatusCode::NOT_FOUND, "404 page not found\n");
        ClientRouters {
            both: cors::apply(routes.merge(added.clone()), &settings.cors),
            http: cors::apply(super::router(ctx).merge(added).fallback(not_found), &settings.cors),
        }
    }
}

fn gateway(ctx: &Context, services: Router) -> Router {
    Gateway::new(services, ctx.limits.receive_bytes_max(), ctx.tasks().clone(), ctx.shutdown.clone()).into_router()
}
