//! Raises the cluster version: the leader does so to the lowest version that its members report, from version 3 on.
//!
//! A founder that has never started counts as version 3. It has no data yet, and is admitted only with at least that version.
//! With an archive, or before a jump of the revision, it counts as current: those need that version, and must not wait for a
//! machine that is down.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::Writes;
use super::appender;
use crate::state::apply::entry;
use crate::state::member::version;

/// Between two checks on a leader whose cluster version is behind.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the cluster has this binary's version, or until shutdown.
pub(crate) async fn run(writes: Arc<Writes>, shutdown: CancellationToken) {
    let raising = async {
        let mut leading = writes.leadership.leading();
        while leading.wait_for(Option::is_some).await.is_ok() {
            if writes.replica.tables.members.cluster_version() >= version::CURRENT {
                return;
            }
            writes.found_at_current_version().await;
            if writes.replica.cluster_version() < version::CURRENT {
                raise(&writes, None).await;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    shutdown.run_until_cancelled(raising).await;
}

impl Writes {
    /// On the leader of a new cluster: raises the version before any member publishes itself and so has to be waited for.
    pub(super) async fn found_at_current_version(&self) {
        if self.replica.cluster_version() < version::OPERATIONS
            && self.peers.incarnations().is_empty()
            && self.leadership.leads()
        {
            // Boxed, so that this does not enlarge the future of every proposal.
            Box::pin(self.founded.get_or_init(|| raise(self, None))).await;
        }
    }

    /// On the leader: raises the cluster version without waiting for `member`, if that is down. It is about to be removed.
    pub(crate) async fn upgrade_without(&self, member: u64) {
        if self.replica.cluster_version() < version::CURRENT
            && self.peers.probe(member, self.replica.timing.election).await.is_none()
        {
            raise(self, Some(member)).await;
        }
    }
}

async fn raise(writes: &Writes, except: Option<u64>) {
    // openraft takes no entry from a leader that a quorum has not acknowledged yet.
    let mut leader = writes.leadership.watch_live_leader();
    tokio::time::timeout(writes.replica.timing.election, leader.wait_for(Option::is_some)).await.ok();
    if let Some(common) = next_version(writes, except).await {
        // Batches of clients are numbered from 1.
        let entry = entry::with_cluster_version(writes.replica.answers.id(0), common);
        // The cluster version shows whether it was applied.
        tokio::time::timeout(writes.replica.timing.budget, appender::append_unchecked(writes, entry)).await.ok();
    }
}

/// The version that all members have, if the cluster is to be raised to it.
async fn next_version(writes: &Writes, except: Option<u64>) -> Option<u32> {
    let least = version::OPERATIONS.max(writes.replica.cluster_version() + 1);
    let membership = Arc::clone(&writes.replica.raft.server_metrics().borrow_watched().membership_config);
    let others: Vec<u64> =
        membership.nodes().map(|(id, _)| *id).filter(|id| *id != writes.replica.me && Some(*id) != except).collect();
    let has_started = |id: u64| writes.peers.incarnations().of(id).is_some();
    if others.iter().any(|id| has_started(*id) && writes.peers.last_version(*id) < least) {
        return None;
    }
    // A member may have been stopped and replaced by an older binary since its last call.
    let versions = join_all(others.iter().map(|id| writes.peers.probe(*id, writes.replica.timing.election))).await;
    let is_urgent = writes.replica.archiving.is_configured() || writes.replica.wants_jump.load(Ordering::Relaxed);
    let unstarted = if is_urgent { version::CURRENT } else { version::OPERATIONS };
    // A new leader may not have applied the entry with which a member published itself.
    if versions.contains(&None) && (least > unstarted || !writes.reads.lead_barrier().await) {
        return None;
    }
    let silent = |id: u64| if has_started(id) { version::FIRST } else { unstarted };
    let versions = others.iter().zip(versions).map(|(id, reported)| reported.unwrap_or_else(|| silent(*id)));
    Some(versions.fold(version::CURRENT, u32::min)).filter(|common| *common >= least)
}
