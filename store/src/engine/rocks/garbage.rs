//! Garbage: tombstones and overwritten rows, which a scan steps over until a compaction removes them.
//!
//! RocksDB compacts by size, so a range with few bytes can keep any number of them. Here a scan that met too many has its
//! range compacted in the background, and many deletes cause a flush, after which RocksDB compacts files dense with tombstones.
//! Guarantees: at most one such request waits, and compacting for scans takes at most a fifth of one thread's time.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rocksdb::{PerfContext, PerfMetric};

use crate::engine::{Batch, Family, Op, schema};

/// The families whose rows are scanned, and deleted or overwritten one by one.
pub(super) const CHURNING: [Family; 3] = [Family::Latest, Family::Graves, Family::LeaseKeys];
/// Rows that a scan may step over, about half a millisecond's worth, besides [`SKIPPED_PER_ROW_MAX`] for each that it visits.
pub(super) const SKIPPED_MAX: usize = 4096;
const SKIPPED_PER_ROW_MAX: usize = 4;
/// Deleted keys that cause a flush.
const DELETES_PER_FLUSH: usize = 16_384;
/// After a compaction for a scan, the next one waits this many times its duration, and at least [`REST_MIN`].
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Garbage {
    is_claimed: AtomicBool,
    deletes: AtomicUsize,
    rests_until: Mutex<Option<Instant>>,
}

impl Garbage {
    /// Counts the keys that `batch` has deleted.
    pub(super) fn needs_flush_after(&self, batch: &Batch) -> bool {
        let is_delete =
            |op: &&Op| matches!(op, Op::Put(Family::Graves, row, _) if row.starts_with(&[schema::KEY_PREFIX]));
        let deletes = batch.ops.iter().filter(is_delete).count();
        let is_due = deletes > 0 && self.deletes.fetch_add(deletes, Ordering::Relaxed) + deletes >= DELETES_PER_FLUSH;
        if is_due {
            self.deletes.store(0, Ordering::Relaxed);
        }
        is_due
    }

    /// Whether the caller may send a request. If so, [`Garbage::release`] or [`Garbage::remove`] must follow.
    pub(super) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::AcqRel)
    }

    pub(super) fn release(&self) {
        self.is_claimed.store(false, Ordering::Release);
    }

    /// Calls `compact`, unless the last compaction was too recent.
    pub(super) fn remove(&self, compact: impl FnOnce()) {
        let (mut rests_until, begun) =
            (self.rests_until.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if rests_until.is_none_or(|end| end <= begun) {
            compact();
            *rests_until = Some(Instant::now() + REST_MIN.max(REST_FACTOR * begun.elapsed()));
        }
        self.release();
    }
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

    /// Ends a scan that has visited `visited` rows.
    pub(super) fn exceeds_limit(self, family: Family, visited: usize) -> bool {
        let skipped = unaccounted().saturating_sub(self.before);
        ACCOUNTED.set(ACCOUNTED.get() + skipped);
        CHURNING.contains(&family) && skipped > (SKIPPED_MAX + SKIPPED_PER_ROW_MAX * visited) as u64
    }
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
    use crate::engine::rocks::{Config, RocksEngine};
    use crate::engine::{Direction, Engine};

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
    fn compactions_rest_in_between() {
        let (garbage, mut runs) = (Garbage::default(), 0);
        assert!(garbage.claim() && !garbage.claim());
        garbage.remove(|| runs += 1);
        assert!(garbage.rests_until.lock().unwrap().replace(Instant::now() + Duration::from_secs(3600)).is_some());
        assert!(garbage.claim());
        garbage.remove(|| runs += 1);
        assert!(runs == 1 && garbage.claim());
    }
}
