//! Garbage: tombstones and overwritten rows, which a scan steps over until a compaction removes them.
//!
//! RocksDB compacts by size, so a range with few bytes can keep any number of them. Here a scan that met too many has its
//! range compacted in the background, and many deletes cause a flush, after which RocksDB compacts files dense with tombstones.
//! Guarantees: at most one such request waits, and compacting a family for scans takes at most a fifth of one thread's time.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rocksdb::{PerfContext, PerfMetric};

use crate::storage::engine::{Batch, Family, Op, schema};

/// The families whose rows are scanned, and deleted or overwritten one by one.
pub(super) const CHURNING: [Family; 3] = [Family::Latest, Family::Graves, Family::LeaseKeys];
/// Rows that a scan may step over for each that it visits. Further ones are its waste.
const SKIPPED_PER_ROW_MAX: usize = 3;
/// Waste, about a millisecond's worth, for which one scan has its range compacted.
pub(super) const WASTE_MAX: usize = 4096;
/// Less waste is ignored. More adds up, and at [`DEBT_MAX`] a range is compacted too, but seldom: that also flushes, and small
/// files of History stay until its next compaction.
const WASTE_MIN: usize = 256;
const DEBT_MAX: usize = 8 * WASTE_MAX;
/// A seek in one more sorted run costs as much as stepping over this many rows.
const ROWS_PER_RUN: usize = 8;
/// Deleted keys that cause a flush.
const DELETES_PER_FLUSH: usize = 16_384;

/// How long after a compaction the next one may run: a multiple of its duration, and a minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rest(u32, Duration);

const SHORT_REST: Rest = Rest(4, Duration::from_millis(250));
const LONG_REST: Rest = Rest(100, Duration::from_secs(10));

#[derive(Default)]
pub(super) struct Garbage {
    is_claimed: AtomicBool,
    deletes: AtomicUsize,
    debts: [AtomicUsize; Family::ALL.len()],
    /// When each family's last compaction ended, and how long it took.
    compacted: Mutex<[Option<(Instant, Duration)>; Family::ALL.len()]>,
}

impl Garbage {
    /// Takes the waste of one scan, and returns the rest after which its range is to be compacted, if it is.
    pub(super) fn after_scan(&self, family: Family, waste: usize) -> Option<Rest> {
        let is_urgent = waste >= WASTE_MAX && CHURNING.contains(&family);
        if is_urgent { Some(SHORT_REST) } else { self.after_seeks(family, waste) }
    }

    /// The same for seeks, whose waste says nothing about how much was written since the last flush.
    pub(super) fn after_seeks(&self, family: Family, waste: usize) -> Option<Rest> {
        let counts = waste >= WASTE_MIN && CHURNING.contains(&family);
        (counts && fills(&self.debts[family as usize], waste, DEBT_MAX)).then_some(LONG_REST)
    }

    /// Counts the keys that `batch` has deleted.
    pub(super) fn needs_flush_after(&self, batch: &Batch) -> bool {
        let is_delete =
            |op: &&Op| matches!(op, Op::Put(Family::Graves, row, _) if row.starts_with(&[schema::KEY_PREFIX]));
        let deletes = batch.ops.iter().filter(is_delete).count();
        deletes > 0 && fills(&self.deletes, deletes, DELETES_PER_FLUSH)
    }

    /// Whether the caller may send a request. If so, [`Garbage::release`] or [`Garbage::remove`] must follow.
    pub(super) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::AcqRel)
    }

    pub(super) fn release(&self) {
        self.is_claimed.store(false, Ordering::Release);
    }

    /// Calls `compact`, unless the last compaction was too recent.
    pub(super) fn remove(&self, family: Family, Rest(factor, least): Rest, compact: impl FnOnce()) {
        let last = &mut self.compacted.lock().unwrap_or_else(PoisonError::into_inner)[family as usize];
        if last.is_none_or(|(ended, took)| ended.elapsed() >= least.max(factor * took)) {
            let begun = Instant::now();
            compact();
            *last = Some((Instant::now(), begun.elapsed()));
        }
        self.release();
    }
}

/// Adds to `total`, and starts it anew if it has reached `full`.
fn fills(total: &AtomicUsize, amount: usize, full: usize) -> bool {
    let is_full = total.fetch_add(amount, Ordering::Relaxed) + amount >= full;
    if is_full {
        total.store(0, Ordering::Relaxed);
    }
    is_full
}

