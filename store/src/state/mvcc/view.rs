//! A view: the store frozen at one revision, and at every older one that is not compacted.
//!
//! ```text
//!            compact revision C              revision
//! ───────────────┼──────────────────────────────┤
//!   invisible     readable
//! ```
//! A key's newest version is in Latest, or is a tombstone in Graves. An older version's revision is found in the key's list
//! (`past`), and a large value by its revision too. Where that is at or below the *base revision* (the compact revision up to which rows have been
//! sorted out), the version is in Base, or it was a tombstone and is nowhere. The base revision lags behind C while removal
//! is under way, and is read from the same snapshot as all else, so a read is right at every moment of a removal.
//! Promises: revision and rows are of one instant. Does not: lock, or wait for apply.

use std::cell::OnceCell;
use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};
use fairlead_proto::served::etcdserverpb as pb;

use super::apart::record_of_event;
use super::compact::Progress;
use super::count::Counting;
use super::error::Error;
use super::jumps::Jumps;
use super::key_range::KeyRange;
use super::key_row::{Grave, read_grave, read_latest};
use super::live::{Live, Row, VisitRow, stop_at_error};
use super::lookup::rows_at;
use super::postponed::Postponed;
use super::range::{self, Ranged, Spliced};
use super::record::{KeyValue, kv_offset};
use super::revision::{Compaction, Revision, State};
use super::store::read_state;
use super::txn;
use super::usage::Mark;
use crate::storage::engine::{self, Direction, Family, Snapshot, schema};

/// Bytes that a hash holds at a time, where the store's configuration says nothing else.
pub(crate) const HASH_BUFFER_BYTES: usize = 64 << 20;

/// So many keys of a lease share an allocation.
const KEYS_PER_BUFFER_MAX: usize = 64;

/// The store at one instant.
pub struct View<'a> {
    snapshot: &'a dyn Snapshot,
    state: State,
    base: OnceCell<i64>,
    /// Why the record of the revision could not be read: then nothing can.
    fault: Option<String>,
    /// How it counts long ranges; one that the compactor makes walks them.
    counting: Option<Counting<'a>>,
}

impl<'a> View<'a> {
    /// Of a snapshot, as of the revision that its record says.
    pub(crate) fn at(snapshot: &'a dyn Snapshot) -> View<'a> {
        match read_state(|key| snapshot.get(Family::Meta, key)) {
            Ok(state) => View::new(snapshot, state),
            Err(error) => View { fault: Some(error.to_string()), ..View::new(snapshot, State::EMPTY) },
        }
    }

    /// Of a snapshot whose record says `state`, or of a group over it that has moved `state` on.
    pub(crate) fn new(snapshot: &'a dyn Snapshot, state: State) -> View<'a> {
        View { snapshot, state, base: OnceCell::new(), fault: None, counting: None }
    }

    /// With what helps to count.
    pub(crate) fn counting_with(self, counting: Counting<'a>) -> View<'a> {
        View { counting: Some(counting), ..self }
    }

    pub(crate) fn counting(&self) -> Option<&Counting<'a>> {
        self.counting.as_ref()
    }

    pub(crate) fn hash_buffer_bytes_max(&self) -> usize {
        self.counting.as_ref().map_or(HASH_BUFFER_BYTES, |with| with.shared.config.hash_buffer_bytes_max)
    }

    /// Whether the view can be read at all; every read asks.
    pub(crate) fn sound(&self) -> Result<(), Error> {
        let Some(fault) = &self.fault else { return Ok(()) };
        Err(Error::Engine(engine::Error::Io { operation: "read of the current revision", reason: fault.clone() }))
    }

    pub(crate) fn compaction(&self) -> Compaction {
        self.state.compaction
    }

    pub(super) fn live_bytes_at_compaction(&self) -> i64 {
        self.state.account.compact_live
    }

    /// The size account's counters now.
    pub(crate) fn mark(&self) -> Mark {
        let account = self.state.account;
        Mark { revision: self.revision(), written: account.written, live: account.live }
    }

    /// The same at the compact revision.
    pub(crate) fn compaction_mark(&self) -> Mark {
        let account = self.state.account;
        Mark { revision: self.compact_revision(), written: account.compact_written, live: account.compact_live }
    }

    pub(crate) fn bytes_in_use(&self) -> i64 {
        self.state.account.sizes().in_use
    }

    pub(crate) fn snapshot(&self) -> &'a dyn Snapshot {
        self.snapshot
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The compact revision; -1 where nothing was ever compacted.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.state.compaction.revision
    }

    /// Answers a range at the top level: revision 0 and below is the current one.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRevision`], or what ends the process.
    pub fn range(&self, r: &pb::RangeRequest) -> Result<Ranged, Error> {
        self.sound()?;
        range::range(self, r, range::revision_of(self, r.revision)?)
    }

    /// As [`range`](View::range), for an answer that may be large: the records are in wire form, copied once.
    ///
    /// # Errors
    /// As [`range`](View::range).
    #[cfg(test)]
    pub(crate) fn range_spliced(&self, r: &pb::RangeRequest) -> Result<Spliced, Error> {
        self.sound()?;
        range::spliced(self, r, range::revision_of(self, r.revision)?)
    }

    /// A range with its records as they are stored. It returns before it has read most of the large values.
    pub(crate) fn begin_range(&self, r: &pb::RangeRequest) -> Result<(Spliced, Postponed), Error> {
        self.sound()?;
        range::begin_spliced(self, r, range::revision_of(self, r.revision)?)
    }

    /// Answers a transaction without writes. Headers within are filled, the outer one is not.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRevision`], [`Error::WriteInRead`], or what ends the process.
    pub fn txn(&self, r: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
        self.sound()?;
        let path = txn::decide(self, r)?;
        txn::check_ranges(self, r, &path)?;
        txn::answer(self, r, &path, txn::Room::new(self.state.account.live))
    }

    /// The encoded record of `key` now.
    ///
    /// # Errors
    /// What ends the process.
    pub(crate) fn key_value(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.sound()?;
        self.current(key)
    }

    /// The encoded record of `key` as of the change `previous`, which an event names as the one before it; `None` where that
    /// was a delete or is compacted away.
    ///
    /// # Errors
    /// What ends the process.
    pub(crate) fn previous(&self, key: &[u8], previous: (i64, i64)) -> Result<Option<Bytes>, Error> {
        self.sound()?;
        // The event's key has changed since, so what is left of its earlier version is in History or in Base.
        let Some(kv) = self.version(previous.into())? else { return Ok(None) };
        let read = KeyValue::read(&kv).filter(|read| read.key == key);
        let read =
            read.ok_or_else(|| Error::undecodable(Family::History, &schema::revision(previous.0, previous.1)))?;
        // See `stages` for the placeholder.
        Ok((read.version > 0).then(|| kv.clone()))
    }

    /// Keys attached to `lease`, sorted.
    ///
    /// # Errors
    /// What ends the process.
    pub(crate) fn lease_keys(&self, lease: i64) -> Result<Vec<Bytes>, Error> {
        self.lease_keys_while(lease, b"", &mut || true)
    }

    /// The first key of `lease` that is not below `start`.
    pub(crate) fn first_lease_key(&self, lease: i64, start: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.lease_keys_while(lease, start, &mut || false)?.pop())
    }

