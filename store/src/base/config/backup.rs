//! Settings of scheduled backups.

use std::path::PathBuf;
use std::time::Duration;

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
