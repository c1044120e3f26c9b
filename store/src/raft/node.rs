//! The node: this member's openraft, its peers and its queues, as one thing that the services can ask.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{OnceCell, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::answers::Answers;
use super::appender::Appended;
use super::consensus::{Consensus, LeaseTime, MemberId, RaftStatus, Unserved};
use super::failover::Streams;
use super::fitness::Fitness;
use super::leader::Heard;
use super::network::{Identity, Incarnations, Peers};
use super::proposer::{Pending, Queue};
use super::reads::{self, Observed, Proof};
use super::receiving::{Incoming, Receiving};
use super::snapshot::{SnapshotData, Staging};
use super::state_dir::StateDir;
use super::state_machine::StateMachine;
use super::timing::Timing;
use super::trace::Trace;
use super::types::{TypeConfig, Vote};
use super::voting::Voting;
use crate::apply::{Applied, Command, Proposal, Reply, Tables};
use crate::metrics::Metrics;

/// The longest time between two tries of a lease request that failed without news of another leader: etcd's.
const READ_RETRY_MAX: Duration = Duration::from_millis(100);

/// What a node is made of.
pub(super) struct Parts {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    pub(super) identity: Identity,
    pub(super) incarnations: Incarnations,
    pub(super) peers: Peers,
    pub(super) observed: Arc<Observed>,
    pub(super) voting: Arc<Voting>,
    /// The members by `--initial-cluster`; they count until this member has a membership.
    pub(super) initial_members: Vec<u64>,
    pub(super) answers: Arc<Answers>,
    pub(super) tables: Tables,
    pub(super) state: Arc<StateDir>,
    pub(super) incoming: PathBuf,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) leader: watch::Receiver<Option<MemberId>>,
    /// The term that this member leads, by its own account.
    pub(super) leading: watch::Receiver<Option<u64>>,
    pub(super) timing: Timing,
    pub(super) request_bytes_max: usize,
    pub(super) inflight_bytes_max: usize,
    pub(super) strict_reconfig_check: bool,
    pub(super) metrics: Metrics,
    pub(super) shutdown: CancellationToken,
}

/// One member of the group.
pub struct Node {
    parts: Parts,
    queue: Queue,
    reads: reads::Queue,
    heard: Heard,
    fitness: Fitness,
    pub(super) appended: Appended,
    pub(super) archiving: super::feed::Archiving,
    pub(super) streams: Streams,
    /// The last term in which this member has tried to hand over before it stops.
    pub(super) stepped_down_in: AtomicU64,
    /// Set once this member has tried to found its cluster at this binary's version.
    pub(super) founded: OnceCell<()>,
    /// One incoming snapshot at a time: each fills a whole state.
    incoming: Arc<Semaphore>,
    /// Why the member must end, once it must.
    fatal: Mutex<Option<String>>,
}

impl Node {
    pub(super) fn new(parts: Parts) -> Arc<Self> {
        let queue = Queue::new(parts.inflight_bytes_max);
        let (reads, incoming) = (reads::Queue::default(), Arc::new(Semaphore::new(1)));
        let (fitness, appended, archiving, streams, stepped_down_in, founded, fatal) = Default::default();
        Arc::new(Self {
            parts,
            queue,
            reads,
            heard: Heard::new(),
            fitness,
            appended,
            archiving,
            streams,
            stepped_down_in,
            founded,
            incoming,
            fatal,
        })
    }

    pub(super) fn raft(&self) -> &Raft<TypeConfig, StateMachine> {
        &self.parts.raft
    }

    pub(super) fn identity(&self) -> Identity {
        self.parts.identity
    }

    pub(super) fn incarnations(&self) -> &Incarnations {
        &self.parts.incarnations
    }

    /// The incarnations that `members` have published, and this member's own.
    pub(crate) fn incarnations_of(&self, members: &[u64]) -> std::collections::BTreeMap<u64, u64> {
        let published = members.iter().filter_map(|id| Some((*id, self.incarnations().of(*id)?)));
        published.chain([(self.identity().member, self.identity().incarnation)]).collect()
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.parts.peers
    }

    pub(super) fn answers(&self) -> &Answers {
        &self.parts.answers
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.queue
    }

    pub(super) fn reads(&self) -> &reads::Queue {
        &self.reads
    }

    pub(super) fn observed(&self) -> &Observed {
        &self.parts.observed
    }

    pub(super) fn voting(&self) -> &Voting {
        &self.parts.voting
    }

    pub(super) fn shutdown(&self) -> &CancellationToken {
        &self.parts.shutdown
    }

    /// The number of entries that this member has applied.
    pub(super) fn applied(&self) -> u64 {
        *self.parts.applied.borrow()
    }

    /// Whether `id` is in the applied, the committed or the effective membership.
    pub(super) fn is_member(&self, id: u64) -> bool {
        let seated = self.tables().members.is_seated(id);
        let metrics = self.raft().server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.nodes().next().is_none() {
            return seated || self.parts.initial_members.contains(&id);
        }
        seated
            || metrics.membership_config.get_node(&id).or(metrics.committed_membership_config.get_node(&id)).is_some()
    }

