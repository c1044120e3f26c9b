//! Writes: commands are packed into batches, and each batch is brought into the log in order and once.
//!
//! Tasks: `proposer` sends this member's batches, and `upgrade` raises the cluster version.

pub(super) mod appender;
#[cfg(test)]
mod model_test;
pub(super) mod proposer;
mod queue;
mod resend;
mod rules;
mod sequence;
pub(super) mod upgrade;
mod window;

use std::sync::Arc;

use tokio::sync::OnceCell;

use crate::base::flow::Client;
use crate::raft::base::trace::Trace;
use crate::raft::leadership::Leadership;
use crate::raft::peers::Peers;
use crate::raft::reads::Reads;
use crate::raft::storage::Replica;
use crate::state::apply::{Proposal, Reply};
use crate::state::command::Command;
use crate::state::command::Unserved;
use crate::state::command::{Outcome, Refusal};
use proposer::Pending;
use queue::Queue;

/// This member's waiting commands, and what it has appended for all members as their leader.
pub(crate) struct Writes {
    replica: Arc<Replica>,
    peers: Peers,
    leadership: Arc<Leadership>,
    reads: Arc<Reads>,
    queue: Queue,
    appended: appender::Appended,
    /// Set once this member has tried to found its cluster at this binary's version.
    founded: OnceCell<()>,
    request_bytes_max: usize,
}

impl Writes {
    pub(super) fn new(
        replica: Arc<Replica>,
        peers: Peers,
        leadership: Arc<Leadership>,
        reads: Arc<Reads>,
        request_bytes_max: usize,
    ) -> Self {
        let request_bytes_max = request_bytes_max.min(proposer::COMMAND_BYTES_MAX);
        Self {
            replica,
            peers,
            leadership,
            reads,
            queue: Queue::new(proposer::INFLIGHT_BYTES_MAX),
            appended: appender::Appended::default(),
            founded: OnceCell::new(),
            request_bytes_max,
        }
    }

    /// For the leader's own commands on leases.
    pub(super) async fn propose(&self, command: Command) -> Result<Result<Outcome, Refusal>, Unserved> {
        // An expiry makes a revision.
        self.replica.shutdown.run_until_cancelled(self.replica.settled.wait()).await.ok_or(Unserved::Stopped)?;
        if command.body_len() > self.request_bytes_max {
            return Err(Unserved::TooLarge);
        }
        let reply = self.submit(Proposal::Command(command), &Client::Member, &Trace::default()).await?;
        reply.into_outcome().ok_or(Unserved::Timeout)
    }

    /// Replicates a proposal and waits until this member has applied it. The caller has checked its size, and that the
    /// cluster version allows it.
    pub(crate) async fn submit(&self, command: Proposal, client: &Client, trace: &Trace) -> Result<Reply, Unserved> {
        let before = self.leadership.named_leader();
        let led = self.leadership.live_leader().is_some();
        let pending = Pending::new(&self.replica.metrics.server);
        let answer = self.queue.push(command, client, trace);
        match self.replica.within_budget(std::pin::pin!(answer)).await {
            Ok(Ok(Err(Unserved::TooManyRequests))) => Err(Unserved::TooManyRequests),
            Ok(Ok(answer)) => {
                pending.answered();
                answer
            }
            Ok(Err(_)) if self.replica.shutdown.is_cancelled() => Err(Unserved::Stopped),
            Ok(Err(_)) | Err(_) if !led && self.leadership.live_leader().is_none() => Err(Unserved::DeadlineExceeded),
            Ok(Err(_)) | Err(_) => Err(self.leadership.timed_out(before)),
        }
    }
}
