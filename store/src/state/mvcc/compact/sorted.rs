//! Decides what one step of a compaction copies and removes.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Progress, STEP_BYTES_MAX, base_row};
use crate::state::mvcc::compacted_hash::HistoryChecksum;
use crate::state::mvcc::earlier::chunk_row;
use crate::state::mvcc::error::Error;
use crate::state::mvcc::layout::APART_BYTES_MIN;
use crate::state::mvcc::live::stop_at_error;
use crate::state::mvcc::record::{KeyValue, kv_offset};
use crate::state::mvcc::revision::{Compaction, Revision};
use crate::state::mvcc::view::View;
use crate::state::mvcc::{apart, stages};
use crate::storage::engine::schema::{self, HistoryHeader};
use crate::storage::engine::{Batch, Family};

/// Some rows of History sorted out.
pub(super) struct Sorted {
    pub(super) batch: Batch,
    /// Graves that go unless apply has dug them anew: row, tombstone.
    pub(super) graves: Vec<(Bytes, Revision)>,
    /// Large records that go to Base if they are live: their key's row, their revision, and the record.
    pub(super) large: Vec<(Bytes, Revision, Bytes)>,
    /// The first row that was not looked at; `None` where all were.
    pub(super) next: Option<Revision>,
    /// Versions that this compaction takes away, as etcd counts them: each that another has replaced, and tombstones.
    pub(super) removed: u64,
    /// Rows that were looked at.
    pub(super) rows: usize,
    /// Bytes of the rows that were looked at, and of the records that were looked up.
    pub(super) bytes: usize,
    /// Of the rows up to `next`; `None` where a binary that keeps none has done a part of this compaction.
    pub(super) checksum: Option<HistoryChecksum>,
}

impl Sorted {
    pub(super) fn up_to(
        view: &View<'_>,
        progress: &Progress,
        running: &Compaction,
        checksum: Option<HistoryChecksum>,
        rows_max: usize,
    ) -> Result<Sorted, Error> {
        let mut sorted = Sorted {
            batch: Batch::default(),
            graves: Vec::new(),
            large: Vec::new(),
            next: None,
            removed: 0,
            rows: 0,
            bytes: 0,
            checksum,
        };
        let from = schema::revision(progress.next.main, progress.next.sub);
        let to = schema::revision(running.ceiling + 1, 0);
        let mut result = Ok(());
        view.snapshot().scan_step(Family::History, &from, Some(&to), &mut |row, value| {
            let step = schema::read_revision(row).ok_or_else(|| Error::undecodable(Family::History, row));
            let step = step.and_then(|at| {
                if sorted.rows >= rows_max || sorted.bytes >= STEP_BYTES_MAX {
                    sorted.next = Some(at.into());
                    return Ok(ControlFlow::Break(()));
                }
                sorted.rows += 1;
                sorted.look_at(view, progress, running, at.into(), value)?;
                Ok(ControlFlow::Continue(()))
            });
            stop_at_error(&mut result, step)
        })?;
        result?;
        sorted.copy_live(view)?;
        Ok(sorted)
    }

    fn look_at(
        &mut self,
        view: &View<'_>,
        progress: &Progress,
        running: &Compaction,
        at: Revision,
        value: &[u8],
    ) -> Result<(), Error> {
        let row = schema::revision(at.main, at.sub);
        let damaged = || Error::undecodable(Family::History, &row);
        let (header, event) = HistoryHeader::decode(value).ok_or_else(damaged)?;
        self.bytes += value.len();
        if let Some(checksum) = &mut self.checksum {
            checksum.add(view, running, at, value)?;
        }
        let previous = header.previous.map(Revision::from);
        let moved = schema::has_flag(value, schema::FLAG_MOVED);
        if at.main > running.revision {
            let needed = previous.filter(|p| !moved && progress.base < p.main && p.main <= running.revision);
            if let Some(needed) = needed
                && let Some(kv) = view.version(needed)?
            {
                self.bytes += kv.len();
                self.batch.put(Family::Base, base_row(needed), kv);
            }
            return Ok(());
        }
        let replaces = at.main > progress.base && previous.is_some();
        let ends = header.delete && at.main < running.revision;
        self.removed += u64::from(replaces) + u64::from(ends);
        if let Some(stale) = previous.filter(|p| moved || p.main <= running.prior.max(progress.base)) {
            self.batch.delete(Family::Base, base_row(stale));
        }
        let kv = || kv_offset(event).and_then(|offset| KeyValue::read(&event[offset..])).ok_or_else(damaged);
        if ends {
            self.graves.push((schema::key(kv()?.key), at));
        }
        if at.main <= progress.base {
            return Ok(());
        }
        if schema::has_flag(value, schema::FLAG_CHUNK) {
            self.batch.delete(Family::Graves, chunk_row(kv()?.key, at));
        }
        let record = apart::record_of_event(value).filter(|_| !header.delete);
        if running.is_stage() {
            if let Some(kept) = record.map(|record| stages::kept(view, at, record)).transpose()?.flatten() {
                self.batch.put(Family::Base, base_row(at), kept);
            }
        } else if let Some(record) = record.filter(|record| record.len() >= APART_BYTES_MIN) {
            self.large.push((schema::key(kv()?.key), at, Bytes::copy_from_slice(record)));
        }
        Ok(())
    }

    /// Copies the large records that their keys still point to. Looking these up together is cheaper.
    fn copy_live(&mut self, view: &View<'_>) -> Result<(), Error> {
        let rows: Vec<Bytes> = self.large.iter().map(|(row, ..)| row.clone()).collect();
        for ((row, at, record), latest) in self.large.drain(..).zip(view.snapshot().get_many(Family::Latest, &rows)?) {
            if latest.is_some_and(|latest| apart::points_to((&row, &latest), Some(at))) {
                self.batch.put(Family::Base, base_row(at), record);
            }
        }
        Ok(())
    }
}
