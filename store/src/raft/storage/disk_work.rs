//! Counts the work on this member's disk that openraft's core may have to wait for, except the writes that the log counts itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct DiskWork(Arc<Counts>);

#[derive(Default)]
struct Counts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// One operation. It ends when this is dropped.
pub(super) struct Operation(Arc<Counts>);

impl Drop for Operation {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::SeqCst);
    }
}

impl DiskWork {
    pub(super) fn begin(&self) -> Operation {
        self.0.begun.fetch_add(1, Ordering::SeqCst);
        Operation(Arc::clone(&self.0))
    }

    /// The number of operations so far, if none is under way.
    pub(crate) fn idle_at(&self) -> Option<u64> {
        let ended = self.0.ended.load(Ordering::SeqCst);
        (self.0.begun.load(Ordering::SeqCst) == ended).then_some(ended)
    }
}
