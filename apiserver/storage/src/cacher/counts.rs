//! What a cache has done since it began, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::storage::Meter;

/// See above; each only grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Changes that the store has told.
    pub received: u64,
    /// Changes that were offered to watchers.
    pub dispatched: u64,
    /// Objects and changes that watchers began with.
    pub initial: u64,
    /// Watchers that were closed because they were slow.
    pub closed: u64,
    /// Lists that were answered.
    pub lists: u64,
    /// Objects that were looked at for these.
    pub examined: u64,
    /// Objects in the answers.
    pub returned: u64,
    /// Consistent lists that were answered.
    pub consistent: u64,
    /// Consistent lists that had to go to the store, because the cache did not follow in time.
    pub behind: u64,
}

/// A number that only grows.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, more: usize) {
        self.0.fetch_add(more as u64, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Where all of it is counted but for `closed`, which the watchers' list knows.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) received: Count,
    pub(crate) dispatched: Count,
    pub(crate) initial: Count,
    pub(crate) lists: Count,
    pub(crate) examined: Count,
    pub(crate) returned: Count,
    pub(crate) consistent: Count,
    pub(crate) behind: Count,
    pub(crate) meter: Option<Meter>,
}

impl Counts {
    pub(crate) fn done(&self, closed: u64) -> Done {
        Done {
            received: self.received.get(),
            dispatched: self.dispatched.get(),
            initial: self.initial.get(),
            closed,
            lists: self.lists.get(),
            examined: self.examined.get(),
            returned: self.returned.get(),
            consistent: self.consistent.get(),
            behind: self.behind.get(),
        }
    }
}
