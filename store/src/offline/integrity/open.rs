//! Opening a data directory for a start.

use super::{Reading, check_with};
use crate::base::config::Config;
use crate::state::data_dir::{DataDir, Error, Joined, log_dir, unmark};
use crate::storage::engine::rocks::DAMAGE_NOTE;

impl DataDir {
    /// Locks the directory for a start, and writes to an existing one only once the check has accepted it. Blocks.
    pub(crate) fn open_checked(
        config: &Config,
        incarnation: u64,
        joined: Option<Joined>,
        reading: &Reading,
    ) -> Result<DataDir, Error> {
        let (mut dir, wal_dir) = (DataDir::open_joined(config, incarnation, joined)?, config.wal_dir.as_deref());
        let report = check_with(&config.data_dir, wal_dir, reading);
        if let Some(problem) = report.problems.first() {
            return Err(problem.refusal(&config.data_dir, wal_dir));
        }
        report.generation.iter().try_for_each(|generation| unmark(generation, DAMAGE_NOTE))?;
        dir.prepare(config)?;
        // A simulated disk keeps no log in that directory.
        if reading.disk.is_none() {
            log_dir::claim(&dir.log, &dir.identity);
        }
        Ok(dir)
    }
}