    /// The leader, if it has been heard within its lease.
    pub(super) fn live_leader(&self) -> Option<u64> {
        self.parts.leader.borrow().map(|leader| leader.0)
    }

    pub(super) fn watch_live_leader(&self) -> watch::Receiver<Option<MemberId>> {
        self.parts.leader.clone()
    }

    pub(super) fn fitness(&self) -> &Fitness {
        &self.fitness
    }

    /// `--strict-reconfig-check`.
    pub(crate) fn strict_reconfig_check(&self) -> bool {
        self.parts.strict_reconfig_check
    }

    pub(super) fn heard(&self) -> &Heard {
        &self.heard
    }

    pub(super) fn timing(&self) -> Timing {
        self.parts.timing
    }

    pub(super) fn budget(&self) -> Duration {
        self.parts.timing.budget
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.parts.metrics
    }

    pub(super) fn tables(&self) -> &Tables {
        &self.parts.tables
    }

    /// From now on this member does not campaign, and tells its peers not to choose it as a leader. It still votes.
    pub(crate) fn begin_stop(&self) {
        self.voting().begin_stop();
    }

    /// Why the member had to end, if it had to.
    pub fn fatal_reason(&self) -> Option<String> {
        self.fatal.lock().expect("no holder panics").clone()
    }

    /// Ends the member: the cluster knows another data directory under its id.
    pub(super) fn replaced(&self, reason: &str) {
        let advice = format!("restore the disk, or {}", super::REPLACE_ADVICE);
        self.end(format!("{reason}; {advice}"));
    }

    pub(super) fn end(&self, reason: String) {
        *self.fatal.lock().expect("no holder panics") = Some(reason);
        self.parts.shutdown.cancel();
    }

    pub(super) fn note_leader(&self, leader: Option<MemberId>) {
        let term = self.raft().metrics().borrow_watched().current_term;
        match leader {
            Some(leader) => tracing::info!(target: "raft", %leader, term, "a leader is known"),
            None => tracing::warn!(target: "raft", term, "no message from a leader within the leader lease"),
        }
        let server = &self.parts.metrics.server;
        server.has_leader.set(i64::from(leader.is_some()));
        server.is_leader.set(i64::from(leader == Some(MemberId(self.identity().member))));
    }

    /// Follows the term that this member leads, by its own account.
    pub(super) fn leading(&self) -> watch::Receiver<Option<u64>> {
        self.parts.leading.clone()
    }

    async fn wait_applied(&self, next: u64) -> Result<(), Unserved> {
        if self.applied() >= next {
            return Ok(());
        }
        let mut applied = self.parts.applied.clone();
        match applied.wait_for(|applied| *applied >= next).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Unserved::Stopped),
        }
    }

    /// Proof that this member leads now and has applied everything acknowledged before.
    pub(super) async fn lead_barrier(&self) -> bool {
        if !self.leads() {
            return false;
        }
        let round = tokio::time::timeout(self.timing().election, self.read_round()).await;
        let Ok(Some(Proof { index, led: Some(term) })) = round else { return false };
        let applied = tokio::time::timeout(self.timing().election, self.wait_applied(index)).await;
        matches!(applied, Ok(Ok(()))) && self.observed().position().term == term && self.leads()
    }

    async fn barrier(&self) -> Result<(), Unserved> {
        loop {
            if let Some(proof) = self.read_round().await {
                return self.wait_applied(proof.index).await;
            }
            if self.parts.shutdown.is_cancelled() {
                return Err(Unserved::Stopped);
            }
            self.parts.metrics.server.slow_read_indexes_total.inc();
        }
    }

    /// Why a request had to wait too long.
    fn timed_out(&self, leader_before: Option<u64>) -> Unserved {
        let leader = *self.parts.leader.borrow();
        match leader {
            None => Unserved::TimeoutConnectionLost,
            Some(now) if leader_before.is_some_and(|before| before != now.0) => Unserved::TimeoutLeaderFailed,
            Some(_) => Unserved::Timeout,
        }
    }

    /// A place for a snapshot from a peer.
    pub(super) async fn stage_snapshot(&self, from: u64) -> std::io::Result<Incoming> {
        let turn = Arc::clone(&self.incoming).acquire_owned().await.map_err(std::io::Error::other)?;
        tracing::info!(target: "raft", peer = %format_args!("{from:x}"), "receiving a snapshot");
        let staging = Staging::create(&self.parts.incoming)?;
        let receiving = Receiving::new(&self.parts.metrics.network, from);
        Ok(Incoming { staging, receiving, _turn: turn })
    }

    /// Installs what was received, and answers with this member's vote.
    pub(super) async fn install_snapshot(&self, vote: Vote, incoming: Incoming) -> std::io::Result<Vote> {
        let Incoming { staging, receiving, _turn } = incoming;
        let installed = self.fill_and_install(vote, staging).await;
        match &installed {
            Ok(_) => receiving.succeeded(&self.parts.metrics.disk),
            Err(error) => {
                tracing::warn!(target: "raft", peer = receiving.label(), %error, "failed to install the snapshot")
            }
        }
        installed
    }

    async fn fill_and_install(&self, vote: Vote, staging: Staging) -> std::io::Result<Vote> {
        let (meta, generation) = staging.fill(Arc::clone(&self.parts.state)).await?;
        let snapshot = openraft::Snapshot { meta, snapshot: SnapshotData::Staged(generation) };
        let response = self.raft().install_full_snapshot(vote, snapshot).await.map_err(std::io::Error::other)?;
        Ok(response.vote)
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
    async fn propose(&self, command: Command) -> Result<Applied, Unserved> {
        self.0.propose(command, &Trace::default()).await
    }

    async fn propose_traced(&self, command: Command, trace: &Trace) -> Result<Applied, Unserved> {
        self.0.propose(command, trace).await
    }

    async fn read_barrier(&self) -> Result<(), Unserved> {
        match tokio::time::timeout(self.budget(), self.barrier()).await {
            Ok(done) => done,
            Err(_) => {
                self.metrics().server.read_indexes_failed_total.inc();
                // etcd gives a read no more precise reason.
                Err(Unserved::Timeout)
            }
        }
    }

    async fn renew_lease(&self, id: i64) -> Result<Option<i64>, Unserved> {
        let node = &self.0;
        node.ask_leader(
            || node.renew_as_leader(id),
            |leader| node.peers().renew_lease(leader, id, node.timing().election),
        )
        .await
    }

    async fn lease_time(&self, id: i64) -> Result<Option<LeaseTime>, Unserved> {
        let node = &self.0;
        node.ask_leader(
            || node.lease_time_as_leader(id),
            |leader| node.peers().lease_time(leader, id, node.timing().election),
        )
        .await
    }

    async fn move_leader(&self, target: MemberId) -> Result<(), Unserved> {
        super::transfer::move_leader(&self.0, target).await
    }

    fn status(&self) -> RaftStatus {
        self.0.status()
    }

    fn watch_leader(&self) -> watch::Receiver<Option<MemberId>> {
        self.parts.leader.clone()
    }
}

