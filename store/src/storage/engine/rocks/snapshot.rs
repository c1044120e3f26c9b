//! Reads of a RocksDB snapshot.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use rocksdb::{DB, ReadOptions, SnapshotWithThreadMode};

use super::background::{Wish, Work};
use super::garbage::{Skipped, WASTE_MAX, waste_of_seek};
use super::options::{bulk_options, step_options};
use super::{Folder, RocksEngine, handle};
use crate::storage::engine::holds::Hold;
use crate::storage::engine::{Direction, Error, Family, Seek, Snapshot, Visit};

pub(super) struct RocksSnapshot<'a> {
    engine: &'a RocksEngine,
    db: &'a DB,
    folder: &'a Folder,
    /// Points to `snapshot`; created once for all gets.
    get_options: ReadOptions,
    snapshot: SnapshotWithThreadMode<'a, DB>,
    /// Dropped after `snapshot`.
    _hold: Hold<Wish>,
}

self_cell::self_cell!(
    /// A snapshot together with the engine that it borrows.
    pub(super) struct OwnedSnapshot {
        owner: Arc<RocksEngine>,
        #[covariant]
        dependent: RocksSnapshot,
    }
);

impl Snapshot for OwnedSnapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.borrow_dependent().get(family, key)
    }

    fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.borrow_dependent().scan(family, from, to, direction, visit)
    }

    fn scan_bulk(&self, family: Family, from: &[u8], to: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), Error> {
        self.borrow_dependent().scan_bulk(family, from, to, visit)
    }

    fn scan_step(&self, family: Family, from: &[u8], to: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), Error> {
        self.borrow_dependent().scan_step(family, from, to, visit)
    }

    fn get_many(&self, family: Family, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.borrow_dependent().get_many(family, keys)
    }

    fn seeker(&self, family: Family) -> Box<Seek<'_>> {
        self.borrow_dependent().seeker(family)
    }
}

impl RocksSnapshot<'_> {
    pub(super) fn of(engine: &RocksEngine) -> RocksSnapshot<'_> {
        let _hold = engine.holds.take();
        let snapshot = engine.db.snapshot();
        let mut get_options = ReadOptions::default();
        get_options.set_snapshot(&snapshot);
        RocksSnapshot { engine, db: &engine.db, folder: &engine.folder, get_options, snapshot, _hold }
    }

    fn scan_with(
        &self,
        mut options: ReadOptions,
        family: Family,
        (from, to): (&[u8], Option<&[u8]>),
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        if to.is_some_and(|to| to <= from) {
            return Ok(());
        }
        options.set_snapshot(&self.snapshot);
        options.set_iterate_lower_bound(from);
        if let Some(to) = to {
            options.set_iterate_upper_bound(to);
        }
        let mut rows = self.db.raw_iterator_cf_opt(handle(self.db, family), options);
        let (skipped, mut visited) = (Skipped::start(), 0);
        match direction {
            Direction::Ascending => rows.seek(from),
            Direction::Descending => rows.seek_to_last(),
        }
        while let Some((key, value)) = rows.item() {
            visited += 1;
            if let ControlFlow::Break(()) = visit(key, value) {
                break;
            }
            match direction {
                Direction::Ascending => rows.next(),
                Direction::Descending => rows.prev(),
            }
        }
        if let Some(rest) = self.engine.garbage.after_scan(family, skipped.waste(visited)) {
            let to = to.unwrap_or(&[u8::MAX; 9]);
            let (from, to) = match (rows.key(), direction) {
                (None, _) => (from, to),
                (Some(last), Direction::Ascending) => (from, last),
                (Some(last), Direction::Descending) => (last, to),
            };
            self.engine.clean_up(family, from, to, Work::RemoveGarbage(rest));
        }
        rows.status().map_err(|e| self.folder.read_error("scan", e))
    }
}

impl Snapshot for RocksSnapshot<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let found = self.db.get_pinned_cf_opt(handle(self.db, family), key, &self.get_options);
        Ok(found.map_err(|e| self.folder.read_error("get", e))?.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: Option<&[u8]>,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.scan_with(ReadOptions::default(), family, (from, to), direction, visit)
    }

    fn scan_bulk(&self, family: Family, from: &[u8], to: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), Error> {
        self.scan_with(bulk_options(), family, (from, to), Direction::Ascending, visit)
    }

    fn scan_step(&self, family: Family, from: &[u8], to: Option<&[u8]>, visit: &mut Visit<'_>) -> Result<(), Error> {
        self.scan_with(step_options(), family, (from, to), Direction::Ascending, visit)
    }

    fn get_many(&self, family: Family, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.engine.multi_get(family, keys, &self.get_options)
    }

    fn seeker(&self, family: Family) -> Box<Seek<'_>> {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.snapshot);
        let mut rows = self.db.raw_iterator_cf_opt(handle(self.db, family), options);
        let mut waste = 0;
        Box::new(move |from, found| {
            waste += waste_of_seek(|| rows.seek(from));
            if waste >= WASTE_MAX
                && let Some(rest) = self.engine.garbage.after_seeks(family, std::mem::take(&mut waste))
            {
                self.engine.clean_up(family, &from[..from.len().min(1)], &[u8::MAX], Work::RemoveGarbage(rest));
            }
            if let Some((key, value)) = rows.item() {
                found(key, value);
            }
            rows.status().map_err(|e| self.folder.read_error("seek", e))
        })
    }
}
