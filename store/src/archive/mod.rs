//! The continuous archive: backups, and the committed Raft log between them, in a directory or a bucket.
//!
//! ```text
//! leader: log ─▶ writer ─▶ TIMELINE/changes/*.seg ─┐
//!       state ─▶ backups ─▶ TIMELINE/backups/*.db ─┼▶ catalog ─▶ replay ─▶ a snapshot of one point, or a list of changes
//!        Raft ─▶ record ─▶ TIMELINE/record.json ───┘
//! ```
//! The log is the queue: no write waits for the destination. Files are ordered by the log, never by a clock. The record says
//! which of them should exist. `docs/design/disk-format.md` has the format.

mod agreement;
mod audit;
mod backups;
mod boot;

mod catalog;
mod choose;
mod clock_jumps;
mod ends;
mod envelope;
mod fetch;
#[cfg(test)]
mod history_test;
mod host;
mod integrity;
mod key_checks;
mod locate;
mod lone;
mod metrics;
mod owner;
mod point;
mod probe;
mod reader;
mod record;
mod record_cache;
mod replay;
mod report;
mod restored;
mod resume;
mod retention;
mod segment;
mod task;
mod verify;
mod writer;

pub(crate) use agreement::{WISHES_PATH, wishes};

pub use choose::TimelineInfo;
pub use ends::{End, visit_ends};
pub(crate) use ends::{highest_revision, newest_of_cluster, revisions_before_restore};
pub use envelope::{Keys, unpack_backup};
pub use lone::LoneBackup;
pub use point::{Change, Extracted, NamedPoint, Point, Position, Range};
pub use reader::{Archive, ReadOptions};
#[cfg(any(test, fuzzing))]
pub(crate) use replay::fuzz;
pub(crate) use report::{Health, report};
pub use report::{REPORT_PATH, Report};
pub use restored::{hash_restored, note_earlier_timelines, note_keys, note_parent, timeline_of_backup};
pub use retention::{hold, hold_reason, release};
pub(crate) use task::{Archiver, detached};

use crate::base::time::Time;
