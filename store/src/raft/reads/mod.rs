//! ReadIndex: the index that a linearizable read waits for, and the proof of leadership behind it (Raft dissertation §6.4).
//!
//! ```text
//! read ─▶ Queue ─▶ task ─▶ Rounds ─▶ one stream per peer ─▶ the peer's `Observed` term
//! ```
//! Reads wait in a batch. A round takes the batch and a new sequence number, and only then sends requests. A peer responds
//! with that number and its term, so no response that was sent before a read began can confirm it. No clock takes part in
//! the proof. Neither side goes through openraft's queue or waits for a disk.
//!
//! openraft's own ReadIndex is not used, because the response to its heartbeat waits for the follower's fsync. openraft's leader
//! lease therefore decides only liveness here: when a leader stops accepting writes, and when a vote is granted.

pub(super) mod read_links;
mod rounds;
#[cfg(test)]
mod rounds_test;

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_proto::peer::{ReadReply, ReadRequest, read_reply::Value};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Notify, SetOnce};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::planted::{self, Bug};
use crate::raft::leadership::Leadership;
use crate::raft::peers::Peers;
use crate::raft::storage::Replica;
use crate::state::command::Unserved;
use read_links::ReadLinks;
pub(crate) use rounds::{Event, Transport};
use rounds::{OVERDUE, Rounds, View};

/// The result of a confirmed round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    /// The number of log entries that must be applied before the read.
    pub(crate) index: u64,
    /// The term that this member was proved to lead; `None` if the index came from another member.
    pub(crate) led: Option<u64>,
}

/// The reads that share a round. `None`: the round failed, and they may join another at once.
type Batch = Arc<SetOnce<Option<Proof>>>;

fn complete(batch: &Batch, result: Option<Proof>) {
    let first = batch.set(result).is_ok();
    debug_assert!(first, "a batch belongs to one round");
}

/// The reads that wait for the next round. They share one allocation, however many there are.
#[derive(Default)]
pub(crate) struct Queue {
    state: Mutex<QueueState>,
    opened: Notify,
}

#[derive(Default)]
struct QueueState {
    open: Option<Batch>,
    closed: bool,
}

impl Queue {
    /// Joins the next round, never one that has begun. `None` once the member stops.
    fn join(&self) -> Option<Batch> {
        let mut state = self.state.lock().expect("no holder panics");
        if state.closed {
            return None;
        }
        if state.open.is_none() {
            self.opened.notify_one();
        }
        Some(Arc::clone(state.open.get_or_insert_with(Batch::default)))
    }

    fn take(&self) -> Option<Batch> {
        self.state.lock().expect("no holder panics").open.take()
    }

    fn close(&self) {
        let mut state = self.state.lock().expect("no holder panics");
        state.closed = true;
        if let Some(batch) = state.open.take() {
            complete(&batch, None);
        }
    }
}

/// Linearizable reads, and proofs of leadership. Its one task is [`run`].
pub(crate) struct Reads {
    replica: Arc<Replica>,
    peers: Peers,
    leadership: Arc<Leadership>,
    queue: Queue,
}

impl Reads {
    pub(super) fn new(replica: Arc<Replica>, peers: Peers, leadership: Arc<Leadership>) -> Self {
        Self { replica, peers, leadership, queue: Queue::default() }
    }

    /// Proof that this member leads now and has applied everything acknowledged before.
    pub(super) async fn lead_barrier(&self) -> bool {
        let Some((index, term)) = self.prove_lead().await else { return false };
        let applied = tokio::time::timeout(self.replica.timing.election, self.replica.wait_applied(index)).await;
        matches!(applied, Ok(Ok(()))) && self.still_leads(term)
    }

    /// Proof that this member leads now: the number of entries that include everything acknowledged before, and the term.
    pub(super) async fn prove_lead(&self) -> Option<(u64, u64)> {
        if !self.leadership.leads() {
            return None;
        }
        let Proof { index, led } = timeout(self.round_time_max(), self.read_round()).await.ok()??;
        Some((index, led?))
    }

    /// Among five members, a follower's round includes one of the leader.
    fn round_time_max(&self) -> Duration {
        self.peers.with_distance(self.replica.timing.election)
    }

    pub(super) fn still_leads(&self, term: u64) -> bool {
        self.replica.observed.position().term == term && self.leadership.leads()
    }

    pub(super) async fn barrier(&self) -> Result<(), Unserved> {
        loop {
            if let Some(proof) = self.read_round().await {
                return self.replica.wait_applied(proof.index).await;
            }
            if self.replica.shutdown.is_cancelled() {
                return Err(Unserved::Stopped);
            }
            self.replica.metrics.server.slow_read_indexes_total.inc();
        }
    }

    /// Waits for the next round. There is none while no leader is known, so the caller sets a deadline.
    async fn read_round(&self) -> Option<Proof> {
        if planted::is(Bug::ReadUnconfirmed) && self.leadership.leads() {
            return Some(Proof { index: self.replica.applied(), led: Some(self.replica.observed.position().term) });
        }
        let batch = self.queue.join()?;
        *batch.wait().await
    }

    /// The read index for another member, if a round proves that this one leads.
    pub(super) async fn read_index_as_leader(&self) -> Option<u64> {
        if self.replica.observed.position().leader != Some(self.replica.me) {
            return None;
        }
        let proof = timeout(self.round_time_max(), self.read_round()).await.ok()??;
        proof.led.map(|_| proof.index)
    }

    /// Responds to a request of the member `from`.
    pub(super) async fn respond_to_round(&self, from: u64, request: ReadRequest) -> ReadReply {
        let value = if request.wants_index {
            match self.read_view().index_confirmed_by(from, request.term) {
                Some(index) => Some(Value::Index(index)),
                None => self.read_index_as_leader().await.map(Value::Index),
            }
        } else {
            Some(Value::Term(self.replica.observed.position().term))
        };
        ReadReply { round: request.round, value }
    }

    fn read_view(&self) -> View {
        let position = self.replica.observed.position();
        let membership = Arc::clone(&self.replica.raft.server_metrics().borrow_watched().membership_config);
        View::new(self.replica.me, position, membership)
    }
}

/// Runs rounds until shutdown.
pub(super) async fn run(reads: Arc<Reads>, shutdown: CancellationToken) {
    let (mut links, mut events) = ReadLinks::new(reads.peers.clone(), reads.replica.timing.election);
    let mut rounds = Rounds::new(reads.replica.timing.election);
    let mut changes = reads.replica.role_changes();
    // One timer that is never cancelled: setting a timer for each round would cost a system call each.
    let (mut tick, mut ticking) = (pin!(sleep(OVERDUE)), false);
    let mut stopped = pin!(shutdown.cancelled());
    loop {
        let event = tokio::select! {
            biased;
            () = &mut stopped => break,
            event = events.recv() => event,
            () = reads.queue.opened.notified() => None,
            () = reads.replica.observed.changed() => None,
            changed = changes.changed() => if changed.is_err() { break } else { None },
            () = &mut tick, if ticking => {
                ticking = false;
                rounds.set_timeout(reads.round_time_max());
                None
            }
        };
        let now = Instant::now();
        rounds.step(now, event, &reads.queue, || reads.read_view(), &mut links);
        if !ticking && rounds.is_busy() {
            tick.as_mut().reset(now + OVERDUE);
            ticking = true;
        }
    }
    // If openraft has ended, the watchdog ends the member. Reads must not retry in a loop until then.
    shutdown.cancelled().await;
    reads.queue.close();
    rounds.fail_through(u64::MAX);
}
