//! Leadership as leases need it: the term that this member leads, a proof of it, and the requests behind that proof.

mod unapplied;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::unapplied::Unapplied;
use crate::base::planted::{self, Bug};
use crate::raft::base::consensus::LeaseTime;
use crate::raft::base::types::term_of;
use crate::raft::leadership::Leadership;
use crate::raft::leadership::fitness::monitor::Sample;
use crate::raft::peers::Forwarded;
use crate::raft::peers::Peers;
use crate::raft::peers::vitals::Problem;
use crate::raft::reads::Reads;
use crate::raft::storage::Replica;
use crate::raft::storage::replica::timeout_with_extension;
use crate::raft::writes::Writes;
use crate::raft::writes::appender;
use crate::state::apply::Proposal;
use crate::state::command::Unserved;
use crate::state::command::{Command, encode_header};
use crate::state::command::{Outcome, Refusal};
use crate::state::lease;
use crate::state::lease::ageing::{Periods, Service};
use crate::state::member::version;
use crate::storage::log::Log;

/// The longest time between two tries of a lease request that failed without news of another leader: etcd's.
const READ_RETRY_MAX: Duration = Duration::from_millis(100);

/// Renewals, here or at the leader. It has no task: the monitor's samples drive [`Leases::age`].
pub(crate) struct Leases {
    replica: Arc<Replica>,
    peers: Peers,
    leadership: Arc<Leadership>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    /// Each renewal that waits for the log holds a clone.
    waiting_renewals: Arc<()>,
    /// Since when this member leads without having applied an entry of its term.
    first_entry_awaited: Mutex<Option<Instant>>,
    unapplied: Unapplied,
}

#[tonic::async_trait]
impl lease::Leadership for Leases {
    fn leads(&self) -> watch::Receiver<Option<u64>> {
        self.leadership.leading()
    }

    async fn confirm(&self, term: u64) -> bool {
        let leads = self.leadership.leading();
        let confirmed = *leads.borrow() == Some(term) && self.reads.lead_barrier().await;
        confirmed && *leads.borrow() == Some(term)
    }

    async fn propose(&self, command: Command) -> Result<Result<Outcome, Refusal>, Unserved> {
        self.writes.propose(command).await
    }

    async fn checkpoint(&self, checkpoints: Command) -> Result<(), Unserved> {
        let mut entry = BytesMut::new();
        // Batches of clients are numbered from 1.
        encode_header(self.replica.answers.id(0), 1, &mut entry);
        Proposal::Command(checkpoints).encode(&mut entry);
        match appender::append_unchecked(&self.writes, entry.freeze()).await {
            Ok(Forwarded::Committed(_)) => Ok(()),
            _ => Err(Unserved::NotLeader),
        }
    }
}

impl Leases {
    pub(super) fn new(
        replica: Arc<Replica>,
        peers: Peers,
        leadership: Arc<Leadership>,
        reads: Arc<Reads>,
        writes: Arc<Writes>,
        log: Log,
    ) -> Self {
        Self {
            replica,
            peers,
            leadership,
            reads,
            writes,
            waiting_renewals: Arc::default(),
            first_entry_awaited: Mutex::default(),
            unapplied: Unapplied::new(log),
        }
    }

    /// Takes in a sample of this member's fitness.
    pub(super) fn age(&self, periods: &mut Periods, sample: Sample) {
        let Sample { problem, is_apply_waiting, paused_at, valid_for } = sample;
        if let Some(last) = paused_at {
            periods.paused(last);
        }
        let me = self.replica.me;
        // Such a renewal also holds up the later ones of its stream. Leases do not restart for it: a slow disk would keep them for ever.
        let is_blocked = problem == Some(Problem::Sync) && Arc::strong_count(&self.waiting_renewals) > 1;
        let is_stuck = self.is_stuck_before_first_entry() || is_apply_waiting;
        let service = match self.leadership.live_leader() {
            Some(leader) if leader != me => Service::Elsewhere(leader),
            Some(_) if self.leadership.leads() && !is_stuck && problem < Some(Problem::Apply) => {
                let valid_for = if is_blocked { Duration::ZERO } else { valid_for };
                Service::Here { me, valid_for, may_note: self.may_note() }
            }
            _ => Service::Interrupted,
        };
        let mut lessor = self.replica.tables.lessor.lock().expect("no holder panics");
        // Checked under the lock, so that this never restarts the clock that the fence has just stopped.
        let service = if self.is_fenced() { Service::Interrupted } else { service };
        periods.sample(&mut lessor, service, Instant::now());
    }

    fn is_fenced(&self) -> bool {
        self.replica.tables.members.fence().is_set()
    }

    /// Whether this member has led for an election timeout, which a promotion adds to each lease, without applying an entry of its
    /// term. Until it has, it confirms no renewal. That takes long if its quorum needs a snapshot first.
    fn is_stuck_before_first_entry(&self) -> bool {
        let applied = self.replica.raft.metrics().borrow_watched().last_applied;
        let term = *self.leadership.leading().borrow();
        let waits = term.is_some() && applied.map(|id| term_of(&id)) < term;
        let mut since = self.first_entry_awaited.lock().expect("no holder panics");
        *since = waits.then(|| since.unwrap_or_else(Instant::now));
        since.is_some_and(|since| since.elapsed() >= self.replica.timing.election)
    }

