//! The node: the parts of `raft` as one thing that the services can ask.

pub(super) mod past;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use super::base::consensus::{Consensus, LeaseTime, MemberId, RaftStatus};
use super::base::trace::Trace;
use super::leadership::{Leadership, transfer};
use super::leases::Leases;
use super::membership::admission::Admission;
use super::membership::reconfigure::Reconfiguration;
use super::peers::Peers;
use super::peers::hello::Refused;
use super::peers::vitals::Problem;
use super::reads::Reads;
use super::storage::Replica;
use super::storage::receiving::Inbox;
use super::writes::Writes;
use crate::base::flow::Client;
use crate::state::apply::{Proposal, Reply};
use crate::state::command::Command;
use crate::state::command::Unserved;
use crate::state::command::{Outcome, Refusal};
use crate::state::lease;
use crate::state::member::Step;
use crate::state::member::rules::Links;
use crate::storage::log::LogId;

/// One member of the group.
pub struct Node {
    pub(super) replica: Arc<Replica>,
    pub(super) inbox: Inbox,
    pub(super) peers: Peers,
    pub(super) leadership: Arc<Leadership>,
    pub(super) reads: Arc<Reads>,
    pub(super) writes: Arc<Writes>,
    pub(super) leases: Arc<Leases>,
    pub(super) admission: Arc<Admission>,
    pub(super) reconfiguration: Arc<Reconfiguration>,
    pub(super) strict_reconfig_check: bool,
}

impl Node {
    /// What is known now.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let metrics = self.replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let (me, applied_index) = (self.replica.me, self.replica.applied());
        RaftStatus {
            member: me,
            cluster: self.peers.identity().cluster,
            leader: self.leadership.live_leader(),
            term: metrics.current_term,
            last_index: next(metrics.last_log_index),
            // openraft reports none between an election and the new leader's first commit.
            committed_index: next(metrics.cluster_committed.as_ref().map(|id| id.index())).max(applied_index),
            applied_index,
            // Not `ServerState::Learner`: openraft also calls so whoever has no membership yet.
            learner: metrics.membership_config.membership().non_write_voter_ids().any(|id| id == me),
        }
    }

    /// Why the member had to end, if it had to.
    pub(crate) fn fatal_reason(&self) -> Option<String> {
        self.replica.fatal.lock().expect("no holder panics").clone()
    }

    /// The incarnations that `members` have published, and this member's own.
    pub(crate) fn incarnations_of(&self, members: &[u64]) -> BTreeMap<u64, u64> {
        let published = members.iter().filter_map(|id| Some((*id, self.peers.incarnations().of(*id)?)));
        published.chain([(self.replica.me, self.peers.identity().incarnation)]).collect()
    }

    /// `--strict-reconfig-check`.
    pub(crate) fn strict_reconfig_check(&self) -> bool {
        self.strict_reconfig_check
    }

    /// From now on this member does not campaign, and tells its peers not to choose it as a leader. It still votes.
    pub(crate) fn begin_stop(&self) {
        self.replica.voting.begin_stop();
    }

    /// Waits while this member may be an old copy of a cluster's founder, or has not settled. Every request of a client passes here.
    pub(crate) async fn confirmed(&self) -> Result<(), Unserved> {
        let probation = &self.admission.probation;
        if !probation.is_on() && self.replica.settled.initialized() {
            return Ok(());
        }
        // Boxed, so that the rare wait does not enlarge the future of every request.
        let passed = self.replica.shutdown.run_until_cancelled(async {
            self.replica.settled.wait().await;
            probation.passed().await;
        });
        match Box::pin(tokio::time::timeout(self.replica.timing.budget, passed)).await {
            Ok(passed) => passed.ok_or(Unserved::Stopped),
            Err(_) => Err(Unserved::Timeout),
        }
    }

    /// The peers that this member cannot connect to, and those of them that connect to it.
    pub(crate) fn unreachable_peers(&self) -> (BTreeSet<u64>, BTreeSet<u64>) {
        (self.peers.unreachable(), self.peers.only_dialling())
    }

    /// The peers that report that they cannot connect to this member.
    pub(crate) fn locked_out_peers(&self) -> BTreeSet<u64> {
        self.peers.locked_out()
    }

    pub(crate) fn log_end(&self) -> (Option<LogId>, Vec<u64>) {
        self.replica.log_end()
    }

    pub(crate) async fn post_to_peer(
        &self,
        peer: u64,
        path: &str,
        body: Vec<u8>,
        deadline: Duration,
    ) -> Result<Bytes, String> {
        self.peers.post(peer, path, body, (self.replica.timing.election, deadline)).await
    }

    pub(crate) fn set_leader_priority(&self, priority: u32) {
        self.leadership.set_leader_priority(priority);
    }

    pub(crate) fn problem(&self) -> Option<Problem> {
        self.leadership.problem()
    }

    pub(crate) fn full_voters(&self) -> Option<Vec<u64>> {
        self.leadership.full_voters()
    }

    pub(crate) fn is_left_behind(&self) -> bool {
        self.leadership.is_left_behind()
    }

    pub(crate) async fn left_behind(&self) {
        self.leadership.left_behind().await;
    }

    pub(crate) async fn upgrade_without(&self, member: u64) {
        self.writes.upgrade_without(member).await;
    }

    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<u64, Refused> {
        self.admission.admit(headers)
    }

    pub(crate) async fn wait_appended(&self, step: &Step) {
        self.reconfiguration.wait_appended(step).await;
    }

    pub(crate) async fn links(&self) -> Links {
        self.reconfiguration.links().await
    }

    pub(crate) async fn has_caught_up(&self, learner: u64) -> bool {
        self.reconfiguration.has_caught_up(learner).await
    }

    pub(crate) async fn removed(&self) {
        self.reconfiguration.removed().await;
    }

    pub(crate) async fn poll_removed(&self) {
        self.reconfiguration.poll_removed().await;
    }
}

