//! The continuous archive: backups, and the committed Raft log between them, in a directory or a bucket.
//!
//! ```text
//! leader: log ─▶ writer ─▶ TIMELINE/changes/*.seg ─┐
//!       state ─▶ backups ─▶ TIMELINE/backups/*.db ─┼▶ catalog ─▶ replay ─▶ a snapshot of one point, or a list of changes
//!        Raft ─▶ ledger ─▶ TIMELINE/record.json ───┘
//! ```
//! The log is the queue: no write waits for the destination. Files are ordered by the log, never by a clock. The record says
//! which of them should exist. `docs/design/disk-format.md` has the format.

mod agreement;
mod audit;
mod backups;
mod bump;
mod catalog;
mod choose;
mod clock;
mod envelope;
mod fetch;
#[cfg(test)]
mod history_test;
mod host;
mod ledger;
mod locate;
mod lone;
mod metrics;
mod owner;
mod point;
mod probe;
mod reader;
mod record;
mod replay;
mod report;
mod restored;
mod resume;
mod retention;
mod segment;
mod task;
mod time_text;
mod verify;
mod witness;
mod writer;

use std::time::Duration;

use fairlead_destination::Destination;

pub(crate) use agreement::{WISHES_PATH, wishes};
pub use bump::bumped_revision;
pub use choose::TimelineInfo;
pub(crate) use clock::Clock;
pub use envelope::{Keys, unpack_backup};
pub use lone::LoneBackup;
pub use point::{Change, Extracted, NamedPoint, Point, Position, Range, Time};
pub use reader::{Archive, ReadOptions};
#[cfg(any(test, fuzzing))]
pub(crate) use replay::fuzz;
pub(crate) use report::{Health, report};
pub use report::{REPORT_PATH, Report};
pub use restored::{SCRATCH_PREFIX, hash_restored, note_parent};
pub use retention::{hold, hold_reason, release};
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
    /// The public keys of `--archive-key-file`. If any voter has one, the archive is encrypted.
    pub recipients: Vec<String>,
    /// `--archive-name`: what the record calls the cluster, in place of its members' names.
    pub name: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            destination: None,
            interval: Duration::from_secs(5),
            retention: 5,
            recipients: Vec::new(),
            name: None,
        }
    }
}
