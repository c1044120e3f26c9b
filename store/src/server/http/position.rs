//! The page with this member's [`Position`].

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::header;

use crate::offline::recovery::Position;
use crate::rpc::Context;
use crate::storage::log::salvage::after;

/// How long a member tries to confirm its quorum.
const CONFIRMATION_MAX: std::time::Duration = std::time::Duration::from_secs(3);

pub(super) async fn serve(State(ctx): State<Context>) -> Response {
    let node = &ctx.node;
    // A member still names a leader for a while after the quorum is lost.
    let has_quorum = node.status().leader.is_some()
        && matches!(tokio::time::timeout(CONFIRMATION_MAX, ctx.consensus.read_barrier()).await, Ok(Ok(())));
    let (status, (last, voters)) = (node.status(), node.log_end());
    let name = ctx.members.list().into_iter().find(|it| it.id == status.member).unwrap_or_default().name;
    let (term, index) = (last.map_or(0, |last| last.term), after(last));
    let (cluster, member, incarnations) = (status.cluster, status.member, node.incarnations_of(&voters));
    let position = Position { cluster, member, name, term, index, voters, has_quorum, incarnations };
    let body = serde_json::to_string(&position).expect("numbers and strings have a JSON form");
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