/// The services' door: a handle to the node.
#[derive(Clone)]
pub struct Handle(pub(super) Arc<Node>);

impl std::ops::Deref for Handle {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.0
    }
}

#[tonic::async_trait]
impl Consensus for Handle {
    async fn replicate(&self, proposal: Proposal, client: &Client, trace: &Trace) -> Result<Reply, Unserved> {
        // A restored member ends if the old cluster calls before it has published itself.
        if !matches!(proposal, Proposal::Command(Command::MemberPublish { .. })) {
            self.confirmed().await?;
        }
        self.writes.submit(proposal, client, trace).await
    }

    fn cluster_version(&self) -> u32 {
        self.replica.cluster_version()
    }

    fn is_handing_over(&self) -> bool {
        self.leadership.is_handing_over()
    }

    async fn read_barrier(&self) -> Result<(), Unserved> {
        self.confirmed().await?;
        match self.replica.within_budget(std::pin::pin!(self.reads.barrier())).await {
            Ok(done) => done,
            Err(_) => {
                self.replica.metrics.server.read_indexes_failed_total.inc();
                // etcd gives a read no more precise reason.
                Err(Unserved::Timeout)
            }
        }
    }

    async fn renew_lease(&self, id: i64) -> Result<Option<i64>, Unserved> {
        self.confirmed().await?;
        self.leases.renew(id).await
    }

    async fn lease_time(&self, id: i64) -> Result<Option<LeaseTime>, Unserved> {
        self.confirmed().await?;
        self.leases.time(id).await
    }

    async fn move_leader(&self, target: MemberId) -> Result<(), Unserved> {
        transfer::move_leader(&self.leadership, target).await
    }

    fn is_in_large_delete(&self) -> bool {
        !self.0.replica.leaders_time_for_deletes().is_zero()
    }

    fn status(&self) -> RaftStatus {
        self.0.status()
    }

    fn watch_leader(&self) -> watch::Receiver<Option<MemberId>> {
        self.leadership.watch_live_leader()
    }
}

#[tonic::async_trait]
impl lease::Leadership for Handle {
    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.leases.leads()
    }

    async fn confirm(&self, term: u64) -> bool {
        self.leases.confirm(term).await
    }

    async fn propose(&self, command: Command) -> Result<Result<Outcome, Refusal>, Unserved> {
        self.leases.propose(command).await
    }

    async fn checkpoint(&self, checkpoints: Command) -> Result<(), Unserved> {
        self.leases.checkpoint(checkpoints).await
    }
}
