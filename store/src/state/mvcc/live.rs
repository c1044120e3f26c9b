//! Keys that exist at a revision: what every read is made of.
//!
//! [`Live`] is implemented by a view (an engine snapshot) and by a group being applied (a snapshot under its own changes), so
//! that ranges and transactions are one code for both.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::earlier::List;
use super::error::Error;
use super::jumps::Jumps;
use super::key_range::KeyRange;
use super::record::KeyValue;
use super::revision::Revision;
use crate::storage::engine::{Direction, Family};

/// Records that are looked up together: one batch of RocksDB's MultiGet.
pub(super) const RECORDS_TOGETHER_MAX: usize = 32;

/// How much of its record a [`Row`] has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parts {
    All,
    /// All but the value, with which it has this length.
    NoValue {
        record_bytes: usize,
    },
    /// It is an old version that has not been read.
    Nothing,
}

/// A key that exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its encoded `KeyValue`, as far as `parts` says.
    pub kv: &'a [u8],
    /// Its change.
    pub revision: Revision,
    pub parts: Parts,
    /// The changes before, if it comes from Latest.
    pub earlier: List<'a>,
}

impl<'a> Row<'a> {
    /// The version of `key` that the change `revision` made.
    pub(crate) fn located(key: &'a [u8], revision: Revision) -> Row<'a> {
        Row { key, kv: &[], revision, parts: Parts::Nothing, earlier: List::UNKNOWN }
    }

    /// The fields that it has. A key at the current revision has all, except perhaps its value.
    pub(crate) fn read(&self) -> Result<KeyValue<'a>, Error> {
        debug_assert!(self.parts != Parts::Nothing, "an old version is fetched first");
        KeyValue::read(self.kv).ok_or_else(|| Error::undecodable(Family::Latest, self.key))
    }

    /// The length of its whole record. It must be a key at the current revision.
    pub(crate) fn record_bytes(&self) -> usize {
        if let Parts::NoValue { record_bytes } = self.parts { record_bytes } else { self.kv.len() }
    }

    /// Whether it has the header, and the value too if `needs_value`.
    pub(crate) fn is_enough(&self, needs_value: bool) -> bool {
        self.parts == Parts::All || (self.parts != Parts::Nothing && !needs_value)
    }

    /// Its whole record, unless the row is enough.
    pub(crate) fn fetch(&self, live: &dyn Live, needs_value: bool) -> Result<Option<Bytes>, Error> {
        if self.is_enough(needs_value) { Ok(None) } else { live.record(self.revision).map(Some) }
    }
}

/// Called for each key; `Break` ends the walk.
pub(crate) type VisitRow<'a> = dyn FnMut(Row<'_>) -> Result<ControlFlow<()>, Error> + 'a;

/// A store that can be read at its current revision and older ones.
pub(crate) trait Live {
    /// The current revision, its own changes included.
    fn revision(&self) -> i64;

    /// The compact revision.
    fn compact_revision(&self) -> i64;

    /// The ranges of revisions that the store has skipped.
    fn jumps(&self) -> Result<Jumps, Error>;

    /// Visits the keys of `range` that exist at revision `at`, compact ≤ `at` ≤ current, in key order or against it.
    fn visit(&self, range: &KeyRange, at: i64, direction: Direction, visit: &mut VisitRow<'_>) -> Result<(), Error>;

    /// The record of one key at the current revision.
    fn current(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// The same without key and value.
    fn header(&self, key: &[u8]) -> Result<Option<KeyValue<'static>>, Error>;

    /// The record of a visited row that does not have all of it.
    fn record(&self, revision: Revision) -> Result<Bytes, Error>;

    /// The same for several rows at once.
    fn records(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error>;

    /// How many keys of `range` exist at `at`.
    fn count(&self, range: &KeyRange, at: i64) -> Result<i64, Error>;

    /// How many keys of `range` exist at `at`, where an earlier page of the same list has left that.
    fn known_remaining(&self, range: &KeyRange, at: i64) -> Option<i64> {
        let (_, _) = (range, at);
        None
    }

    /// Leaves it for the next page.
    fn remember_remaining(&self, range: KeyRange, at: i64, count: i64) {
        let (_, _, _) = (range, at, count);
    }
}

/// Carries an error out of a walk that only knows to stop.
pub(crate) fn stop_at_error(kept: &mut Result<(), Error>, step: Result<ControlFlow<()>, Error>) -> ControlFlow<()> {
    step.unwrap_or_else(|error| {
        *kept = Err(error);
        ControlFlow::Break(())
    })
}
