//! What the background tasks of other members ask for on the peer port.

use std::future::ready;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use http::StatusCode;

use crate::archive;
use crate::rpc::{ClusterService, Context};
use crate::server::tasks::corruption;

/// The `/members` paths of the peer port.
pub(crate) fn peer_routes(ctx: &Context, health: Arc<archive::Health>) -> Router {
    let wishes = move |State(ctx): State<Context>| ready(Json(archive::wishes(&ctx.config, &health)));
    let for_members = Router::new().route(corruption::PATH, post(hash)).route(archive::WISHES_PATH, post(wishes));
    ClusterService::new(ctx.clone()).peer_routes(for_members)
}

async fn hash(State(ctx): State<Context>, body: Bytes) -> Response {
    let request: corruption::HashRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    match corruption::respond(&ctx, request.revision).await {
        Ok(digest) => Json(digest).into_response(),
        Err(reason) => (StatusCode::INTERNAL_SERVER_ERROR, reason).into_response(),
    }
}
