//! The door of `store::raft`: what the services ask of it, whichever member they run on.

use std::fmt;

use super::trace::Trace;
use crate::base::flow::Client;
use crate::state::apply::{Proposal, Reply};
use crate::state::command::Unserved;

/// A member's id: etcd's, never 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct MemberId(pub u64);

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// What is known here of the group, now. Indexes are as etcd counts them: openraft's + 1, 0 for none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// This member.
    pub member: u64,
    /// Its cluster.
    pub cluster: u64,
    /// The leader, where one is known and has been heard within its lease.
    pub leader: Option<u64>,
    /// The current term.
    pub term: u64,
    /// Last entry in the log.
    pub last_index: u64,
    /// Last entry known to be committed.
    pub committed_index: u64,
    /// Last entry applied.
    pub applied_index: u64,
    /// Whether this member is a learner.
    pub learner: bool,
}

/// A lease's time, as the leader tells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseTime {
    /// Seconds left.
    pub remaining: i64,
    /// Seconds granted.
    pub granted: i64,
}

/// The replicated log as the services use it. Any member serves any call: what only the leader can do goes to it.
#[tonic::async_trait]
pub(crate) trait Consensus: Send + Sync + 'static {
    /// Brings a proposal into the log, and waits until this member has applied it. The caller has checked its size, and that
    /// the cluster version allows it. While proposals wait, their clients take turns.
    ///
    /// # Errors
    /// [`Unserved`]: `TooManyRequests` and `TooLarge` changed nothing; after any other the proposal may still be applied.
    ///
    /// # Cancel safety
    /// A dropped call may still be applied.
    async fn replicate(&self, proposal: Proposal, client: &Client, trace: &Trace) -> Result<Reply, Unserved>;

    /// The version that decides which proposals every member can apply.
    fn cluster_version(&self) -> u32;

    /// Returns once this member's state holds everything that was acknowledged anywhere before the call.
    ///
    /// # Errors
    /// [`Unserved`] where leadership could not be proved in time. The state must then not be read.
    async fn read_barrier(&self) -> Result<(), Unserved>;

    /// Extends a lease on the leader, in memory, after proof of leadership. `None`: no such lease.
    ///
    /// # Errors
    /// [`Unserved`] where the leader could not be asked or could not prove that it leads.
    async fn renew_lease(&self, id: i64) -> Result<Option<i64>, Unserved>;

    /// A lease's remaining and granted seconds, from the leader. `None`: no such lease.
    ///
    /// # Errors
    /// [`Unserved`] as for renewal.
    async fn lease_time(&self, id: i64) -> Result<Option<LeaseTime>, Unserved>;

    /// Hands leadership to `target`, and waits until it leads. Only on the leader.
    ///
    /// # Errors
    /// `NotLeader`, `BadTransferee`, `TransferTimeout`.
    async fn move_leader(&self, target: MemberId) -> Result<(), Unserved>;

    /// Whether the leader may be applying a delete of so many keys that requests get more time.
    fn is_in_large_delete(&self) -> bool {
        false
    }

    /// Whether a leader is known to be handing over, so that there will soon be another.
    fn is_handing_over(&self) -> bool {
        false
    }

    /// What is known now. Does no I/O and does not wait.
    fn status(&self) -> RaftStatus;

    /// Follows the leader as this member sees it; `None` where it has heard of none within the leader's lease.
    fn watch_leader(&self) -> tokio::sync::watch::Receiver<Option<MemberId>>;
}
