//! What members measure of themselves and report to each other, and the problems that show in it. No I/O and no clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How the log's syncs, or apply, advance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The number of entries that are done.
    pub(crate) position: u64,
    /// For how long work has waited without progress.
    pub(crate) stalled: Duration,
    /// The longest recent stall, the present one included.
    pub(crate) slowest: Duration,
}

/// What a member measures of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Vitals {
    pub(crate) sync: Progress,
    pub(crate) apply: Progress,
    pub(crate) lacks_space: bool,
    pub(crate) is_unreadable: bool,
}

/// Why a member should not lead, the least serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Problem {
    #[error("the disk is nearly full")]
    Space,
    #[error("the database cannot be read; see docs/recovery.md")]
    Unreadable,
    #[error("no majority can connect to this member's peer URLs")]
    Unreachable,
    #[error("a sync of the raft log has not finished within the election timeout")]
    Sync,
    #[error("apply has not advanced within the election timeout")]
    Apply,
    #[error("this member leads, but hears no quorum")]
    NoQuorum,
    #[error("the raft core stands still, although the disk is idle")]
    Core,
}

impl Vitals {
    /// Stands in for a release that reports none. It counts as fitter after a stall of three election timeouts.
    pub(crate) fn assumed(election: Duration) -> Vitals {
        let progress = Progress { position: u64::MAX, stalled: Duration::ZERO, slowest: election * 3 / 2 };
        Vitals { sync: progress, apply: progress, ..Vitals::default() }
    }

    /// The most serious problem that shows in these measurements.
    pub(crate) fn problem(&self, election: Duration) -> Option<Problem> {
        let found = [
            (self.apply.stalled > election, Problem::Apply),
            (self.sync.stalled > election, Problem::Sync),
            (self.is_unreadable, Problem::Unreadable),
            (self.lacks_space, Problem::Space),
        ];
        found.into_iter().find_map(|(is_present, problem)| is_present.then_some(problem))
    }

    /// The longer of the present stalls.
    pub(crate) fn stalled(&self) -> Duration {
        self.sync.stalled.max(self.apply.stalled)
    }

    /// Whether this member has done the work that `other` is stuck at, and is at least twice as fast.
    pub(crate) fn outpaces(&self, other: &Vitals, election: Duration) -> bool {
        let slowest = self.sync.slowest.max(self.apply.slowest);
        [(self.sync, other.sync), (self.apply, other.apply)]
            .iter()
            .any(|(own, other)| own.position > other.position && other.stalled > election.max(2 * slowest))
    }
}