thread_local! {
    /// RocksDB's counters of this thread.
    static COUNTERS: PerfContext = PerfContext::default();
    /// The part of them that finished scans account for. A scan's visitor may scan too.
    static ACCOUNTED: Cell<u64> = const { Cell::new(0) };
}

/// Measures the rows that one scan steps over.
pub(super) struct Skipped {
    before: u64,
}

impl Skipped {
    pub(super) fn start() -> Skipped {
        Skipped { before: unaccounted() }
    }

    /// Ends a scan that has visited `visited` rows, and returns its waste.
    pub(super) fn waste(self, visited: usize) -> usize {
        let skipped = unaccounted().saturating_sub(self.before);
        ACCOUNTED.set(ACCOUNTED.get() + skipped);
        (skipped as usize).saturating_sub(SKIPPED_PER_ROW_MAX * visited)
    }
}

/// Calls `seek`, and returns its waste: the sorted runs that it searched besides the memtable and one level.
pub(super) fn waste_of_seek(seek: impl FnOnce()) -> usize {
    COUNTERS.with(|counters| {
        let before = counters.metric(PerfMetric::SeekChildSeekCount);
        seek();
        counters.metric(PerfMetric::SeekChildSeekCount).saturating_sub(before + 2) as usize * ROWS_PER_RUN
    })
}

fn unaccounted() -> u64 {
    let metrics = [PerfMetric::InternalKeySkippedCount, PerfMetric::InternalDeleteSkippedCount];
    let all: u64 = COUNTERS.with(|counters| metrics.map(|metric| counters.metric(metric)).iter().sum());
    all.saturating_sub(ACCOUNTED.get())
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::*;
    use crate::storage::engine::rocks::{Config, RocksEngine};
    use crate::storage::engine::{Direction, Engine};

    /// The rows that a scan of Latest visits, and how many it steps over.
    fn scan(engine: &RocksEngine) -> (usize, u64) {
        let (before, mut rows) = (ACCOUNTED.get(), 0);
        let mut visit = |_: &[u8], _: &[u8]| {
            rows += 1;
            ControlFlow::Continue(())
        };
        engine.snapshot().scan(Family::Latest, b"a", Some(b"z"), Direction::Ascending, &mut visit).unwrap();
        (rows, ACCOUNTED.get() - before)
    }

    #[test]
    fn scan_over_garbage_has_it_removed() {
        for (case, keys, versions, live) in [("deleted", 5_000, 1, 0), ("overwritten", 2_000, 8, 2_000)] {
            let directory = tempfile::tempdir().unwrap();
            let engine = RocksEngine::open(directory.path(), &Config::default()).unwrap();
            let mut batch = Batch::default();
            (0..keys * versions).for_each(|n| batch.put(Family::Latest, format!("k{}", n % keys), "value"));
            (live..keys).for_each(|n| batch.delete(Family::Latest, format!("k{n}")));
            engine.write(batch).unwrap();
            let (rows, skipped) = scan(&engine);
            assert!(rows == live && skipped >= 10_000, "{case}: {rows} rows, {skipped} skipped");
            while engine.garbage.is_claimed.load(Ordering::Acquire) {
                std::thread::sleep(Duration::from_millis(5));
            }
            let (rows, skipped) = scan(&engine);
            assert!(rows == live && skipped <= live as u64, "{case}: {rows} rows, {skipped} skipped");
        }
    }

    #[test]
    fn little_waste_adds_up_and_compactions_rest_in_between() {
        let (garbage, mut runs) = (Garbage::default(), 0);
        assert!((0..1_000).all(|_| garbage.after_scan(Family::Latest, WASTE_MIN - 1).is_none()));
        let scans = (1..).find(|_| garbage.after_scan(Family::Latest, WASTE_MIN) == Some(LONG_REST));
        assert_eq!(scans, Some(DEBT_MAX / WASTE_MIN));
        for family in [Family::Latest, Family::Latest, Family::Graves] {
            assert!(garbage.claim() && !garbage.claim());
            garbage.remove(family, Rest(1, Duration::MAX), || runs += 1);
        }
        assert_eq!(runs, 2);
    }
}
