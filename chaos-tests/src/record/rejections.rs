//! Counts the expected rejections among the outcomes that are recorded.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Counted;
use crate::history::Outcome;

/// The errors so far that a healthy store returns too.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    failed: AtomicU64,
    unknown: AtomicU64,
}

impl Rejections {
    pub(crate) fn note(&self, outcome: &Outcome) {
        if outcome.is_expected_rejection() {
            let counter = if matches!(outcome, Outcome::Unknown(_)) { &self.unknown } else { &self.failed };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// How many of the failed and of the unknown requests were expected rejections.
    pub(crate) fn counted(&self) -> Counted {
        let (failed, unknown) = (self.failed.load(Ordering::Relaxed), self.unknown.load(Ordering::Relaxed));
        Counted { succeeded: 0, failed, unknown }
    }
}
