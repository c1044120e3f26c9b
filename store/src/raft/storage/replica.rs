//! This member's copy of the log and the state, as the other parts use it.

use std::sync::{Arc, Mutex};

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::answers::Answers;
use super::archiving::Archiving;
use super::observed::Observed;
use super::state_machine::StateMachine;
use super::voting::Voting;
use crate::apply::Tables;
use crate::metrics::Metrics;
use crate::raft::base::consensus::Unserved;
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{StoredMembership, TypeConfig};
use crate::raft::base::wire;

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
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) timing: Timing,
    pub(crate) metrics: Metrics,
    pub(crate) shutdown: CancellationToken,
    /// Why the member must end, once it must.
    pub(crate) fatal: Mutex<Option<String>>,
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
