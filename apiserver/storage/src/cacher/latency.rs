//! How long events take from the store to one watcher.
//!
//! A watcher measures a sample of its events, because measuring all costs a tenth of the rate with many watchers. It counts locally,
//! and flushes when it is idle. Otherwise all watchers of a change would write to one place at once.
//! Source: apiserver 1.37 `pkg/storage/cacher/cache_watcher.go` (`observeDispatchMetrics`).

use std::sync::Arc;

use prometheus::local::LocalHistogram;
use tokio::time::Instant;

use crate::storage::{Change, Meter};

/// A watcher measures its first event, and then one in this many.
const SAMPLE_PERIOD: u32 = 16;
/// A watcher that is never idle flushes after this many measured events.
const UNFLUSHED_EVENTS_MAX: u32 = 64;

/// Notes that the cache has just applied these changes.
pub(super) fn stamp(changes: &[Arc<Change>], received: Instant) {
    let applied = Instant::now();
    for change in changes {
        change.arrival.get_or_init(|| (received, applied));
    }
}

/// One watcher's observations. They are also flushed when it is dropped.
pub(super) struct Latency {
    storage_to_cache: LocalHistogram,
    cache_to_watcher: LocalHistogram,
    total: LocalHistogram,
    unflushed: u32,
    /// Events since the last one that was due to be measured.
    phase: u32,
}

impl Latency {
    pub(super) fn new(meter: &Meter) -> Latency {
        Latency {
            storage_to_cache: meter.dispatch_stage("storage_to_cache"),
            cache_to_watcher: meter.dispatch_stage("cache_to_watcher"),
            total: meter.dispatch_stage("total"),
            unflushed: 0,
            phase: 0,
        }
    }

    /// The watcher takes this change now.
    pub(super) fn observe(&mut self, change: &Change) {
        let is_due = self.phase == 0;
        self.phase = (self.phase + 1) % SAMPLE_PERIOD;
        let Some(&(received, applied)) = change.arrival.get().filter(|_| is_due) else { return };
        let now = Instant::now();
        self.storage_to_cache.observe((applied - received).as_secs_f64());
        self.cache_to_watcher.observe((now - applied).as_secs_f64());
        self.total.observe((now - received).as_secs_f64());
        self.unflushed += 1;
        if self.unflushed == UNFLUSHED_EVENTS_MAX {
            self.flush();
        }
    }

    pub(super) fn flush(&mut self) {
        if std::mem::take(&mut self.unflushed) > 0 {
            [&self.storage_to_cache, &self.cache_to_watcher, &self.total].into_iter().for_each(LocalHistogram::flush);
        }
    }
}
