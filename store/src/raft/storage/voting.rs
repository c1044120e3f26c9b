//! Saves this member's vote, and decides when it stays out of elections: after a slow sync, beside a rival, and after a rollback.
//!
//! **Slow syncs.** openraft's election timer runs while a vote is written. On a slow disk it has expired before the vote is
//! sent, and each election would start the next. So elections pause for as long as the other voters need with a similar disk.
//!
//! **Rivals.** openraft's election timers differ by at most 450 ms at the default flags. Far members would therefore pass each
//! other's pre-votes and split the vote, again and again. So of two such rivals, one waits for the other's request for its vote.
//!
//! **Rollbacks.** A member that starts from an old copy of its disk lacks entries that it acknowledged, and its vote could
//! elect a leader that lacks them too. A leader's calls name the last entry that the member acknowledged. Until its log
//! reaches that entry again, it votes as if it still had it, and does not campaign.
//! A member that knows its directory to be a copy abstains until it has learnt what it may have acknowledged.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep};

use super::Replica;
use super::log_store::from_log;
use crate::base::simulated;
use crate::raft::base::timing::Timing;
use crate::raft::base::types::{LogId, Vote, VoteRequest, VoteResponse, term_of};
use crate::raft::base::wire;
use crate::storage::log::{self, Log};

/// Shared by the log store, the network and the node.
pub(crate) struct Voting {
    log: Log,
    timing: Timing,
    record: Mutex<Record>,
    pauses: Mutex<usize>,
    is_stopping: AtomicBool,
    abstains: AtomicBool,
    /// When this member last granted a pre-vote to a candidate that goes first.
    rival_seen: Mutex<Option<Instant>>,
    replica: OnceLock<Weak<Replica>>,
}

/// The content of the log's vote record.
#[derive(Default)]
struct Record {
    vote: Option<Vote>,
    /// An acknowledged entry that the log does not reach. It follows the vote, where earlier releases ignore it.
    forgotten: Option<LogId>,
}

impl Record {
    fn decode(mut bytes: Bytes) -> Result<Self, wire::Error> {
        let vote = Some(wire::get_vote(&mut bytes)?);
        let forgotten = if bytes.is_empty() { None } else { wire::get_log_id(&mut bytes)? };
        Ok(Self { vote, forgotten })
    }

    fn encode(&self) -> Option<Bytes> {
        let mut bytes = BytesMut::new();
        wire::put_vote(self.vote.as_ref()?, &mut bytes);
        if self.forgotten.is_some() {
            wire::put_log_id(self.forgotten.as_ref(), &mut bytes);
        }
        Some(bytes.freeze())
    }

    fn term(&self) -> Option<u64> {
        self.vote.map(|vote| vote.leader_id.term)
    }
}

/// While one exists, the member starts no election and grants no pre-vote.
pub(crate) struct Pause(Arc<Voting>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.count_pauses(-1);
    }
}

impl Pause {
    /// Ends the pause after twice `sync`, which is another member's sync and the one that it may have to wait for, and a random
    /// part of `spread` more.
    pub(crate) async fn end_after(self, sync: Duration, spread: u64) {
        let percent = 200 + u32::try_from(simulated::number() % (100 * spread)).unwrap_or(0);
        sleep(sync.min(self.0.timing.election) * percent / 100).await;
    }
}

impl Voting {
    pub(crate) fn new(log: Log, timing: Timing) -> Result<Arc<Self>, wire::Error> {
        let record = Mutex::new(log.state().vote.map(Record::decode).transpose()?.unwrap_or_default());
        let (pauses, is_stopping, abstains, rival_seen, replica) = Default::default();
        Ok(Arc::new(Self { log, timing, record, pauses, is_stopping, abstains, rival_seen, replica }))
    }

    /// Call before openraft runs.
    pub(crate) fn attach(&self, replica: &Arc<Replica>) {
        self.replica.get_or_init(|| Arc::downgrade(replica));
    }

    /// The age of the leader's lease: the time since it sent the last message that a quorum has acknowledged.
    pub(crate) fn since_quorum(&self) -> Option<Duration> {
        let metrics = self.replica.get()?.upgrade()?.raft.metrics();
        let acknowledged = metrics.borrow_watched().last_quorum_acked?;
        Some(acknowledged.elapsed())
    }

    fn last_log_id(&self) -> Option<LogId> {
        let state = self.log.state();
        state.last.or(state.purged).map(from_log)
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        let mut record = self.record.lock().expect("no holder panics");
        record.forgotten = record.forgotten.filter(|id| self.last_log_id() < Some(*id));
        record
    }

