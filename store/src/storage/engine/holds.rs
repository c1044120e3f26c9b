//! Holds: every engine snapshot takes one, and work that frees disk space waits for the holds that are older than it.
//!
//! RocksDB's `DeleteFilesInRange` ignores snapshots, so the engine must not call it while a snapshot can still see the rows.
//! Guarantees: a job runs only after every hold taken before it is released; later holds never delay it; jobs run in order.
//! Does not: block a caller, or guarantee that a job runs. Beyond [`DEFERRED_JOBS_MAX`] the oldest job is discarded.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::planted::{self, Bug};

/// Jobs that may wait. A discarded job only delays freeing space: each compaction covers the ranges of the earlier ones.
const DEFERRED_JOBS_MAX: usize = 32;

/// The open snapshots of one engine, and the jobs that wait for them.
pub(super) struct Holds<J> {
    state: Mutex<State<J>>,
    /// Receives a deferred job when it becomes safe. Called under the lock: it must be quick and take no hold.
    run: Box<dyn Fn(J) + Send + Sync>,
}

struct State<J> {
    /// Incremented by each deferred job.
    epoch: u64,
    /// Number of holds by the epoch in which they were taken.
    open: BTreeMap<u64, usize>,
    /// Each job waits for the holds of its epoch and of earlier ones.
    deferred: VecDeque<(u64, J)>,
}

/// Keeps the files that one snapshot reads. Take it before the snapshot and drop it afterwards.
pub(super) struct Hold<J> {
    holds: Arc<Holds<J>>,
    epoch: u64,
}

impl<J> Holds<J> {
    pub(super) fn new(run: impl Fn(J) + Send + Sync + 'static) -> Arc<Holds<J>> {
        let state = State { epoch: 0, open: BTreeMap::new(), deferred: VecDeque::new() };
        Arc::new(Holds { state: Mutex::new(state), run: Box::new(run) })
    }

    /// Registers a snapshot that is about to be taken.
    pub(super) fn take(self: &Arc<Self>) -> Hold<J> {
        let mut state = self.lock();
        let epoch = state.epoch;
        *state.open.entry(epoch).or_default() += 1;
        Hold { holds: Arc::clone(self), epoch }
    }

    /// Defers `job` until the holds that exist now are released. Without any, returns it for the caller to run.
    pub(super) fn defer(&self, job: J) -> Option<J> {
        let mut state = self.lock();
        if state.open.is_empty() || planted::is(Bug::BackupWithoutHold) {
            return Some(job);
        }
        if state.deferred.len() == DEFERRED_JOBS_MAX {
            state.deferred.pop_front();
        }
        let epoch = state.epoch;
        state.deferred.push_back((epoch, job));
        state.epoch += 1;
        None
    }

    /// Discards the deferred jobs, as a crash does.
    pub(super) fn discard_deferred(&self) {
        self.lock().deferred.clear();
    }

    fn lock(&self) -> MutexGuard<'_, State<J>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<J> Drop for Hold<J> {
    fn drop(&mut self) {
        let mut state = self.holds.lock();
        if let Some(count) = state.open.get_mut(&self.epoch) {
            *count -= 1;
            if *count == 0 {
                state.open.remove(&self.epoch);
            }
        }
        let oldest = state.open.keys().next().copied().unwrap_or(u64::MAX);
        while let Some((_, job)) = state.deferred.pop_front_if(|(epoch, _)| *epoch < oldest) {
            (self.holds.run)(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn job_waits_for_older_holds_and_not_for_newer_ones() {
        let (ran, log) = mpsc::channel();
        let holds = Holds::new(move |job: u32| ran.send(job).unwrap());
        assert_eq!(holds.defer(0), Some(0), "nothing is open");
        let (first, twin) = (holds.take(), holds.take());
        assert_eq!(holds.defer(1), None);
        let second = holds.take();
        assert_eq!(holds.defer(2), None);
        let _newest = holds.take();
        drop((second, twin));
        assert_eq!(log.try_iter().count(), 0, "the first hold is older than both jobs");
        drop(first);
        assert_eq!(log.try_iter().collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn deferred_jobs_are_bounded_and_the_newest_stay() {
        let (ran, log) = mpsc::channel();
        let holds = Holds::new(move |job: usize| ran.send(job).unwrap());
        let hold = holds.take();
        (0..100).for_each(|job| assert_eq!(holds.defer(job), None));
        drop(hold);
        assert!(log.try_iter().eq(100 - DEFERRED_JOBS_MAX..100));
    }
}
