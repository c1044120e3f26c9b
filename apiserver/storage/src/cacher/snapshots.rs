//! Initial states that watchers have not finished reading, and a bound on the replaced objects that they keep in memory.
//!
//! A snapshot shares its objects with the cache until they are replaced. It is dropped once twice the cache's size and
//! [`SLACK_BYTES`] of objects that some snapshot may hold have been replaced since it was taken,
//! so all snapshots together keep no more than that alive.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_sync::Mutex;

use crate::storage::{Change, Decoded, Error, Revision};

/// Replaced bytes that a snapshot outlives even if the cache is small.
pub(super) const SLACK_BYTES: usize = 16 << 20;

/// What is left of a snapshot; `None` once it has been dropped.
type Objects = Mutex<Option<std::vec::IntoIter<Decoded>>>;
/// The value of [`Open::replaced`] beyond which a snapshot is dropped, and a serial number.
type Expiry = (u64, u64);

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots(Arc<Mutex<Open>>);

#[derive(Debug, Default)]
struct Open {
    /// Bytes of all objects that have been replaced or deleted so far.
    replaced: u64,
    taken: u64,
    /// The revision of the newest snapshot.
    newest: Revision,
    by_expiry: BTreeMap<Expiry, Arc<Objects>>,
}

/// One watcher's initial state.
pub(crate) struct Snapshot {
    all: Snapshots,
    expiry: Expiry,
    objects: Arc<Objects>,
    revision: Revision,
}

impl Snapshots {
    /// Registers objects of a cache that is at `revision` and holds `cache_bytes`.
    pub(super) fn take(&self, objects: Vec<Decoded>, revision: Revision, cache_bytes: usize) -> Snapshot {
        let objects = Arc::new(Mutex::new(Some(objects.into_iter())));
        let mut open = self.0.lock();
        (open.taken, open.newest) = (open.taken + 1, revision);
        let expiry = (open.replaced + (2 * cache_bytes + SLACK_BYTES) as u64, open.taken);
        open.by_expiry.insert(expiry, Arc::clone(&objects));
        Snapshot { all: self.clone(), expiry, objects, revision }
    }

    /// Records changes of the cache. A state that is newer than all snapshots is in none.
    pub(super) fn changed(&self, changes: &[Arc<Change>]) {
        let newest = self.0.lock().newest;
        let replaced = changes.iter().filter_map(|change| change.previous.as_ref()?.as_ref().ok());
        self.replaced(replaced.filter(|object| object.revision <= newest).map(|object| object.bytes()).sum());
    }

    /// Records that the cache has replaced or deleted objects of this size.
    pub(super) fn replaced(&self, bytes: usize) {
        let mut open = self.0.lock();
        open.replaced += bytes as u64;
        let replaced = open.replaced;
        while let Some(expired) = open.by_expiry.first_entry().filter(|first| first.key().0 < replaced) {
            *expired.remove().lock() = None;
        }
    }
}

impl Snapshot {
    /// The next object; `None` after the last.
    ///
    /// # Errors
    /// [`Error::Expired`] when the rest has been dropped: resuming from the last event would skip it.
    pub(super) fn next(&self) -> Result<Option<Decoded>, Error> {
        let expired = || Error::Expired { requested: self.revision, compacted: None, continue_token: None };
        self.objects.lock().as_mut().map(Iterator::next).ok_or_else(expired)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.all.0.lock().by_expiry.remove(&self.expiry);
    }
}
