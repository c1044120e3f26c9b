//! The continuous archive: backups, and the committed Raft log between them, in a directory or a bucket.
//!
//! ```text
//! leader: log ─▶ writer ─▶ TIMELINE/changes/*.seg ─┐
//!       state ─▶ backups ─▶ TIMELINE/backups/*.db ─┴▶ catalog ─▶ replay ─▶ a snapshot of one point, or a list of changes
//! ```
//! The log is the queue: no write waits for the destination. `docs/design/disk-format.md` has the format.

mod backups;
mod catalog;
mod lone;
mod metrics;
mod point;
mod reader;
mod replay;
mod resume;
mod segment;
mod task;
mod writer;

use std::time::Duration;

use fairlead_destination::Destination;

pub use lone::LoneBackup;
pub use point::{Change, Extracted, Point, Range, Time};
pub use reader::Archive;
#[cfg(any(test, fuzzing))]
pub(crate) use replay::fuzz;
pub(crate) use task::Archiver;

/// Where and how often changes are archived.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--archive-to`. Without it nothing is archived.
    pub destination: Option<Destination>,
    /// `--archive-interval`: the longest time between two segments. With zero, only backups are archived.
    pub interval: Duration,
    /// `--archive-retention`: how many backups, and how many backup intervals, are kept. At least 1.
    pub retention: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { destination: None, interval: Duration::from_secs(5), retention: 5 }
    }
}
