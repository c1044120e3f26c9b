//! What a leader remembers of one member process in one term, to append its batches in order and each at most once.
//!
//! Calls may overtake each other, so each names the batch that must precede its own, and waits for that. Batch numbers in the
//! log only grow: a batch that comes after a later one has been given up by its sender, or is in the log already.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::{BoxFuture, Shared};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

use super::appender::Outcome;
use super::rules::{self, Arrival};
use super::window::BATCHES_MAX;
use crate::raft::base::types::LogId;
use crate::raft::peers::Forwarded;
use crate::raft::peers::NotProposed;

/// The leader's log, as one call uses it.
pub(super) trait Log {
    /// Queues the call's batch. Nothing is queued if this is cancelled.
    async fn write(&self) -> Result<Write, NotProposed>;
    /// Waits until everything that is queued has been appended or rejected.
    async fn barrier(&self) -> Result<(), NotProposed>;
}

/// A batch that was queued.
pub(super) struct Write {
    /// Has a value once it is committed, and is closed if it has ended otherwise.
    pub(super) committed: oneshot::Receiver<LogId>,
    pub(super) outcome: Shared<BoxFuture<'static, Outcome>>,
}

/// The batches of one member process.
#[derive(Default)]
pub(super) struct Sequence {
    writes: Mutex<Recent>,
    written: Notify,
}

#[derive(Default)]
struct Recent {
    /// The last [`BATCHES_MAX`] by their numbers, which ascend.
    recent: VecDeque<(u64, Write)>,
    /// The last one may yet turn out to be rejected.
    is_unsettled: bool,
}

impl Recent {
    /// Forgets the last write if it was rejected. A leader whose lease has lapsed rejects one write and may accept the next.
    async fn settle(&mut self, log: &impl Log) -> Result<(), NotProposed> {
        let Some((_, last)) = self.recent.back_mut().filter(|_| self.is_unsettled) else { return Ok(()) };
        let mut committed = last.committed.try_recv();
        if committed == Err(TryRecvError::Empty) {
            log.barrier().await?;
            committed = last.committed.try_recv();
        }
        if committed == Err(TryRecvError::Closed) && last.outcome.clone().await == Ok(Forwarded::NotAppended) {
            self.recent.pop_back();
        }
        self.is_unsettled = false;
        Ok(())
    }

    fn last(&self) -> u64 {
        self.recent.back().map_or(0, |(batch, _)| *batch)
    }

    fn find(&self, batch: u64) -> Option<&Write> {
        self.recent.iter().rev().find_map(|(number, write)| (*number == batch).then_some(write))
    }

    fn push(&mut self, batch: u64, write: Write) {
        if self.recent.len() == BATCHES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((batch, write));
        self.is_unsettled = true;
    }
}

