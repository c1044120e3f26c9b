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
use super::hash::etcd_row;
use super::key_range::KeyRange;
use super::key_row::read_latest;
use super::live::{Live, Parts, stop_at_error};
use super::oldest::{Held, Kept, Oldest};
use super::record::KeyValue;
use super::revision::Revision;
use super::view::View;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Family, Snapshot};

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

/// What a pass holds of a row up to the compact revision.
enum Source {
    /// A live key with a large value.
    Apart,
    /// Any other version, which is found by its key.
    Key(Box<[u8]>),
    /// A live record of which only the length is wanted.
    Length(usize),
}

impl Held for Source {
    fn is_apart(&self) -> bool {
        matches!(self, Source::Apart)
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Source::Key(key) => key.len(),
            Source::Apart | Source::Length(_) => 0,
        }
    }
}

type VisitVersion<'a> = dyn FnMut(StoredVersion<'_>) -> ControlFlow<()> + 'a;

/// Visits the rows of the state in `snapshot`, until `visit` breaks.
pub(crate) fn export(snapshot: &dyn Snapshot, visit: &mut VisitVersion<'_>) -> Result<Exported, Error> {
    View::at(snapshot).export(visit)
}

/// Like [`export`], but a record may be zeros of the same length, which spares reading it.
pub(crate) fn export_lengths(snapshot: &dyn Snapshot, visit: &mut VisitVersion<'_>) -> Result<Exported, Error> {
    View::at(snapshot).export_rows(false, visit)
}

impl View<'_> {
    /// Like [`export`].
    pub(crate) fn export(&self, visit: &mut VisitVersion<'_>) -> Result<Exported, Error> {
        self.export_rows(true, visit)
    }

    fn export_rows(&self, with_values: bool, visit: &mut VisitVersion<'_>) -> Result<Exported, Error> {
        self.sound()?;
        let compacted = self.compact_revision();
        if compacted <= 0 || self.export_compacted(with_values, visit)?.is_continue() {
            self.scan_history(compacted.max(0) + 1, None, &mut |row, value| {
                etcd_row(row, &self.whole_row(row, value)?, &mut *visit)
            })?;
        }
        Ok(Exported { revision: self.revision(), compact_revision: compacted })
    }

    fn export_compacted(&self, with_values: bool, visit: &mut VisitVersion<'_>) -> Result<ControlFlow<()>, Error> {
        let superseded = self.superseded_at_compaction()?;
        let (mut after, mut zeros) = (Revision::default(), Vec::new());
        loop {
            let oldest = self.oldest_keys(after, &superseded, with_values)?;
            let resume_after = oldest.resume_after();
            let flow = oldest.visit(self, &mut |&Kept { revision, ref held }, record| {
                let mut visit = |tombstone, record: &[u8]| visit(StoredVersion { revision, tombstone, record });
                Ok(match (held, record) {
                    (_, Some(record)) => visit(false, record),
                    (Source::Apart, None) => visit(false, &self.record(revision)?),
                    (Source::Key(key), None) => {
                        let (tombstone, record) = self.row_at_compaction(revision, key)?;
                        visit(tombstone, &record)
                    }
                    (Source::Length(bytes), None) => {
                        zeros.resize(zeros.len().max(*bytes), 0);
                        visit(false, &zeros[..*bytes])
                    }
                })
            })?;
            match resume_after {
                Some(last) if flow.is_continue() => after = last,
                _ => return Ok(flow),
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
    fn oldest_keys(
        &self,
        after: Revision,
        superseded: &BTreeSet<Revision>,
        with_values: bool,
    ) -> Result<Oldest<Source>, Error> {
        let compacted = self.compact_revision();
        let is_due = |revision: &Revision| *revision > after && revision.main <= compacted;
        let (mut oldest, mut result) = (Oldest::new(self.hash_buffer_bytes_max()), Ok(()));
        let (from, to) = KeyRange::Span(Bytes::new(), None).rows();
        self.snapshot().scan_bulk(Family::Latest, &from, Some(&to), &mut |row, value| {
            let step = read_latest(row, value).map(|row| {
                if is_due(&row.revision) {
                    oldest.offer(row.revision, || match row.parts {
                        _ if !with_values => Source::Length(row.record_bytes()),
                        Parts::All => Source::Key(row.key.into()),
                        _ => Source::Apart,
                    });
                }
                ControlFlow::Continue(())
            });
            stop_at_error(&mut result, step)
        })?;
        result?;
        self.scan_history(compacted, None, &mut |row, value| {
            let damaged = || Error::undecodable(Family::History, row);
            let at = Revision::from(schema::read_revision(row).ok_or_else(damaged)?);
            let (header, _) = HistoryHeader::decode(value).ok_or_else(damaged)?;
            let needed = if at.main == compacted {
                Some(at).filter(|at| header.delete && !superseded.contains(at))
            } else {
                header.previous.map(Revision::from).filter(|_| !header.created)
            };
            if let Some(revision) = needed.filter(is_due) {
                let (_, key) = read_change(row, value)?;
                oldest.offer(revision, || Source::Key(key.into()));
            }
            Ok(ControlFlow::Continue(()))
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
        self.snapshot()
            .scan_bulk(Family::History, &from, to, &mut |row, value| stop_at_error(&mut result, visit(row, value)))?;
        result
    }
}

type VisitHistory<'a> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error> + 'a;
