//! Notices that another program has changed a single element or rule. No I/O.
//!
//! The kernel's form of an item is unknown until it has been read, so each reading is compared with the one before: only the items
//! that were written in between may be new. Replacing one of those before its first reading therefore goes unnoticed.
//!
//! nftables' notifications are no alternative. While anything subscribes, the kernel buffers a message for each element of every
//! program's transactions: replacing 60,000 elements then took 970 MB instead of 5, and ten times as long, on Linux 7.3.

use std::collections::{BTreeSet, HashSet};

use crate::Ruleset;
use crate::ruleset::Id;

/// A hash of each chain with its rules, and of each element, as the kernel reports them.
pub(crate) type Reading = HashSet<u64>;

#[derive(Debug, Default)]
pub(crate) struct Fingerprints {
    /// `None` if the table has not been read since it was written as a whole.
    known: Option<Reading>,
    /// The desired items that have been written since.
    written: BTreeSet<Id>,
}

impl Fingerprints {
    /// Records that an item has been written or deleted.
    pub(crate) fn note(&mut self, id: Id, desired: &Ruleset) {
        if desired.get(&id).is_none() || matches!(id, Id::Set(_)) {
            self.written.remove(&id);
        } else if self.known.is_some() {
            self.written.insert(id);
        }
    }

    /// Whether our own changes explain a reading. If so, the next is compared with it.
    pub(crate) fn accept(&mut self, reading: Reading, desired: &Ruleset) -> bool {
        let expected = desired.iter().filter(|(id, _)| !matches!(id, Id::Set(_))).count();
        let new = self.known.as_ref().map_or(0, |known| reading.difference(known).count());
        let is_explained = reading.len() == expected && new <= self.written.len();
        if is_explained {
            *self = Fingerprints { known: Some(reading), written: BTreeSet::new() };
        }
        is_explained
    }
}