impl Sequence {
    /// Appends `batch` unless it has been, once the batch `after` has been; 0 names none. Gives up on that after `patience`.
    pub(super) async fn append(&self, log: &impl Log, batch: u64, after: u64, patience: Duration) -> Outcome {
        let deadline = Instant::now() + patience;
        let outcome = loop {
            let written = self.written.notified();
            let mut writes = self.writes.lock().await;
            writes.settle(log).await?;
            match rules::arrival(batch, after, writes.last()) {
                Arrival::Passed => {
                    let Some(earlier) = writes.find(batch) else { return Ok(Forwarded::Unknown) };
                    break earlier.outcome.clone();
                }
                Arrival::Due => {
                    let write = log.write().await?;
                    let outcome = write.outcome.clone();
                    writes.push(batch, write);
                    self.written.notify_waiters();
                    break outcome;
                }
                Arrival::Early => {}
            }
            drop(writes);
            if timeout_at(deadline, written).await.is_err() {
                return Ok(Forwarded::NotAppended);
            }
        };
        outcome.await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use Forwarded::{Committed, NotAppended, Unknown};
    use futures::FutureExt as _;
    use futures::future::join_all;
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::raft::base::types::log_id;

    const PATIENCE: Duration = Duration::from_millis(100);

    type Responder = (oneshot::Sender<LogId>, oneshot::Sender<Forwarded>);

    /// Like openraft, it takes a write at once and decides on it later.
    #[derive(Default)]
    struct Leader {
        sequence: Sequence,
        queued: RefCell<Vec<(u64, Responder)>>,
        uncommitted: RefCell<Vec<(u64, Responder)>>,
        log: RefCell<Vec<u64>>,
        rejections: Cell<u32>,
    }

    impl Log for (&Leader, u64) {
        async fn write(&self) -> Result<Write, NotProposed> {
            let ((commit, committed), (complete, outcome)) = (oneshot::channel(), oneshot::channel());
            self.0.queued.borrow_mut().push((self.1, (commit, complete)));
            Ok(Write { committed, outcome: outcome.map(|outcome| Ok(outcome.unwrap())).boxed().shared() })
        }

        async fn barrier(&self) -> Result<(), NotProposed> {
            self.0.decide();
            Ok(())
        }
    }

    impl Leader {
        fn decide(&self) {
            for (batch, responder) in self.queued.take() {
                if self.rejections.replace(self.rejections.get().saturating_sub(1)) > 0 {
                    responder.1.send(NotAppended).unwrap();
                } else {
                    self.log.borrow_mut().push(batch);
                    self.uncommitted.borrow_mut().push((self.log.borrow().len() as u64, responder));
                }
            }
        }

        /// The outcomes of calls, as (batch, after), that arrive in this order before anything is committed.
        async fn calls(&self, calls: &[(u64, u64)]) -> Vec<Forwarded> {
            let call = async |&(batch, after)| self.sequence.append(&(self, batch), batch, after, PATIENCE).await;
            let commit = async {
                sleep(PATIENCE / 2).await;
                self.decide();
                for (index, (commit, complete)) in self.uncommitted.take() {
                    commit.send(log_id(1, index)).ok();
                    complete.send(Committed(index)).unwrap();
                }
            };
            tokio::join!(join_all(calls.iter().map(call)), commit).0.into_iter().map(Result::unwrap).collect()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_overtake_or_repeat_each_other_are_appended_in_order_and_once() {
        let leader = Leader::default();
        let outcomes = leader.calls(&[(3, 2), (2, 1), (3, 2), (1, 0), (1, 0)]).await;
        assert_eq!(outcomes, [3, 2, 3, 1, 1].map(Committed));
        assert_eq!(leader.calls(&[(2, 0), (4, 3), (1, 0)]).await, [2, 4, 1].map(Committed));
        assert_eq!(leader.log.take(), [1, 2, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn batch_that_was_given_up_neither_blocks_later_ones_nor_follows_them() {
        let leader = Leader::default();
        assert_eq!(leader.calls(&[(2, 1)]).await, [NotAppended]);
        assert_eq!(leader.calls(&[(2, 0), (1, 0)]).await, [Committed(1), Unknown]);
        assert_eq!(leader.log.take(), [2]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_batch_passes_one_that_was_rejected() {
        let leader = Leader { rejections: Cell::new(1), ..Leader::default() };
        assert_eq!(leader.calls(&[(1, 0), (2, 1)]).await, [NotAppended; 2]);
        assert_eq!(leader.calls(&[(2, 1), (1, 0)]).await, [2, 1].map(Committed));
        assert_eq!(leader.log.take(), [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn batch_outlives_the_call_that_brought_it() {
        let leader = Leader::default();
        timeout(PATIENCE, leader.sequence.append(&(&leader, 1), 1, 0, PATIENCE)).await.unwrap_err();
        assert_eq!(leader.calls(&[(2, 1), (1, 0)]).await, [2, 1].map(Committed));
        assert_eq!(leader.log.take(), [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn batch_whose_outcome_is_forgotten_is_not_appended_again() {
        let leader = Leader::default();
        let batches = 1..=BATCHES_MAX as u64 + 1;
        for batch in batches.clone() {
            leader.calls(&[(batch, 0)]).await;
        }
        assert_eq!(leader.calls(&[(1, 0), (2, 0)]).await, [Unknown, Committed(2)]);
        assert_eq!(leader.log.take(), Vec::from_iter(batches));
    }
}
