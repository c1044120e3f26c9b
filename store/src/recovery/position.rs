//! How far a member's log reaches, for comparing the survivors of a lost quorum.
//!
//! A running member serves it as JSON without a login, which would need a quorum. `Maintenance.Status` has only the commit index,
//! and that lags behind the writes that a follower has acknowledged.

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};

use crate::log::salvage::after;
use crate::rpc::Context;

/// The page of the client port that has a member's [`Position`].
pub const POSITION_PATH: &str = "/fairlead/position";

/// How long a member tries to confirm its quorum.
const CONFIRMATION_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// One member's place in its cluster and in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
    /// The member's name.
    pub name: String,
    /// The term of its last log entry.
    pub term: u64,
    /// The index of that entry, counted from 1 as in etcd's API.
    pub index: u64,
    /// The ids of the voting members as of that entry.
    pub voters: Vec<u64>,
    /// Whether it has just confirmed that its cluster has a quorum.
    pub has_quorum: bool,
}

pub(crate) async fn serve(State(ctx): State<Context>) -> Response {
    let Some(node) = &ctx.extras().node else { return StatusCode::NOT_FOUND.into_response() };
    // A member still names a leader for a while after the quorum is lost.
    let has_quorum = node.status().leader.is_some()
        && matches!(tokio::time::timeout(CONFIRMATION_MAX, ctx.consensus.read_barrier()).await, Ok(Ok(())));
    let (status, (last, voters)) = (node.status(), node.log_end());
    let name = ctx.members.list().into_iter().find(|it| it.id == status.member).unwrap_or_default().name;
    let (term, index) = (last.map_or(0, |last| last.term), after(last));
    let position = Position { cluster: status.cluster, member: status.member, name, term, index, voters, has_quorum };
    let body = serde_json::to_string(&position).expect("numbers and strings have a JSON form");
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
