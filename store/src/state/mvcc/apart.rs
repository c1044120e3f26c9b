//! Values apart: in format 3, Latest has only the header of a large record, so that counts, compares and deletes read no values.
//!
//! The record is in History until the compactor passes it, and in Base from then on if it is live at the compact revision.
//! Large records from before format 3 are moved to Base by [`migrate`], once their history is compacted.
//! Guarantees: each step of that migration is one batch with its progress, and changes no response.

use std::ops::ControlFlow;
use std::sync::PoisonError;

use bytes::{Bytes, BytesMut};

use super::compact::{STEP_BYTES_MAX, base_row};
use super::earlier::List;
use super::error::Error;
use super::key_row::{read_latest, write_without_value};
use super::layout::{APART_BYTES_MIN, Layout};
use super::live::{Parts, stop_at_error};
use super::record::{KeyValue, kv_offset};
use super::revision::{FIRST_REVISION, Revision};
use super::store::Shared;
use super::view::View;
use crate::storage::engine::{self, Batch, Direction, Engine, Family, schema};

/// The record in a row of History or Base, if Latest, which `latest` reads, points to it.
pub(crate) fn live_record<'v>(
    family: Family,
    (row, value): (&[u8], &'v [u8]),
    latest: impl FnOnce(&[u8]) -> Result<Option<Bytes>, engine::Error>,
) -> Result<Option<&'v [u8]>, engine::Error> {
    let record = match family {
        Family::History => record_of_event(value),
        Family::Base => Some(value),
        _ => None,
    };
    let Some(kv) = record.filter(|record| record.len() >= APART_BYTES_MIN).and_then(KeyValue::read) else {
        return Ok(None);
    };
    let key_row = schema::key(kv.key);
    let at = schema::read_revision(row).map(Revision::from);
    let is_live = latest(&key_row)?.is_some_and(|value| points_to((&key_row, &value), at));
    Ok(record.filter(|_| is_live))
}

/// Whether a row of Latest has its value apart at the revision `at`. One that does not decode may, so the record is kept.
pub(super) fn points_to((row, value): (&[u8], &[u8]), at: Option<Revision>) -> bool {
    read_latest(row, value).map_or(true, |found| found.parts != Parts::All && Some(found.revision) == at)
}

/// The record in a row of History, unless that is a stub.
pub(super) fn record_of_event(value: &[u8]) -> Option<&[u8]> {
    let event = value.get(schema::HISTORY_HEADER_BYTES..).filter(|_| !schema::has_flag(value, schema::FLAG_STUB))?;
    event.get(kv_offset(event)?..)
}

/// The record `META_MIGRATED`: a pass over Latest that moves the large records up to the revision `through`.
struct Pass {
    through: i64,
    /// Its next row; empty when it is done.
    next: Bytes,
}

impl Pass {
    /// The pass that is under way or due.
    fn due(view: &View<'_>) -> Result<Option<Pass>, Error> {
        let meta = |key: &[u8]| view.snapshot().get(Family::Meta, key);
        let Some(since) = Layout::load(meta)?.indexed_since() else { return Ok(None) };
        let mut through = FIRST_REVISION;
        if let Some(record) = meta(schema::META_MIGRATED)? {
            let damaged = || Error::undecodable(Family::Meta, schema::META_MIGRATED);
            let (revision, next) = record.split_first_chunk().ok_or_else(damaged)?;
            through = i64::from_be_bytes(*revision);
            if !next.is_empty() {
                return Ok(Some(Pass { through, next: record.slice_ref(next) }));
            }
        }
        let possible = view.base()?.min(since.saturating_sub(1));
        Ok((possible > through).then(|| Pass { through: possible, next: schema::key(&[]) }))
    }
}

/// Does a step of the migration, and returns whether there was one to do.
pub(super) fn migrate(shared: &Shared, engine: &dyn Engine, view: &View<'_>) -> Result<bool, Error> {
    let Some(Pass { through, next: from }) = Pass::due(view)? else { return Ok(false) };
    let (mut large, mut next) = (Vec::new(), Bytes::new());
    let (mut rows, mut bytes, mut result) = (0, 0, Ok(()));
    view.snapshot().scan(Family::Latest, &from, None, Direction::Ascending, &mut |row, value| {
        if rows >= shared.config.compact_step_rows_max.max(1) || bytes >= STEP_BYTES_MAX {
            next = Bytes::copy_from_slice(row);
            return ControlFlow::Break(());
        }
        (rows, bytes) = (rows + 1, bytes + value.len());
        let step = read_latest(row, value).map(|found| {
            if found.parts == Parts::All && found.kv.len() >= APART_BYTES_MIN && found.revision.main <= through {
                large.push((Bytes::copy_from_slice(row), Bytes::copy_from_slice(value)));
            }
            ControlFlow::Continue(())
        });
        stop_at_error(&mut result, step)
    })?;
    result?;
    let mut batch = Batch::default();
    batch.put(Family::Meta, schema::META_MIGRATED, [&through.to_be_bytes(), &next[..]].concat());
    // Apply may have changed a key since the snapshot, and then it has moved the record itself.
    let _gate = shared.gate.lock().unwrap_or_else(PoisonError::into_inner);
    for (row, value) in large {
        if engine.get(Family::Latest, &row)?.as_ref() != Some(&value) {
            continue;
        }
        let (found, mut header) = (read_latest(&row, &value)?, BytesMut::new());
        write_without_value(&found.read()?, found.revision, List::EMPTY, &mut header);
        batch.put(Family::Base, base_row(found.revision), value.slice_ref(found.kv));
        batch.put(Family::Latest, row.clone(), header);
    }
    engine.write(batch)?;
    shared.reads.invalidate();
    if next.is_empty() {
        tracing::info!(through, "moved the large values of an earlier format apart from their keys");
    }
    Ok(true)
}
