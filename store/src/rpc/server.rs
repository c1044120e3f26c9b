//! All services on one router: the client port's gRPC half.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use fairlead_proto::health::health_server::HealthServer;
use fairlead_proto::served::etcdserverpb::auth_server::AuthServer;
use fairlead_proto::served::etcdserverpb::cluster_server::ClusterServer;
use fairlead_proto::served::etcdserverpb::kv_server::KvServer;
use fairlead_proto::served::etcdserverpb::lease_server::LeaseServer;
use fairlead_proto::served::etcdserverpb::maintenance_server::MaintenanceServer;
use fairlead_proto::served::etcdserverpb::watch_server::WatchServer;
use fairlead_proto::served::v3electionpb::election_server::ElectionServer;
use fairlead_proto::served::v3lockpb::lock_server::LockServer;
use fairlead_proto::usage::usage_server::UsageServer;
use http::{Request, StatusCode};
use tonic::server::NamedService;
use tower::Service;

use super::layer::{CallLayer, is_grpc, unknown_method};
use super::sharing::UsageService;
use super::unary::{with_alarm, with_txn};
use super::{
    AuthService, ClusterService, Context, ElectionService, HealthService, KvService, LeaseService, LockService,
    MaintenanceService, WatchService,
};
use crate::base::net::Shortcut;

/// gRPC alone, for a client port whose HTTP is elsewhere (`--listen-client-http-urls`).
pub(crate) fn services(ctx: &Context) -> Router {
    let mut router = Router::new();
    // The layer has refused what is too large by then, with the text that clients know.
    let unlimited = usize::MAX;
    router =
        add(router, with_txn(KvServer::new(KvService::new(ctx.clone())).max_decoding_message_size(unlimited), ctx));
    router = add(router, WatchServer::new(WatchService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, LeaseServer::new(LeaseService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, ClusterServer::new(ClusterService::new(ctx.clone())).max_decoding_message_size(unlimited));
    let maintenance = MaintenanceServer::new(MaintenanceService::new(ctx.clone()));
    router = add(router, with_alarm(maintenance.max_decoding_message_size(unlimited), ctx));
    router = add(router, AuthServer::new(AuthService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, LockServer::new(LockService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, ElectionServer::new(ElectionService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, HealthServer::new(HealthService::new(ctx.clone())).max_decoding_message_size(unlimited));
    router = add(router, UsageServer::new(UsageService(ctx.clone())).max_decoding_message_size(unlimited));
    router.layer(CallLayer::new(ctx.clone()))
}

/// The KV service as [`services`] serves it, for a listener to call without routing.
pub(crate) fn kv_shortcut(ctx: &Context) -> Shortcut {
    let kv = with_txn(KvServer::new(KvService::new(ctx.clone())).max_decoding_message_size(usize::MAX), ctx);
    let layer = CallLayer::new(ctx.clone());
    Shortcut {
        path_prefix: "/etcdserverpb.KV/",
        handler: Arc::new(move |mut request, connection| {
            request.extensions_mut().insert(connection.clone());
            layer.serve(&mut kv.clone(), request.map(Body::new), Some(connection.remote))
        }),
    }
}

fn add<S>(router: Router, service: S) -> Router
where
    S: Service<Request<Body>, Error = Infallible> + NamedService + Clone + Send + Sync + 'static,
    S::Response: IntoResponse,
    S::Future: Send + 'static,
{
    router.route_service(&format!("/{}/{{*method}}", S::NAME), service)
}

pub(crate) async fn unknown(request: Request<Body>) -> axum::response::Response {
    if is_grpc(request.headers()) {
        unknown_method(request.uri().path())
    } else {
        (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
    }
}

#[cfg(test)]
#[path = "server_test.rs"]
mod tests;
