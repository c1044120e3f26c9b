//! Export: the rows that etcd's `key` bucket would hold once the newest compaction is done, in revision order.
//!
//! Those are the versions that are live at the compact revision, the tombstones exactly at it (as since etcd 3.5.16; older
//! releases ignore them), and every later change. The first are stored by key, so their revisions are sorted in passes of
//! bounded memory.
//! Guarantees: the same rows at every stage of removal.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::error::Error;
use super::events::read_change;
use super::hash::{Oldest, etcd_row};
use super::key_range::KeyRange;
use super::live::{Live, stop_at_error};
use super::record::KeyValue;
use super::revision::Revision;
use super::view::View;
use crate::engine::schema::{self, HistoryHeader};
use crate::engine::{Direction, Family, Snapshot};

/// A row of etcd's `key` bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredVersion<'a> {
    pub revision: Revision,
    pub tombstone: bool,
    /// The row's value: an encoded `mvccpb.KeyValue`. That of a tombstone has only the key.
    pub record: &'a [u8],
}

/// What an export is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exported {
    pub revision: i64,
    /// -1 if nothing was ever compacted.
    pub compact_revision: i64,
}

/// Visits the rows of the state in `snapshot`, until `visit` breaks.
pub(crate) fn export(
    snapshot: &dyn Snapshot,
    visit: &mut dyn FnMut(StoredVersion<'_>) -> ControlFlow<()>,
) -> Result<Exported, Error> {
    View::at(snapshot).export(visit)
}

impl View<'_> {
    /// Like [`export`].
    pub(crate) fn export(
        &self,
        visit: &mut dyn FnMut(StoredVersion<'_>) -> ControlFlow<()>,
    ) -> Result<Exported, Error> {
        self.sound()?;
        let compacted = self.compact_revision();
        if compacted <= 0 || self.export_compacted(visit)?.is_continue() {
            self.scan_history(compacted.max(0) + 1, None, &mut |row, value| {
                etcd_row(row, &self.whole_row(row, value)?, &mut *visit)
            })?;
        }
        Ok(Exported { revision: self.revision(), compact_revision: compacted })
    }

    fn export_compacted(
        &self,
        visit: &mut dyn FnMut(StoredVersion<'_>) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let superseded = self.superseded_at_compaction()?;
        let mut after = Revision::default();
        loop {
            let oldest = self.oldest_keys(after, &superseded)?;
            let is_last_pass = oldest.is_complete();
            for kept in oldest.into_sorted() {
                after = kept.revision;
                let (tombstone, record) = self.row_at_compaction(after, &kept.bytes.unwrap_or_default())?;
                if visit(StoredVersion { revision: after, tombstone, record: &record }).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            if is_last_pass {
                return Ok(ControlFlow::Continue(()));
            }
        }
    }

    /// The changes at the compact revision whose key changed again in the same transaction.
    fn superseded_at_compaction(&self) -> Result<BTreeSet<Revision>, Error> {
        let (compacted, mut superseded) = (self.compact_revision(), BTreeSet::new());
        self.scan_history(compacted, Some(compacted), &mut |row, value| {
            let (header, _) = HistoryHeader::decode(value).ok_or_else(|| Error::undecodable(Family::History, row))?;
            superseded.extend(header.previous.map(Revision::from).filter(|previous| previous.main == compacted));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(superseded)
    }

    /// The keys of the next rows above `after` and up to the compact revision.
    fn oldest_keys(&self, after: Revision, superseded: &BTreeSet<Revision>) -> Result<Oldest, Error> {
        let compacted = self.compact_revision();
        let mut oldest = Oldest::new(self.hash_buffer_bytes_max());
        let mut offer = |revision: Revision, key: &[u8]| {
            if revision > after && revision.main <= compacted {
                oldest.offer(revision, Some(key));
            }
            Ok(ControlFlow::Continue(()))
        };
        let all = KeyRange::Span(Bytes::new(), None);
        self.visit(&all, self.revision(), Direction::Ascending, &mut |row| offer(row.revision, row.key))?;
        self.scan_history(compacted, None, &mut |row, value| {
            let damaged = || Error::undecodable(Family::History, row);
            let at = Revision::from(schema::read_revision(row).ok_or_else(damaged)?);
            let (header, _) = HistoryHeader::decode(value).ok_or_else(damaged)?;
            let needed = if at.main == compacted {
                Some(at).filter(|at| header.delete && !superseded.contains(at))
            } else {
                header.previous.map(Revision::from).filter(|_| !header.created)
            };
            match needed {
                Some(revision) => offer(revision, read_change(row, value)?.1),
                None => Ok(ControlFlow::Continue(())),
            }
        })?;
        Ok(oldest)
    }

    /// Whether the change of `key` at `revision` is a tombstone, and its record.
    fn row_at_compaction(&self, revision: Revision, key: &[u8]) -> Result<(bool, Bytes), Error> {
        if let Some(record) = self.latest_if(key, revision)? {
            return Ok((false, record));
        }
        if revision.main == self.compact_revision() && self.history(revision)?.0.delete {
            return Ok((true, KeyValue { key, ..KeyValue::default() }.encode()));
        }
        let missing = || Error::missing(Family::Base, &schema::revision(revision.main, revision.sub));
        Ok((false, self.version(revision)?.ok_or_else(missing)?))
    }

    /// Visits the rows of History from revision `first` to `last`, both included.
    pub(super) fn scan_history(
        &self,
        first: i64,
        last: Option<i64>,
        visit: &mut VisitHistory<'_>,
    ) -> Result<(), Error> {
        let (from, to) = (schema::revision(first, 0), last.map(|last| schema::revision(last + 1, 0)));
        let mut result = Ok(());
        let to = to.as_ref().map(|to| &to[..]);
        self.snapshot().scan(Family::History, &from, to, Direction::Ascending, &mut |row, value| {
            stop_at_error(&mut result, visit(row, value))
        })?;
        result
    }
}

type VisitHistory<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error> + 'a;
