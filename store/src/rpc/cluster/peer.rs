//! The `/members` paths of the peer port.
//!
//! `GET /members` is for a member that has no ids yet, so only the listener's TLS settings guard it, as in etcd. The others
//! also need the hello of a member, as every raft call does.

use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use tonic::{Code, Status};

use super::change;
use crate::raft::{CLUSTER_ID_HEADER, MEMBERS_PATH, put_version};
use crate::rpc::Context;
use crate::state::member::Listed;

/// Followed by the learner's id, in decimal.
pub(super) const PROMOTE_PATH: &str = "/members/promote";
/// Followed by the id of the member that is about to be removed, in decimal.
pub(super) const UPGRADE_PATH: &str = "/members/upgrade-without";

const REQUEST_BYTES_MAX: usize = 1024;

pub(super) fn routes(ctx: Context, for_members: Router<Context>) -> Router {
    let versioned = async |mut response: Response| {
        put_version(response.headers_mut());
        response
    };
    Router::new()
        .route(&format!("{PROMOTE_PATH}/{{id}}"), post(promote))
        .route(&format!("{UPGRADE_PATH}/{{id}}"), post(upgrade))
        .merge(for_members)
        .route_layer(middleware::from_fn_with_state(ctx.clone(), admit))
        .route(MEMBERS_PATH, get(list))
        .route_layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .route_layer(middleware::map_response(versioned))
        .with_state(ctx)
}

async fn admit(State(ctx): State<Context>, request: Request, next: Next) -> Response {
    match ctx.node.admit(request.headers()) {
        Ok(_) => next.run(request).await,
        Err(refused) => (StatusCode::FORBIDDEN, refused.to_string()).into_response(),
    }
}

fn failure(status: &Status) -> Response {
    let code = match status.code() {
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (code, status.message().to_owned()).into_response()
}

async fn list(State(ctx): State<Context>) -> Response {
    let cluster = format!("{:x}", ctx.consensus.status().cluster);
    let members: Vec<Listed> = ctx.members.list().into_iter().map(Listed::from).collect();
    ([(CLUSTER_ID_HEADER, cluster)], Json(members)).into_response()
}

async fn promote(State(ctx): State<Context>, Path(id): Path<u64>) -> Response {
    match change::promote_as_leader(&ctx, id).await {
        Ok(()) => list(State(ctx)).await,
        Err(status) => failure(&status),
    }
}

async fn upgrade(State(ctx): State<Context>, Path(id): Path<u64>) {
    ctx.node.upgrade_without(id).await;
}
