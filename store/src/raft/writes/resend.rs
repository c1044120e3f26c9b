//! Brings batches into the log in order and exactly once, across broken connections and changes of leader.
//!
//! Each attempt is bound to a term, whose leader appends the batch at most once (`appender`). So within a term, a call
//! whose outcome is unknown is simply repeated. The terms in a log never decrease: once this member has applied an entry of a
//! later term without meeting the batch, no attempt of the earlier term can commit, and the batch goes to the new leader.
//! No clock and no failure detector takes part.
//!
//! A batch enters a term only after the batches before it have, or have ended. Each attempt names the last of those that is still
//! in flight, and the leader keeps that order (`sequence`). So a term commits a prefix of them, and the rest move on in order.
//!
//! The outcome stays unknown if a snapshot was installed meanwhile, or if the leader is of 0.3.0 or earlier, which binds nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::watch;

use super::Writes;
use super::appender;
use crate::planted::{self, NamedBug};
use crate::raft::peers::Forwarded;
use crate::raft::peers::messages::Term;
use crate::raft::peers::{Binding, NotProposed};

/// The pause between two attempts in one term doubles from the first to the second, unless there is news of a leader.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_millis(100);

/// What became of a batch.
pub(super) enum Submitted {
    /// Applied here, or no client waits for it any more.
    Resolved,
    Unknown,
    /// Committed, but a snapshot came in place of the entry.
    Covered,
    Dead,
}

/// Sends the batches of one member.
#[derive(Default)]
pub(super) struct Sender(watch::Sender<InFlight>);

#[derive(Default)]
struct InFlight {
    /// The last term that each batch was sent in, by its number; 0 before its first attempt. Bounded by `window`.
    terms: BTreeMap<u64, u64>,
    /// A term whose leader has responded that it cannot bind an attempt.
    unbound_term: Option<u64>,
}

impl InFlight {
    /// How `batch` may be sent in `term`; `None` while it has to wait for an earlier one.
    fn turn(&self, batch: u64, term: u64) -> Option<Turn> {
        let before = self.terms.range(..batch).next_back();
        if self.unbound_term == Some(term) {
            return before.is_none().then_some(Turn::Unbound);
        }
        match before {
            Some((after, sent_in)) if *sent_in >= term => Some(Turn::Bound(Binding { term, after: *after })),
            Some(_) if !planted::is(NamedBug::ResendOutOfOrder) => None,
            _ => Some(Turn::Bound(Binding { term, after: 0 })),
        }
    }
}

#[derive(Clone, Copy)]
enum Turn {
    Bound(Binding),
    Unbound,
}

/// A batch's place in the order. Later batches no longer wait for it once this is dropped.
pub(super) struct Place<'a> {
    in_flight: &'a watch::Sender<InFlight>,
    pub(super) batch: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.in_flight.send_modify(|it| _ = it.terms.remove(&self.batch));
    }
}

impl Sender {
    /// Call in the order of the batches' numbers.
    pub(super) fn place(&self, batch: u64) -> Place<'_> {
        self.0.send_modify(|it| _ = it.terms.insert(batch, 0));
        Place { in_flight: &self.0, batch }
    }

    /// Whether the leader of `term` takes only one batch at a time.
    pub(super) fn is_unbound(&self, term: u64) -> bool {
        self.0.borrow().unbound_term == Some(term)
    }
}

impl Place<'_> {
    /// Returns when `applied` has fired, or the outcome cannot be known. The caller sets the deadline.
    pub(super) async fn submit(&self, writes: &Writes, entry: Bytes, mut applied: oneshot::Receiver<()>) -> Submitted {
        let answers = &writes.replica.answers;
        loop {
            let (term, installed) = (writes.leadership.wait_for_term(&|_| true).await, answers.last_installed());
            match self.send_in_term(writes, term, &entry).await {
                Ok(Forwarded::Committed(index)) => {
                    return tokio::select! {
                        biased;
                        // An error: the batch was swept, since nobody waits for it.
                        _ = &mut applied => Submitted::Resolved,
                        () = answers.covered(index) => Submitted::Covered,
                    };
                }
                Ok(Forwarded::NotAppended) => continue,
                Ok(Forwarded::Unknown) if planted::is(NamedBug::ResendUnproven) => continue,
                Ok(Forwarded::Unknown) => {}
                Err(end) => return end,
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
            if answers.last_installed() != installed && !planted::is(NamedBug::ResendOverSnapshot) {
                return Submitted::Unknown;
            }
            tracing::info!(target: "raft", term = term.number, "a batch of writes was lost with its term");
        }
    }

    /// Tries until the batch is committed or the term is over. `NotAppended` holds for all attempts, and `Unknown` only for
    /// attempts that were bound.
    async fn send_in_term(&self, writes: &Writes, term: Term, entry: &Bytes) -> Result<Forwarded, Submitted> {
        let (mut so_far, mut pause) = (Forwarded::NotAppended, RETRY_MIN);
        while let Some(turn) = self.wait_for_turn(writes, term).await {
            if !writes.replica.answers.is_awaited(self.batch) {
                return Err(Submitted::Resolved);
            }
            self.in_flight.send_if_modified(|it| it.terms.insert(self.batch, term.number) != Some(term.number));
            let (news, is_bound) = (writes.leadership.news(pause), matches!(turn, Turn::Bound(_)));
            match attempt(writes, term, turn, entry.clone()).await {
                Ok(committed @ Forwarded::Committed(_)) => return Ok(committed),
                Ok(Forwarded::NotAppended) => {}
                Ok(Forwarded::Unknown) if is_bound => so_far = Forwarded::Unknown,
                Err(NotProposed::Unsupported) if is_bound => {
                    self.in_flight.send_modify(|it| it.unbound_term = Some(term.number));
                    if so_far == Forwarded::NotAppended {
                        continue;
                    }
                    return Err(Submitted::Unknown);
                }
                Err(NotProposed::Dead) => return Err(Submitted::Dead),
                Ok(Forwarded::Unknown) | Err(_) => return Err(Submitted::Unknown),
            }
            if writes.leadership.named_term() == Some(term) {
                news.await;
            }
            pause = RETRY_MAX.min(2 * pause);
        }
        Ok(so_far)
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
            tokio::time::sleep(2 * writes.replica.timing.heartbeat).await;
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
        let [first, second, _third] = [1, 2, 3].map(|batch| sender.place(batch));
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
