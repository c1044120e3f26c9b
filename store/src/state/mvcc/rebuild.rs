//! Builds a consistent state from the readable rows of a damaged one: its live keys, without history.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::apart::record_of_event;
use super::compact::base_row;
use super::error::Error;
use super::export::StoredVersion;
use super::import::{ImportError, Importer};
use super::key_row::read_latest;
use super::live::Parts;
use super::lost_values::LostValues;
use super::record::{KeyValue, kv_offset};
use super::revision::Revision;
use super::store::read_state;
use super::view::View;
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Batch, Direction, Engine, Family};

/// The result of [`rebuild`].
pub(crate) struct Rebuilt {
    /// Also the compact revision.
    pub revision: i64,
    /// Whether there are rows from after the state's own records, so that its applied log id is outdated.
    pub is_ahead: bool,
    pub keys: i64,
    /// By the state's own count, if it has one.
    pub keys_expected: Option<i64>,
    /// They count among `keys`.
    pub lost_values: LostValues,
}

/// Puts each value that is apart into its key's row, from `rows` or from the same version in `backup`. Returns how many are
/// in neither: [`rebuild`] gives their keys a stand-in.
pub(crate) fn inline_values(rows: &dyn Engine, backup: Option<&dyn Engine>) -> Result<usize, ImportError> {
    let mut missing = 0;
    scan(rows, Family::Latest, b"", &mut |row, value| {
        let found = read_latest(row, value)?;
        if found.parts == Parts::All {
            return Ok(());
        }
        let at = base_row(found.revision);
        let event = rows.get(Family::History, &at)?;
        let mut record = event.and_then(|event| record_of_event(&event).map(|record| event.slice_ref(record)));
        if record.is_none() {
            record = rows.get(Family::Base, &at)?;
        }
        if let Some(backup) = backup.filter(|_| record.is_none()) {
            record = View::at(&*backup.snapshot()).latest_if(found.key, found.revision)?;
        }
        let Some(record) = record else {
            missing += 1;
            return Ok(());
        };
        let mut batch = Batch::default();
        batch.put(Family::Latest, row.to_vec(), [record, at].concat());
        Ok(rows.write(batch)?)
    })?;
    Ok(missing)
}

/// Fills the empty engine `into` from `rows`, which is changed on the way. History has no gap from the row `history_from` on,
/// so its events replace the rows that Latest has lost.
pub(crate) fn rebuild(
    rows: &dyn Engine,
    history_from: Option<&[u8]>,
    into: &dyn Engine,
) -> Result<Rebuilt, ImportError> {
    let state = read_state(|key| rows.get(Family::Meta, key))?;
    let (mut revision, mut keys, mut lost_values) = (state.revision, 0, LostValues::new());
    if let Some(from) = history_from {
        let uncompacted = schema::revision(state.compaction.revision.max(0) + 1, 0);
        scan(rows, Family::History, from.max(&uncompacted), &mut |row, value| {
            revision = revision.max(redo(rows, row, value)?);
            Ok(())
        })?;
    }
    // Base sorts the keys by revision, as an import needs them.
    let mut batch = Batch::default();
    batch.delete_range(Family::Base, Vec::new(), vec![0xff; schema::REVISION_BYTES + 1]);
    rows.write(batch)?;
    scan(rows, Family::Latest, b"", &mut |row, value| {
        let (found, mut batch) = (read_latest(row, value)?, Batch::default());
        revision = revision.max(found.revision.main);
        let record = match found.parts {
            Parts::All => Bytes::copy_from_slice(found.kv),
            _ => lost_values.insert(found.read()?),
        };
        batch.put(Family::Base, base_row(found.revision), record);
        keys += 1;
        Ok(rows.write(batch)?)
    })?;
    let mut importer = Importer::new(into, revision)?;
    scan(rows, Family::Base, b"", &mut |row, record| {
        let revision = schema::read_revision(row).ok_or_else(|| Error::undecodable(Family::Base, row))?.into();
        importer.push(StoredVersion { revision, tombstone: false, record })
    })?;
    importer.finish()?;
    Ok(Rebuilt { revision, is_ahead: revision > state.revision, keys, keys_expected: state.keys, lost_values })
}

/// Like [`rebuild`], for undamaged `rows`, of which `keys` are left out.
pub(crate) fn rebuild_without(rows: &dyn Engine, keys: &[Bytes], into: &dyn Engine) -> Result<(), ImportError> {
    let mut batch = Batch::default();
    keys.iter().for_each(|key| batch.delete(Family::Latest, schema::key(key)));
    rows.write(batch)?;
    assert_eq!(inline_values(rows, None)?, 0, "undamaged rows have all their values");
    rebuild(rows, None, into).map(drop)
}

/// Whether [`rebuild`] finds every change after `revision` in the history.
pub(crate) fn has_history_after(rows: &dyn Engine, history_from: Option<&[u8]>, revision: i64) -> Result<bool, Error> {
    let state = read_state(|key| rows.get(Family::Meta, key))?;
    let is_readable = history_from.is_some_and(|from| from <= &schema::revision(revision + 1, 0)[..]);
    Ok(state.revision == revision || (is_readable && state.compaction.revision <= revision))
}

/// Applies a row of History to Latest, unless that is newer. Returns its revision.
fn redo(rows: &dyn Engine, row: &[u8], value: &[u8]) -> Result<i64, Error> {
    let damaged = || Error::undecodable(Family::History, row);
    let at = Revision::from(schema::read_revision(row).ok_or_else(damaged)?);
    let (header, event) = HistoryHeader::decode(value).ok_or_else(damaged)?;
    let record = &event[kv_offset(event).ok_or_else(damaged)?..];
    let key = schema::key(KeyValue::read(record).ok_or_else(damaged)?.key);
    if let Some(latest) = rows.get(Family::Latest, &key)?
        && read_latest(&key, &latest)?.revision >= at
    {
        return Ok(at.main);
    }
    let mut batch = Batch::default();
    // A stub has no value, so the key is lost unless it changed again.
    if header.delete || schema::has_flag(value, schema::FLAG_STUB) {
        batch.delete(Family::Latest, key);
    } else {
        batch.put(Family::Latest, key, [record, row].concat());
    }
    rows.write(batch)?;
    Ok(at.main)
}

type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), ImportError> + 'a;

fn scan(rows: &dyn Engine, family: Family, from: &[u8], visit: &mut Visit<'_>) -> Result<(), ImportError> {
    let mut result = Ok(());
    rows.snapshot().scan(family, from, None, Direction::Ascending, &mut |row, value| {
        result = visit(row, value);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result
}