    /// Whether all members know notes of idle leases. A founder that has never started keeps the cluster version down.
    fn may_note(&self) -> bool {
        let knows =
            |id| self.peers.incarnations().of(id).is_none() || self.peers.last_version(id) >= version::LEASE_NOTES;
        self.replica.cluster_version() >= version::LEASE_NOTES || self.peers.known().into_iter().all(knows)
    }

    /// Extends a lease. `None`: no such lease.
    pub(super) async fn renew(&self, id: i64) -> Result<Option<i64>, Unserved> {
        let there = |leader| self.peers.renew_lease(leader, id, self.replica.timing.budget);
        self.ask_leader(|| self.renew_as_leader(id), there).await
    }

    pub(super) async fn time(&self, id: i64) -> Result<Option<LeaseTime>, Unserved> {
        let there = |leader| self.peers.lease_time(leader, id, self.replica.timing.budget);
        self.ask_leader(|| self.lease_time_as_leader(id), there).await
    }

    /// Does here or at the leader what only the leader can do, again until it is confirmed or time is up.
    async fn ask_leader<T, H, R>(&self, here: impl Fn() -> H, there: impl Fn(u64) -> R) -> Result<T, Unserved>
    where
        H: Future<Output = Option<T>>,
        R: Future<Output = Option<T>>,
    {
        let before = self.leadership.named_leader();
        let ask = async {
            loop {
                let leader = self.leadership.wait_for_leader().await;
                let news = self.leadership.news(READ_RETRY_MAX);
                let asked = async { if leader == self.replica.me { here().await } else { there(leader).await } };
                let answer = tokio::select! {
                    biased;
                    answer = asked => answer,
                    _ = self.leadership.wait_for_leader_other_than(leader) => continue,
                };
                match answer {
                    Some(answer) => return answer,
                    None => news.await,
                }
            }
        };
        let extension = || self.replica.leaders_time_for_deletes();
        let answer = timeout_with_extension(self.replica.timing.budget, extension, std::pin::pin!(ask)).await;
        answer.map_err(|_| match self.leadership.live_leader() {
            None => Unserved::NoLeader,
            Some(_) => self.leadership.timed_out(before),
        })
    }

    /// Proves that this member leads now, and has applied all that is committed and concerns the lease `id`.
    async fn barrier_for(&self, id: i64) -> bool {
        let Some((end, term)) = self.reads.prove_lead().await else { return false };
        // A leader whose apply stalls for another reason has to hand over, and must not look as if it served.
        let is_in_large_delete = !self.replica.time_for_deletes().is_zero();
        let is_current = (is_in_large_delete && self.may_overtake_apply(id, end, term).await)
            || matches!(timeout(self.replica.timing.election, self.replica.wait_applied(end)).await, Ok(Ok(())));
        is_current && self.reads.still_leads(term)
    }

    async fn may_overtake_apply(&self, id: i64, end: u64, term: u64) -> bool {
        let is_own_term =
            self.replica.raft.metrics().borrow_watched().last_applied.is_some_and(|it| term_of(&it) == term);
        let applied = self.replica.applied();
        let exists = self.replica.tables.lessor.lock().expect("no holder panics").exists(id);
        is_own_term && exists && self.unapplied.spare(id, applied..end).await
    }

    /// Renews a lease, where this member proves that it leads. `Some(None)`: no such lease, or its end is applied.
    pub(super) async fn renew_as_leader(&self, id: i64) -> Option<Option<i64>> {
        // It must not run out while the renewal waits. To extend a lease is safe without proof; to report that is not.
        if self.leadership.leads() && !planted::is(Bug::LeasesAgeUnserved) {
            self.replica.tables.lessor.lock().expect("no holder panics").renew(id, Instant::now());
        }
        if !self.barrier_for(id).await || self.is_fenced() {
            return None;
        }
        let renewed = self.replica.tables.lessor.lock().expect("no holder panics").renew(id, Instant::now());
        let Some(renewed) = renewed else {
            return lease::is_gone(&self.replica.tables.lessor, id).await.then_some(None);
        };
        if renewed.clears_checkpoint {
            fail::fail_point!("beforeCheckpointInLeaseRenew");
            let _waiting = Arc::clone(&self.waiting_renewals);
            let checkpointing = self.replica.tables.lessor.lock().expect("no holder panics").checkpointing();
            drop(checkpointing.read().await);
            let checkpoints = vec![fairlead_proto::served::etcdserverpb::LeaseCheckpoint { id, remaining_ttl: 0 }];
            let request = fairlead_proto::served::etcdserverpb::LeaseCheckpointRequest { checkpoints };
            let failure = match self.writes.propose(Command::LeaseCheckpoint(request)).await {
                Ok(outcome) => outcome.err().map(|refusal| refusal.to_string()),
                Err(error) => Some(error.to_string()),
            };
            if let Some(error) = failure {
                tracing::warn!(target: "lease", lease = %format_args!("{id:016x}"), %error, "failed to clear the lease checkpoint");
                // The next leader would give less than what was acknowledged here.
                return None;
            }
        }
        Some(Some(renewed.ttl))
    }

    /// A lease's time, where this member proves that it leads.
    pub(super) async fn lease_time_as_leader(&self, id: i64) -> Option<Option<LeaseTime>> {
        if !self.barrier_for(id).await || self.is_fenced() {
            return None;
        }
        let lessor = self.replica.tables.lessor.lock().expect("no holder panics");
        let time = lessor.remaining(id, Instant::now());
        Some(time.map(|(remaining, granted)| LeaseTime { remaining, granted }))
    }
}
