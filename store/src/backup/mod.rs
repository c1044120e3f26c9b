//! Backups: verifying and loading a file, and writing them on a schedule.

mod directory;
mod file;
mod ledger;
mod schedule;

use std::path::PathBuf;
use std::time::Duration;

pub use file::{Status, load, status, verify};
pub(crate) use file::{load_with, unusable};
pub(crate) use ledger::{Ledger, Written};
pub(crate) use schedule::{early_gap, run};

/// Where and how often backups are written.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// `--backup-dir`. Without it no backups are written.
    pub directory: Option<PathBuf>,
    /// `--backup-interval`: the time from the start of one backup to the start of the next. At least a second.
    pub interval: Duration,
    /// `--backup-retention`: how many of this member's backups are kept. At least 1.
    pub retention: usize,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings { directory: None, interval: Duration::from_secs(12 * 60 * 60), retention: 5 }
    }
}
