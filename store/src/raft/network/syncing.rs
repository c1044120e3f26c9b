//! A follower's response to a heartbeat while its disk syncs.
//!
//! openraft responds only when all earlier entries are durable, so a sync longer than the leader's lease would cost the
//! leader its quorum. A response to a heartbeat acknowledges no entry, and need not wait.

use std::pin::pin;
use std::sync::Mutex;

use openraft::errors::RaftError;
use openraft::raft::FlushPoint;
use tokio::time::{Instant, timeout};

use super::super::node::Node;
use super::super::types::{AppendRequest, AppendResponse, TypeConfig};

/// Since when heartbeats have found the disk busy, and what was durable then.
#[derive(Default)]
pub(super) struct Syncing(Mutex<Option<(Instant, Option<FlushPoint<TypeConfig>>)>>);

impl Syncing {
    /// Passes a heartbeat to openraft, which reports a conflict or a higher vote without waiting for the disk.
    pub(super) async fn respond(
        &self,
        node: &Node,
        heartbeat: AppendRequest,
    ) -> Result<AppendResponse, RaftError<TypeConfig>> {
        let leader = heartbeat.vote.leader_id;
        let mut response = pin!(node.raft().append_entries(heartbeat));
        if let Ok(response) = timeout(node.timing().heartbeat / 2, &mut response).await {
            *self.0.lock().expect("no holder panics") = None;
            return response;
        }
        let position = node.observed().position();
        if (position.term, position.leader) == (leader.term, Some(leader.voted_for)) && !self.is_stalled(node) {
            return Ok(AppendResponse::Success);
        }
        response.await
    }

    /// A member whose disk hangs is of no use to a quorum.
    fn is_stalled(&self, node: &Node) -> bool {
        let durable = node.raft().watch_log_progress().get();
        let mut busy = self.0.lock().expect("no holder panics");
        busy.take_if(|(_, before)| *before != durable);
        busy.get_or_insert((Instant::now(), durable)).0.elapsed() > node.timing().sync_deadline()
    }
}
