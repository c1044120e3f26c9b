//! This member's copy of the log and the state, as the other parts use it.

use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{SetOnce, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::answers::Answers;
use super::archiving::Archiving;
use super::observed::Observed;
use super::state_machine::StateMachine;
use super::voting::Voting;
use crate::base::metrics::Metrics;
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{StoredMembership, TypeConfig};
use crate::raft::base::wire;
use crate::state::apply::Tables;
use crate::state::command::Unserved;
use crate::state::mvcc::Mvcc;

/// How long apply may take for each key of a deleted range or a revoked lease: about ten times what a slow core needs.
const TIME_PER_DELETE: Duration = Duration::from_micros(50);

/// openraft, and what it has stored and applied.
pub(crate) struct Replica {
    /// This member's id.
    pub(crate) me: u64,
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) observed: Arc<Observed>,
    pub(crate) voting: Arc<Voting>,
    pub(crate) answers: Arc<Answers>,
    pub(crate) archiving: Archiving,
    pub(crate) tables: Tables,
    pub(crate) mvcc: Mvcc,
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) roles: watch::Receiver<()>,
    pub(crate) timing: Timing,
    pub(crate) metrics: Metrics,
    pub(crate) shutdown: CancellationToken,
    /// Why the member must end, once it must.
    pub(crate) fatal: Mutex<Option<String>>,
    /// Until when another member may be busy with a large delete that this one has seen.
    pub(crate) deletes_end: Mutex<Option<Instant>>,
    /// Set once this member knows that its cluster will use no revision twice. Until then it proposes no write.
    pub(crate) settled: SetOnce<()>,
    /// Whether this member waits for the cluster version that a jump of the revision needs.
    pub(crate) wants_jump: AtomicBool,
}

impl Replica {
    /// The number of entries that this member has applied.
    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) async fn wait_applied(&self, next: u64) -> Result<(), Unserved> {
        if self.applied() >= next {
            return Ok(());
        }
        let mut applied = self.applied.clone();
        match applied.wait_for(|applied| *applied >= next).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Unserved::Stopped),
        }
    }

    /// Signals each later change of the vote, the role, the leader or the membership. It closes when openraft ends.
    pub(crate) fn role_changes(&self) -> watch::Receiver<()> {
        let mut changes = self.roles.clone();
        changes.mark_unchanged();
        changes
    }

    pub(crate) fn is_committed(&self, index: u64) -> bool {
        self.observed.position().committed.is_some_and(|id| id.index() >= index)
    }

    /// The time that apply gets for the large delete that it is working on, or zero. Every member has that work, so it is no
    /// reason to hand over, and no reason to fail a request.
    pub(crate) fn time_for_deletes(&self) -> Duration {
        let time = TIME_PER_DELETE * u32::try_from(self.mvcc.bulk_deletes()).unwrap_or(u32::MAX);
        if time < self.timing.heartbeat || !self.is_committed(self.applied()) {
            return Duration::ZERO;
        }
        let mut end = self.deletes_end.lock().expect("no holder panics");
        *end = (*end).max(Some(Instant::now() + time));
        time
    }

    /// The time that the leader may still need for a large delete, or zero. A slower leader is at it when this member is done.
    /// The fitness monitor calls [`Replica::time_for_deletes`] often enough to notice each one that matters.
    pub(crate) fn leaders_time_for_deletes(&self) -> Duration {
        let own = self.time_for_deletes();
        if self.raft.metrics().borrow_watched().current_leader.is_none_or(|leader| leader == self.me) {
            return own;
        }
        let end = *self.deletes_end.lock().expect("no holder panics");
        end.map_or(Duration::ZERO, |end| end.saturating_duration_since(Instant::now()))
    }

    /// Waits for `work` for as long as a request may take. A large delete that is still being applied then adds its time.
    pub(crate) async fn within_budget<F: Future>(&self, work: Pin<&mut F>) -> Result<F::Output, Elapsed> {
        timeout_with_extension(self.timing.budget, || self.time_for_deletes(), work).await
    }

    /// The cluster version as this member has applied it.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.tables.members.cluster_version()
    }

    pub(crate) fn effective_membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// Term and index of the newest membership in this member's log.
    pub(crate) fn effective_log_id(&self) -> Option<(u64, u64)> {
        wire::membership_log_id(&self.effective_membership())
    }

    pub(crate) fn end(&self, reason: String) {
        *self.fatal.lock().expect("no holder panics") = Some(reason);
        self.shutdown.cancel();
    }
}

/// Like `timeout`, but asks once for an `extension` when `limit` has passed.
pub(crate) async fn timeout_with_extension<F: Future>(
    limit: Duration,
    extension: impl FnOnce() -> Duration,
    mut work: Pin<&mut F>,
) -> Result<F::Output, Elapsed> {
    let elapsed = match timeout(limit, work.as_mut()).await {
        Ok(done) => return Ok(done),
        Err(elapsed) => elapsed,
    };
    match extension() {
        Duration::ZERO => Err(elapsed),
        further => timeout(further, work).await,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_gets_one_extension() {
        let seconds = Duration::from_secs;
        for (work, extension, expected) in [(6, 0, Ok(6)), (9, 0, Err(7)), (9, 5, Ok(9)), (20, 5, Err(12))] {
            let begun = Instant::now();
            let result = timeout_with_extension(seconds(7), || seconds(extension), pin!(sleep(seconds(work)))).await;
            let took = begun.elapsed().as_secs();
            assert_eq!(result.map(|()| took).map_err(|_| took), expected);
        }
    }
}
