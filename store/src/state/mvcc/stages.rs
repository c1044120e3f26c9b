//! A compaction in stages, for a disk that cannot hold the live values twice.
//!
//! A compaction copies what is live from History to Base before it frees any of History. A stage does that for the oldest part
//! only, and leaves the base revision between two compact revisions. Base must have every version of that revision, so one
//! that no readable revision needs gets a placeholder: its key and revision alone. Deleted keys then cost no copy.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::apart::points_to;
use super::compact::STEP_BYTES_MAX;
use super::error::Error;
use super::key_range::KeyRange;
use super::key_row::read_latest;
use super::live::Live as _;
use super::record::KeyValue;
use super::revision::{Compaction, Revision};
use super::store::Shared;
use super::view::View;
use crate::storage::disk::Reserve;
use crate::storage::engine::{self, Batch, Direction, Family, Op, schema};

/// The part of the free space that one compaction or stage may copy.
const FREE_PART: u64 = 4;

impl Compaction {
    pub(super) fn is_stage(&self) -> bool {
        self.prior == self.revision
    }
}

/// The last of the reserve is left to apply, so that reads and deletes go on.
pub(super) fn require_room(shared: &Shared, batch: &Batch) -> Result<(), engine::Error> {
    let bytes: usize = batch.ops.iter().map(|op| if let Op::Put(_, _, value) = op { value.len() } else { 0 }).sum();
    match shared.config.disk.as_ref().filter(|_| bytes > STEP_BYTES_MAX / 4).and_then(Reserve::for_data) {
        Some((free, reserve)) if free < reserve / 4 => Err(engine::Error::NoSpace { operation: "compaction" }),
        _ => Ok(()),
    }
}

/// What to do next towards the recorded compaction, in a state with the base revision `base`: all of it, or a stage.
pub(super) fn next(shared: &Shared, view: &View<'_>, base: i64) -> Result<Compaction, Error> {
    let recorded = view.compaction();
    let Some((free, _)) = shared.config.disk.as_ref().and_then(Reserve::for_data) else { return Ok(recorded) };
    // Older releases would keep the placeholders for ever.
    let record = view.snapshot().get(Family::Meta, crate::storage::meta::CLUSTER_VERSION)?;
    let cluster_version = record.and_then(|it| it[..].try_into().ok()).map_or(0, u32::from_be_bytes);
    if view.live_bytes_at_compaction().unsigned_abs() <= free / FREE_PART
        || cluster_version < schema::STAGES_CLUSTER_VERSION
    {
        return Ok(recorded);
    }
    let (from, to) = (schema::revision(base.max(0) + 1, 0), schema::revision(recorded.revision, 0));
    let (mut bytes, mut end) = (0, None);
    view.snapshot().scan_step(Family::History, &from, Some(&to), &mut |row, value| {
        bytes += value.len() as u64;
        end = schema::read_revision(row).filter(|_| bytes > free / FREE_PART).map(|at| Revision::from(at).main);
        if end.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(end.map_or(recorded, |end| Compaction { revision: end, ceiling: end, prior: end }))
}

/// What Base needs of the `record` that the change `at` made, once a stage has passed it.
pub(super) fn kept(view: &View<'_>, at: Revision, record: &[u8]) -> Result<Option<Bytes>, Error> {
    let kv = KeyValue::read(record)
        .ok_or_else(|| Error::undecodable(Family::History, &schema::revision(at.main, at.sub)))?;
    let row = schema::key(kv.key);
    if let Some(latest) = view.snapshot().get(Family::Latest, &row)?
        && read_latest(&row, &latest)?.revision == at
    {
        // Apply moves a value that is in its key's row when it replaces it.
        return Ok(points_to((&row, &latest), Some(at)).then(|| Bytes::copy_from_slice(record)));
    }
    let mut is_readable = false;
    let key = KeyRange::One(Bytes::copy_from_slice(kv.key));
    view.visit(&key, view.compact_revision(), Direction::Ascending, &mut |found| {
        is_readable = found.revision == at;
        Ok(ControlFlow::Break(()))
    })?;
    let placeholder = KeyValue { key: kv.key, mod_revision: at.main, ..KeyValue::default() };
    Ok(Some(if is_readable { Bytes::copy_from_slice(record) } else { placeholder.encode() }))
}
