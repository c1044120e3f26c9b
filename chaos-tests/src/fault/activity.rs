//! Tracks which faults are acting on the cluster, from their first step to the end of their heal.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The faults that are active now, and when the last one ended.
#[derive(Default)]
pub(crate) struct Activity(Mutex<(BTreeSet<u64>, Option<Instant>)>);

/// Marks a fault as active until it is dropped.
pub(crate) struct Active<'a>(&'a Activity, u64);

impl Activity {
    /// Marks a fault as active.
    pub(crate) fn begin(&self, fault: u64) -> Active<'_> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).0.insert(fault);
        Active(self, fault)
    }

    /// How long no fault but this one has been active; `None` if no other ever was.
    pub(crate) fn alone_for(&self, fault: u64) -> Option<Duration> {
        let (active, last_end) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if active.iter().any(|other| *other != fault) {
            Some(Duration::ZERO)
        } else {
            last_end.map(|end| end.elapsed())
        }
    }
}

impl Drop for Active<'_> {
    fn drop(&mut self) {
        let (active, last_end) = &mut *self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        active.remove(&self.1);
        *last_end = Some(Instant::now());
    }
}