impl Node {
    pub(super) async fn propose(&self, command: Command, trace: &Trace) -> Result<Applied, Unserved> {
        if command.body_len() > self.parts.request_bytes_max {
            return Err(Unserved::TooLarge);
        }
        let reply = self.submit(Proposal::Command(command), trace).await?;
        reply.into_applied().ok_or(Unserved::Timeout)
    }

    /// The cluster version as this member has applied it.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.tables().members.cluster_version()
    }

    /// Replicates a proposal and waits until this member has applied it. The caller has checked its size, and that the
    /// cluster version allows it.
    pub(crate) async fn submit(&self, command: Proposal, trace: &Trace) -> Result<Reply, Unserved> {
        let before = self.named_leader();
        let led = self.parts.leader.borrow().is_some();
        let pending = Pending::new(&self.parts.metrics.server);
        let answer = self.queue.push(&command, trace)?;
        match tokio::time::timeout(self.budget(), answer).await {
            Ok(Ok(answer)) => {
                pending.answered();
                answer
            }
            Ok(Err(_)) if self.parts.shutdown.is_cancelled() => Err(Unserved::Stopped),
            Ok(Err(_)) | Err(_) if !led && self.parts.leader.borrow().is_none() => Err(Unserved::DeadlineExceeded),
            Ok(Err(_)) | Err(_) => Err(self.timed_out(before)),
        }
    }

    /// Does here or at the leader what only the leader can do, again until it is confirmed or time is up.
    async fn ask_leader<T, H, R>(&self, here: impl Fn() -> H, there: impl Fn(u64) -> R) -> Result<T, Unserved>
    where
        H: Future<Output = Option<T>>,
        R: Future<Output = Option<T>>,
    {
        let before = self.named_leader();
        let ask = async {
            loop {
                let leader = self.wait_for_leader().await;
                let news = self.news(READ_RETRY_MAX);
                let asked = async { if leader == self.identity().member { here().await } else { there(leader).await } };
                let answer = tokio::select! {
                    biased;
                    answer = asked => answer,
                    _ = self.wait_for_leader_other_than(leader) => continue,
                };
                match answer {
                    Some(answer) => return answer,
                    None => news.await,
                }
            }
        };
        tokio::time::timeout(self.budget(), ask).await.map_err(|_| match *self.parts.leader.borrow() {
            None => Unserved::NoLeader,
            Some(_) => self.timed_out(before),
        })
    }

    /// What is known now.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let (me, applied_index) = (self.identity().member, *self.parts.applied.borrow());
        RaftStatus {
            member: me,
            cluster: self.identity().cluster,
            leader: self.parts.leader.borrow().map(|leader| leader.0),
            term: metrics.current_term,
            last_index: next(metrics.last_log_index),
            // openraft reports none between an election and the new leader's first commit.
            committed_index: next(metrics.cluster_committed.as_ref().map(|id| id.index())).max(applied_index),
            applied_index,
            // Not `ServerState::Learner`: openraft also calls so whoever has no membership yet.
            learner: metrics.membership_config.membership().non_write_voter_ids().any(|id| id == me),
        }
    }
}