    /// The keys of `lease` from `start` on. After each one, `wants_more` is asked.
    pub(super) fn lease_keys_while(
        &self,
        lease: i64,
        start: &[u8],
        wants_more: &mut dyn FnMut() -> bool,
    ) -> Result<Vec<Bytes>, Error> {
        self.sound()?;
        let (prefix, to) = schema::lease_key_range(lease);
        let (mut keys, mut buffer) = (Vec::new(), BytesMut::new());
        let (from, to) = (schema::lease_key(lease, start), to.as_ref().map(|to| &to[..]));
        self.snapshot.scan(Family::LeaseKeys, &from, to, Direction::Ascending, &mut |row, _| {
            let key = &row[prefix.len()..];
            if buffer.capacity() < key.len() {
                buffer = BytesMut::with_capacity(key.len() * (keys.len() + 1).min(KEYS_PER_BUFFER_MAX));
            }
            buffer.extend_from_slice(key);
            keys.push(buffer.split().freeze());
            if wants_more() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(keys)
    }

    /// The revision up to which old versions are in Base and no longer in History.
    pub(crate) fn base(&self) -> Result<i64, Error> {
        if let Some(base) = self.base.get() {
            return Ok(*base);
        }
        let base = Progress::load(|key| self.snapshot.get(Family::Meta, key))?.base;
        Ok(*self.base.get_or_init(|| base))
    }

    /// The whole record of `key` now, if `wanted` accepts its row.
    fn latest(&self, key: &[u8], wanted: impl FnOnce(&Row<'_>) -> bool) -> Result<Option<Bytes>, Error> {
        let row = schema::key(key);
        let Some(value) = self.snapshot.get(Family::Latest, &row)? else { return Ok(None) };
        let Some(found) = Some(read_latest(&row, &value)?).filter(wanted) else { return Ok(None) };
        Ok(Some(found.fetch(self, true)?.unwrap_or_else(|| value.slice_ref(found.kv))))
    }

    /// The record of `key` now, if the change `revision` made it.
    pub(crate) fn latest_if(&self, key: &[u8], revision: Revision) -> Result<Option<Bytes>, Error> {
        self.latest(key, |row| row.revision == revision)
    }

    /// Row of Graves.
    pub(crate) fn grave(&self, key: &[u8]) -> Result<Option<Grave>, Error> {
        let row = schema::key(key);
        let Some(value) = self.snapshot.get(Family::Graves, &row)? else { return Ok(None) };
        read_grave(&row, &value).map(Some)
    }

    /// The record that the change at `revision` made, where it is still kept and was no delete. Its key has changed since,
    /// or its value is apart.
    pub(crate) fn version(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
        let row = schema::revision(revision.main, revision.sub);
        if revision.main <= self.compact_revision() && revision.main <= self.base()? {
            return Ok(self.snapshot.get(Family::Base, &row)?);
        }
        let (header, value) = self.history(revision)?;
        if header.delete {
            return Ok(None);
        }
        if schema::has_flag(&value, schema::FLAG_STUB) {
            // A running compaction takes it from Base if it was replaced by the compact revision.
            let moved = self.snapshot.get(Family::Base, &row)?;
            let is_lost = moved.is_none() && revision.main >= self.compact_revision();
            return if is_lost { Err(Error::missing(Family::Base, &row)) } else { Ok(moved) };
        }
        let event = value.slice(schema::HISTORY_HEADER_BYTES..);
        let at = kv_offset(&event).ok_or_else(|| Error::undecodable(Family::History, &row))?;
        Ok(Some(event.slice(at..)))
    }

    /// (written, live) of the size account after `revision`, which is above the base revision or at it.
    pub(crate) fn account_at(&self, revision: i64) -> Result<(i64, i64), Error> {
        let (from, to) = (schema::revision(revision, 0), schema::revision(revision + 1, 0));
        let mut found = None;
        self.snapshot.scan(Family::History, &from, Some(&to), Direction::Descending, &mut |_, value| {
            found = schema::HistoryHeader::decode(value).map(|(header, _)| (header.written, header.live));
            ControlFlow::Break(())
        })?;
        found.ok_or_else(|| Error::missing(Family::History, &from))
    }

    /// A row of History: its header, and its whole value.
    pub(super) fn history(&self, revision: Revision) -> Result<(schema::HistoryHeader, Bytes), Error> {
        let row = schema::revision(revision.main, revision.sub);
        let value = self.snapshot.get(Family::History, &row)?.ok_or_else(|| Error::missing(Family::History, &row))?;
        let (header, _) =
            schema::HistoryHeader::decode(&value).ok_or_else(|| Error::undecodable(Family::History, &row))?;
        Ok((header, value))
    }

    fn visit_current(&self, range: &KeyRange, direction: Direction, visit: &mut VisitRow<'_>) -> Result<(), Error> {
        if let KeyRange::One(key) = range {
            let row = schema::key(key);
            if let Some(value) = self.snapshot.get(Family::Latest, &row)? {
                let _stop = visit(read_latest(&row, &value)?)?;
            }
            return Ok(());
        }
        let (from, to) = range.rows();
        let mut result = Ok(());
        self.snapshot.scan(Family::Latest, &from, Some(&to), direction, &mut |row, value| {
            let step = read_latest(row, value).and_then(&mut *visit);
            stop_at_error(&mut result, step)
        })?;
        result
    }
}

impl Live for View<'_> {
    fn revision(&self) -> i64 {
        self.state.revision
    }

    fn compact_revision(&self) -> i64 {
        self.state.compaction.revision
    }

    fn jumps(&self) -> Result<Jumps, Error> {
        Jumps::load(|key| self.snapshot.get(Family::Meta, key))
    }

    fn visit(&self, range: &KeyRange, at: i64, direction: Direction, visit: &mut VisitRow<'_>) -> Result<(), Error> {
        match range {
            _ if range.is_empty() => Ok(()),
            _ if at >= self.state.revision => self.visit_current(range, direction, visit),
            KeyRange::One(key) => self.visit_one_old(key, at, visit),
            KeyRange::Span(..) => self.visit_old(range, at, direction, visit),
        }
    }

    fn current(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.latest(key, |_| true)
    }

    fn header(&self, key: &[u8]) -> Result<Option<KeyValue<'static>>, Error> {
        let row = schema::key(key);
        let Some(value) = self.snapshot.get(Family::Latest, &row)? else { return Ok(None) };
        let KeyValue { create_revision, mod_revision, version, lease, .. } = read_latest(&row, &value)?.read()?;
        Ok(Some(KeyValue { create_revision, mod_revision, version, lease, ..KeyValue::default() }))
    }

    fn record(&self, revision: Revision) -> Result<Bytes, Error> {
        self.version(revision)?
            .ok_or_else(|| Error::missing(Family::Base, &schema::revision(revision.main, revision.sub)))
    }

    fn count(&self, range: &KeyRange, at: i64) -> Result<i64, Error> {
        self.count_keys(range, at)
    }

    fn known_remaining(&self, range: &KeyRange, at: i64) -> Option<i64> {
        self.known_remaining_keys(range, at)
    }

    fn remember_remaining(&self, range: KeyRange, at: i64, count: i64) {
        self.remember_remaining_keys(range, at, count);
    }

    fn records(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let base = self.base()?;
        let get = |family, is_in_base: bool| {
            let wanted = revisions.iter().filter(|revision| (revision.main <= base) == is_in_base);
            rows_at(self.snapshot, family, &wanted.copied().collect::<Vec<_>>()).map(Vec::into_iter)
        };
        let (mut kept, mut events) = (get(Family::Base, true)?, get(Family::History, false)?);
        let mut next = |revision: &Revision| {
            if revision.main <= base {
                return kept.next()?;
            }
            let event = events.next()??;
            record_of_event(&event).map(|record| event.slice_ref(record))
        };
        // A stub's record is elsewhere, and a missing one is reported there.
        revisions.iter().map(|revision| next(revision).map_or_else(|| self.record(*revision), Ok)).collect()
    }
}
