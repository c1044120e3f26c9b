//! The page with the state of this member's links to its peers.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::header;
use serde::{Deserialize, Serialize};

use crate::rpc::Context;

/// The page of the client port that has a member's [`Links`], as JSON. It needs no login, which would need a quorum.
pub const LINKS_PATH: &str = "/fairlead/links";

/// Which peers a member cannot connect to, by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Links {
    /// The member's own id.
    pub member: u64,
    /// The peers that did not respond to its last probe.
    pub unreachable: BTreeSet<u64>,
    /// Those of them whose own connections arrive.
    pub only_dialling: BTreeSet<u64>,
}

pub(super) async fn serve(State(ctx): State<Context>) -> Response {
    let node = &ctx.node;
    let (unreachable, only_dialling) = node.unreachable_peers();
    let links = Links { member: node.status().member, unreachable, only_dialling };
    let body = serde_json::to_string(&links).expect("numbers have a JSON form");
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
