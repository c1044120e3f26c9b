//! The latest changes of a resource, for watchers that begin in the past or come back.
//!
//! ```text
//!            low                      cache's revision
//!   gone ─────┼── every change is here ──────┼──▶
//! ```
//!
//! Bounded by events, by bytes and by age; what is pushed out moves `low` up.
//! Watchers refer to changes weakly, so one that stalls keeps none in memory: what is pushed out while a watcher still needs it is
//! retained, up to [`RETAINED_BYTES_MAX`] for all watchers together.
//! Pure. Source: apiserver `storage/cacher/watch_cache.go` (the cyclic buffer).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::storage::{Change, Revision};

/// Bytes of changes that are kept beyond the history for watchers that have yet to read them.
pub(super) const RETAINED_BYTES_MAX: usize = 16 << 20;
/// Longer than the minute between bookmarks, so that a client that reconnects finds its revision.
const AGE_MAX: Duration = Duration::from_secs(75);
/// This many changes are kept however old they are.
const EVENTS_MIN: usize = 100;
const AGE_RESOLUTION: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct History {
    /// Changes that were pushed out while a watcher needed them, oldest first.
    retained: VecDeque<Arc<Change>>,
    retained_bytes: usize,
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    events_max: usize,
    bytes_max: usize,
    /// Every change from this revision on is here.
    low: Revision,
    /// The revision of the newest change at past moments, oldest first.
    marks: VecDeque<(Instant, Revision)>,
}

impl History {
    /// Empty, and complete from `low` on.
    pub(crate) fn new(low: Revision, events_max: usize, bytes_max: usize) -> Self {
        let (changes, retained, marks) = (VecDeque::new(), VecDeque::new(), VecDeque::new());
        History { retained, retained_bytes: 0, changes, bytes: 0, events_max, bytes_max, low, marks }
    }

    /// Empties it; it is complete from `low` on.
    pub(crate) fn restart(&mut self, low: Revision) {
        std::mem::take(&mut self.changes).into_iter().for_each(|change| self.retain(change));
        (self.bytes, self.low) = (0, low);
        self.marks.clear();
    }

    /// Keeps a change that leaves the history if it is queued for a watcher, or is about to be dispatched.
    fn retain(&mut self, change: Arc<Change>) {
        let is_needed = |change: &Arc<Change>| Arc::weak_count(change) > 0 || Arc::strong_count(change) > 1;
        if is_needed(&change) {
            self.retained_bytes += change.bytes();
            self.retained.push_back(change);
        }
        while let Some(oldest) = self.retained.front()
            && (self.retained_bytes > RETAINED_BYTES_MAX || !is_needed(oldest))
        {
            self.retained_bytes -= oldest.bytes();
            self.retained.pop_front();
        }
    }

    /// Adds the newest change.
    pub(crate) fn push(&mut self, change: Arc<Change>) {
        self.bytes += change.bytes();
        self.changes.push_back(change);
        while self.changes.len() > self.events_max || self.bytes > self.bytes_max {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let Some(oldest) = self.changes.pop_front() else { return };
        self.bytes -= oldest.bytes();
        self.low = self.low.max(oldest.revision.next());
        self.retain(oldest);
    }

    /// Drops the changes that were already here at a call [`AGE_MAX`] ago.
    pub(crate) fn expire(&mut self, now: Instant) {
        if let Some(newest) = self.changes.back()
            && self.marks.back().is_none_or(|(at, _)| now.duration_since(*at) >= AGE_RESOLUTION)
        {
            self.marks.push_back((now, newest.revision));
        }
        while let Some((_, old)) = self.marks.pop_front_if(|(at, _)| now.duration_since(*at) > AGE_MAX) {
            while self.changes.len() > EVENTS_MIN && self.changes.front().is_some_and(|it| it.revision <= old) {
                self.drop_oldest();
            }
        }
    }

    /// The changes after this revision; `None` if some of them are not here any more.
    pub(crate) fn after(&self, revision: Revision) -> Option<impl Iterator<Item = &Arc<Change>>> {
        let first = self.changes.partition_point(|change| change.revision <= revision);
        (revision.next() >= self.low).then(|| self.changes.range(first..))
    }

    pub(crate) fn low(&self) -> Revision {
        self.low
    }

    pub(crate) fn len(&self) -> usize {
        self.changes.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Key;

    fn change(revision: u64) -> Arc<Change> {
        Arc::new(Change::new(Key::new("/registry/things/a"), Revision::new(revision), None, None))
    }

    fn after(history: &History, revision: u64) -> Option<Vec<u64>> {
        Some(history.after(Revision::new(revision))?.map(|change| change.revision.get()).collect())
    }

    #[test]
    fn what_is_pushed_out_is_not_told_any_more() {
        let mut history = History::new(Revision::new(5), 3, usize::MAX);
        assert_eq!(after(&history, 4), Some(vec![]));
        assert_eq!(after(&history, 3), None);
        for revision in [7, 9, 11, 11, 12] {
            history.push(change(revision));
        }
        assert_eq!(after(&history, 9), Some(vec![11, 11, 12]));
        assert_eq!(after(&history, 10), Some(vec![11, 11, 12]));
        assert_eq!(after(&history, 11), Some(vec![12]));
        assert_eq!(after(&history, 100), Some(vec![]));
        assert_eq!(after(&history, 8), None);
        // Half of a revision is pushed out: that revision cannot be told.
        history.push(change(13));
        assert_eq!(after(&history, 10), None);
        assert_eq!(after(&history, 11), Some(vec![12, 13]));
    }

    #[test]
    fn bytes_are_a_bound_of_their_own() {
        let size = change(1).bytes();
        let mut history = History::new(Revision::new(1), usize::MAX, 2 * size);
        for revision in 1..=5 {
            history.push(change(revision));
        }
        assert_eq!((history.len(), history.bytes(), history.low()), (2, 2 * size, Revision::new(4)));
        let mut none = History::new(Revision::new(1), usize::MAX, 0);
        none.push(change(1));
        assert_eq!((none.len(), none.bytes(), none.low()), (0, 0, Revision::new(2)));
    }
}
