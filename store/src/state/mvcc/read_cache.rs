//! The read cache: one engine snapshot and one decoded state record, shared by all reads between two writes.
//!
//! The first read after a write creates the entry, so a store that only takes writes creates none. Every writer calls
//! [`ReadCache::invalidate`] after its engine write and before it reports the write in any way.
//! Guarantees: a read sees every write that was reported before it began; successive reads never go back; the entry of an idle
//! store is its current state, so it keeps no deleted row on disk. Does not: cache keys or responses.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::count::Counting;
use super::fence::Fenced;
use super::revision::State;
use super::store::{Shared, read_state};
use super::view::View;
use crate::storage::engine::{Family, SharedSnapshot};

/// The entry for the current state, if a read has created it.
#[derive(Default)]
pub(crate) struct ReadCache {
    entry: Mutex<Option<Arc<Entry>>>,
}

struct Entry {
    snapshot: SharedSnapshot,
    /// The fences, and the revision up to which they held before the snapshot was taken.
    fenced: Option<(i64, Arc<Fenced>)>,
    /// Read from `snapshot` by its first user, outside the cache's lock.
    state: OnceLock<State>,
}

impl ReadCache {
    /// Makes the next read take a new snapshot. Reads in flight finish on the old one.
    pub(crate) fn invalidate(&self) {
        let stale = self.lock().take();
        // Outside the lock: releasing a snapshot takes the engine's mutex.
        drop(stale);
    }

    /// Calls `f` with a view of the current state of `shared`.
    pub(crate) fn read<T>(&self, shared: &Shared, f: impl FnOnce(&View<'_>) -> T) -> T {
        let mut slot = self.lock();
        let entry = match &*slot {
            Some(entry) => Arc::clone(entry),
            None => {
                // Under the lock, which each step of a compaction also needs: the history between the fences' revision and
                // the snapshot cannot be removed in between.
                let published = shared.published();
                let fenced = published.fenced.clone().map(|fenced| (fenced.valid_through(), fenced));
                let Some(snapshot) = Arc::clone(&published.engine).shared_snapshot() else {
                    let snapshot = published.engine.snapshot();
                    drop(slot);
                    return f(&View::at(&*snapshot).counting_with(Counting { shared, fenced: fenced.as_ref() }));
                };
                Arc::clone(slot.insert(Arc::new(Entry { snapshot, fenced, state: OnceLock::new() })))
            }
        };
        drop(slot);
        f(&entry.view().counting_with(Counting { shared, fenced: entry.fenced.as_ref() }))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<Entry>>> {
        self.entry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn view(&self) -> View<'_> {
        let snapshot = &*self.snapshot;
        if let Some(state) = self.state.get() {
            return View::new(snapshot, *state);
        }
        match read_state(|key| snapshot.get(Family::Meta, key)) {
            Ok(state) => View::new(snapshot, *self.state.get_or_init(|| state)),
            // Tries once more, and carries the error to the read.
            Err(_) => View::at(snapshot),
        }
    }
}