    /// Queues the record at once, so that the caller's lock orders the writes. The future resolves when it is durable.
    fn write(&self, record: &Record) -> Result<Option<BoxFuture<'_, Result<(), log::Error>>>, log::Error> {
        let Some(bytes) = record.encode() else { return Ok(None) };
        let mut durable = self.log.save_vote(bytes).boxed();
        match (&mut durable).now_or_never() {
            Some(result) => result.map(|()| None),
            None => Ok(Some(durable)),
        }
    }

    /// Returns when the term and this member's choice in it are durable.
    pub(super) async fn save(self: &Arc<Self>, vote: Vote) -> Result<(), log::Error> {
        let durable = {
            let mut record = self.record();
            // Raft does not need the winner of a term on disk, and a new leader that waited for it would be silent meanwhile.
            let names_winner = vote.committed && record.term() == Some(vote.leader_id.term);
            record.vote = Some(vote);
            self.write(&record)?.filter(|_| !names_winner)
        };
        let Some(durable) = durable else { return Ok(()) };
        let began = Instant::now();
        durable.await?;
        // openraft checks its timer only after this call.
        let sync = began.elapsed();
        if sync >= self.timing.election / 10 {
            // Without a pre-vote, all members that time out within one sync of each other become candidates.
            let spread = if self.timing.pre_vote { 1 } else { 6 };
            drop(fairlead_task::spawn(self.pause().end_after(sync, spread)));
        }
        Ok(())
    }

    pub(crate) fn pause(self: &Arc<Self>) -> Pause {
        self.count_pauses(1);
        Pause(Arc::clone(self))
    }

    fn count_pauses(&self, change: isize) {
        let mut pauses = self.pauses.lock().expect("no holder panics");
        *pauses = pauses.saturating_add_signed(change);
        if let Some(replica) = self.replica.get().and_then(Weak::upgrade) {
            replica.raft.runtime_config().elect(*pauses == 0 && !self.is_stopping());
        }
    }

    /// Records a pre-vote that the member `me` has granted. The longer log goes first, and then the lower id.
    pub(crate) fn granted_pre_vote(&self, me: u64, request: &VoteRequest) {
        if request.last_log_id > self.last_log_id() || request.vote.leader_id.voted_for < me {
            *self.rival_seen.lock().expect("no holder panics") = Some(Instant::now());
        }
    }

    /// Holds the response to an own pre-vote for two more round trips, if a rival's was granted during the call or just before it.
    pub(crate) async fn give_way(&self, call_began: Instant) {
        let round_trip = call_began.elapsed();
        let rival_seen = *self.rival_seen.lock().expect("no holder panics");
        if rival_seen.is_some_and(|at| at + round_trip >= call_began) {
            sleep(2 * round_trip).await;
        }
    }

    /// Turns the election timer off for good.
    pub(crate) fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.count_pauses(0);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(crate) fn is_paused(&self) -> bool {
        *self.pauses.lock().expect("no holder panics") > 0
    }

    /// A peer reports that this member acknowledged `id` while that peer led the entry's term.
    pub(crate) fn check_acknowledged(&self, id: LogId) {
        let mut record = self.record();
        let last = self.last_log_id();
        // The leader of a later term may have removed the entry.
        if last.max(record.forgotten) >= Some(id) || record.term() > Some(term_of(&id)) {
            return;
        }
        tracing::warn!(
            target: "raft",
            acknowledged_index = id.index(),
            last_index = last.map(|last| last.index()),
            "this member has lost entries that it acknowledged: was its disk rolled back? It will catch up from the leader"
        );
        record.forgotten = Some(id);
        // A log that fails ends the member.
        drop(self.write(&record));
    }

    pub(crate) fn abstain(&self) {
        self.abstains.store(true, Ordering::Release);
    }

    pub(crate) fn abstains(&self) -> bool {
        self.abstains.load(Ordering::Acquire)
    }

    /// The member may have acknowledged entries up to `acknowledged`.
    pub(crate) fn end_abstention(&self, acknowledged: Option<LogId>) {
        let mut record = self.record();
        // It stays in memory: after a restart the directory is still a copy, unless the member has caught up.
        record.forgotten = record.forgotten.max(acknowledged);
        self.abstains.store(false, Ordering::Release);
    }

    pub(crate) fn may_campaign(&self) -> bool {
        !self.abstains() && self.record().forgotten.is_none()
    }

    /// The response to a candidate whose log does not reach an entry that this member has forgotten, or may have.
    pub(crate) fn reject_if_behind(&self, request: &VoteRequest) -> Option<VoteResponse> {
        let record = self.record();
        let vote = record.vote.unwrap_or(Vote::new(0, 0));
        let is_rejected = self.abstains() || request.last_log_id < record.forgotten;
        is_rejected.then(|| VoteResponse::new(vote, record.forgotten.max(self.last_log_id()), false))
    }
}
