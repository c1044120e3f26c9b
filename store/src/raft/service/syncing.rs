//! A follower's response to a heartbeat while its disk syncs.
//!
//! openraft responds only when all earlier entries are durable, so a sync longer than the leader's lease would cost the
//! leader its quorum. A response to a heartbeat acknowledges no entry, and need not wait.

use std::pin::pin;

use openraft::errors::RaftError;
use tokio::time::timeout;

use crate::raft::base::types::{AppendRequest, AppendResult, TypeConfig};
use crate::raft::node::Node;

/// Passes a heartbeat to openraft, which reports a conflict or a higher vote without waiting for the disk.
pub(super) async fn respond(node: &Node, heartbeat: AppendRequest) -> Result<AppendResult, RaftError<TypeConfig>> {
    let (leader, matched) = (heartbeat.vote.leader_id, heartbeat.prev_log_id);
    let mut response = pin!(node.replica.raft.append_entries(heartbeat));
    if let Ok(response) = timeout(node.replica.timing.heartbeat / 2, &mut response).await {
        return response;
    }
    let position = node.replica.observed.position();
    // A member whose disk hangs is of no use to a quorum.
    let hangs = node.leadership.vitals().stalled() > node.replica.timing.sync_deadline();
    if (position.term, position.leader) == (leader.term, Some(leader.voted_for)) && !hangs {
        return Ok(Ok(matched));
    }
    response.await
}
