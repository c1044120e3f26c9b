//! Brings a batch into the log exactly once, across broken connections and changes of leader.
//!
//! Each attempt is bound to a term, whose leader appends the batch at most once (`appender`). So within a term, a call
//! whose outcome is unknown is simply repeated. The terms in a log never decrease: once this member has applied an entry of a
//! later term without meeting the batch, no attempt of the earlier term can commit, and the batch goes to the new leader.
//! No clock and no failure detector takes part.
//!
//! The outcome stays unknown if a snapshot was installed meanwhile, or if the leader is of 0.3.0 or earlier, which binds nothing.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::appender::{self, NotProposed};
use super::leader::Term;
use super::network::Forwarded;
use super::node::Node;
use crate::planted::{self, NamedBug};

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

/// Sends the batches of one member, one at a time.
#[derive(Default)]
pub(super) struct Sender {
    /// A term whose leader has responded that it cannot bind an attempt.
    unbound_term: Option<u64>,
}

impl Sender {
    /// Returns when `applied` has fired, or the outcome cannot be known. The caller sets the deadline.
    pub(super) async fn submit(
        &mut self,
        node: &Node,
        batch: u64,
        entry: Bytes,
        mut applied: oneshot::Receiver<()>,
    ) -> Submitted {
        let answers = node.answers();
        loop {
            let (term, installed) = (node.wait_for_term(&|_| true).await, answers.last_installed());
            match self.send_in_term(node, term, batch, &entry).await {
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
    async fn send_in_term(
        &mut self,
        node: &Node,
        term: Term,
        batch: u64,
        entry: &Bytes,
    ) -> Result<Forwarded, Submitted> {
        let (mut so_far, mut pause) = (Forwarded::NotAppended, RETRY_MIN);
        while node.named_term() == Some(term) {
            if !node.answers().is_awaited(batch) {
                return Err(Submitted::Resolved);
            }
            let (news, is_bound) = (node.news(pause), self.unbound_term != Some(term.number));
            match attempt(node, term, is_bound, entry.clone()).await {
                Ok(committed @ Forwarded::Committed(_)) => return Ok(committed),
                Ok(Forwarded::NotAppended) => {}
                Ok(Forwarded::Unknown) if is_bound => so_far = Forwarded::Unknown,
                Err(NotProposed::Unsupported) if is_bound => {
                    self.unbound_term = Some(term.number);
                    if so_far == Forwarded::NotAppended {
                        continue;
                    }
                    return Err(Submitted::Unknown);
                }
                Err(NotProposed::Dead) => return Err(Submitted::Dead),
                Ok(Forwarded::Unknown) | Err(_) => return Err(Submitted::Unknown),
            }
            if node.named_term() == Some(term) {
                news.await;
            }
            pause = RETRY_MAX.min(2 * pause);
        }
        Ok(so_far)
    }
}

async fn attempt(node: &Node, term: Term, is_bound: bool, entry: Bytes) -> Result<Forwarded, NotProposed> {
    let sent = async {
        if term.leader == node.identity().member {
            return appender::append_once(node, term.number, entry).await;
        }
        node.peers().propose(term.leader, is_bound.then_some(term.number), entry).await
    };
    let superseded = async {
        node.wait_for_term(&|named| named.number > term.number).await;
        if !is_bound {
            // Only its response can allow another attempt.
            tokio::time::sleep(2 * node.timing().heartbeat).await;
        }
    };
    // A leader that hangs never responds.
    tokio::select! {
        biased;
        outcome = sent => outcome,
        () = superseded => Ok(Forwarded::Unknown),
    }
}
