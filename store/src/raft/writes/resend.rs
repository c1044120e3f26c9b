//! Brings batches into the log in order and exactly once, across broken connections and changes of leader.
//!
//! This file does the calls and the waiting; `rules` decides.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::watch;

use super::Writes;
use super::appender;
use super::rules::{self, Attempts, InFlight, Next, Submitted, Turn};
use crate::raft::peers::Forwarded;
use crate::raft::peers::NotProposed;
use crate::raft::peers::messages::Term;

/// The pause between two attempts in one term doubles from the first to the second, unless there is news of a leader.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(100);
/// How long a deposed leader that takes one batch at a time may still respond.
const LATE_RESPONSE_HEARTBEATS: u32 = 2;

/// Sends the batches of one member.
#[derive(Default)]
pub(super) struct Sender(watch::Sender<InFlight>);

/// A batch's place in the order. Later batches no longer wait for it once this is dropped.
pub(super) struct InFlightBatch<'a> {
    in_flight: &'a watch::Sender<InFlight>,
    pub(super) batch: u64,
}

impl Drop for InFlightBatch<'_> {
    fn drop(&mut self) {
        self.in_flight.send_modify(|it| _ = it.terms.remove(&self.batch));
    }
}

impl Sender {
    /// Call in the order of the batches' numbers.
    pub(super) fn register(&self, batch: u64) -> InFlightBatch<'_> {
        self.0.send_modify(|it| _ = it.terms.insert(batch, 0));
        InFlightBatch { in_flight: &self.0, batch }
    }

    /// Whether the leader of `term` takes only one batch at a time.
    pub(super) fn is_unbound(&self, term: u64) -> bool {
        self.0.borrow().unbound_term == Some(term)
    }
}

impl InFlightBatch<'_> {
    /// Returns when `applied` has fired, or the outcome cannot be known. The caller sets the deadline.
    pub(super) async fn submit(
        &self,
        writes: &Writes,
        (entry, is_tracked): (Bytes, bool),
        mut applied: oneshot::Receiver<()>,
    ) -> Submitted {
        let answers = &writes.replica.answers;
        loop {
            let term = writes.leadership.wait_for_term(&|_| true).await;
            let installed = answers.last_installed();
            let mut attempts = Attempts::default();
            match self.send_in_term(writes, term, &entry, &mut attempts).await {
                Next::Await(index) => {
                    return tokio::select! {
                        biased;
                        // An error: the batch was swept, since nobody waits for it.
                        _ = &mut applied => Submitted::Resolved,
                        () = answers.covered(index) => Submitted::Covered,
                    };
                }
                Next::End(end) => return end,
                Next::Send | Next::SendUnbound if attempts.need_proof() => {}
                Next::Send | Next::SendUnbound => continue,
            }
            let mut applied_term = answers.watch_term();
            tokio::select! {
                biased;
                _ = &mut applied => return Submitted::Resolved,
                _ = applied_term.wait_for(|applied| *applied > term.number) => {}
            }
            // Apply may have done both between the two polls above.
            if applied.try_recv() != Err(TryRecvError::Empty) {
                return Submitted::Resolved;
            }
            if !rules::resends(answers.last_installed() != installed, is_tracked) {
                return Submitted::Unknown;
            }
            tracing::info!(target: "raft", term = term.number, "a batch of writes was lost with its term");
        }
    }

    /// Tries until the batch is committed or has ended. `Send`: the term is over.
    async fn send_in_term(&self, writes: &Writes, term: Term, entry: &Bytes, attempts: &mut Attempts) -> Next {
        let mut pause = RETRY_MIN;
        while let Some(turn) = self.wait_for_turn(writes, term).await {
            if !writes.replica.answers.is_awaited(self.batch) {
                return Next::End(Submitted::Resolved);
            }
            self.in_flight.send_if_modified(|it| it.terms.insert(self.batch, term.number) != Some(term.number));
            let news = writes.leadership.news(pause);
            let result = attempt(writes, term, turn, entry.clone()).await;
            if result == Err(NotProposed::Unsupported) && turn != Turn::Unbound {
                self.in_flight.send_modify(|it| it.unbound_term = Some(term.number));
            }
            match attempts.respond(turn, &result) {
                Next::Send => {}
                Next::SendUnbound => continue,
                done => return done,
            }
            if writes.leadership.named_term() == Some(term) {
                news.await;
            }
            pause = RETRY_MAX.min(2 * pause);
        }
        Next::Send
    }

    /// `None` if the term is over.
    async fn wait_for_turn(&self, writes: &Writes, term: Term) -> Option<Turn> {
        let mut changes = self.in_flight.subscribe();
        while writes.leadership.named_term() == Some(term) {
            if let Some(turn) = changes.borrow_and_update().turn(self.batch, term.number) {
                return Some(turn);
            }
            changes.changed().await.ok()?;
        }
        None
    }
}

async fn attempt(writes: &Writes, term: Term, turn: Turn, entry: Bytes) -> Result<Forwarded, NotProposed> {
    let sent = async {
        match (turn, term.leader == writes.replica.me) {
            (Turn::Bound(binding), true) => appender::append_once(writes, binding, entry).await,
            (Turn::Bound(binding), false) => writes.peers.propose(term.leader, Some(binding), entry).await,
            (Turn::Unbound, true) => appender::append(writes, entry).await,
            (Turn::Unbound, false) => writes.peers.propose(term.leader, None, entry).await,
        }
    };
    let superseded = async {
        writes.leadership.wait_for_term(&|named| named.number > term.number).await;
        if matches!(turn, Turn::Unbound) {
            // Only its response can allow another attempt.
            tokio::time::sleep(LATE_RESPONSE_HEARTBEATS * writes.replica.timing.heartbeat).await;
        }
    };
    // A leader that hangs never responds.
    tokio::select! {
        biased;
        outcome = sent => outcome,
        () = superseded => Ok(Forwarded::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The batch that `batch` is sent after in `term`, if its turn has come.
    fn after(sender: &Sender, batch: u64, term: u64) -> Option<u64> {
        Some(match sender.0.borrow().turn(batch, term)? {
            Turn::Bound(binding) => binding.after,
            Turn::Unbound => 0,
        })
    }

    #[test]
    fn batch_follows_the_last_earlier_one_that_is_still_in_flight() {
        let sender = Sender::default();
        let [first, second, _third] = [1, 2, 3].map(|batch| sender.register(batch));
        sender.0.send_modify(|it| it.terms.extend([(1, 5), (2, 5)]));
        assert_eq!([after(&sender, 3, 5), after(&sender, 3, 6), after(&sender, 1, 6)], [Some(2), None, Some(0)]);
        drop(second);
        assert_eq!(after(&sender, 3, 5), Some(1));
        sender.0.send_modify(|it| it.unbound_term = Some(5));
        assert_eq!(after(&sender, 3, 5), None, "a leader that binds nothing gets one at a time");
        drop(first);
        assert_eq!(after(&sender, 3, 5), Some(0));
    }
}
