//! The read-only check of a member's data: identity, log and state, each alone and then together.
//!
//! A start runs it before its first write, and the offline tools run the same code. The result depends only on the files, so
//! a refusal repeats at every start. What a crash or a power cut leaves is accepted.
//! Does not: lock the directory, repair anything, or notice that the whole directory is an old copy (the peers do).

mod fit;
mod open;
mod state;

#[cfg(test)]
mod integrity_test;

use std::path::{Path, PathBuf};

pub use crate::state::data_dir::problem::{Kind, Part, Problem};
use crate::state::data_dir::{self, Identity, identity, is_present};
use crate::storage::engine::open::OpenEngine;
use crate::storage::log::{self, LogId, OpenDisk, RealDisk, Verified};

/// The result of [`check`]. A directory without a member has neither an identity nor problems.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The member's identity, if it is intact.
    pub identity: Option<Identity>,
    /// The bounds and the vote of the log, if it is intact.
    pub log: Option<log::State>,
    /// The directory of the current database, if `state/CURRENT` names one.
    pub generation: Option<PathBuf>,
    /// The last entry in the database, if the database is intact.
    pub applied: Option<LogId>,
    /// The first problem of each part. A member starts only if there is none.
    pub problems: Vec<Problem>,
}

/// How the check reads. The default reads everything, from real files.
#[derive(Default)]
pub(crate) struct Reading {
    pub(crate) disk: Option<OpenDisk>,
    pub(crate) engine: Option<OpenEngine>,
    /// Skips the data blocks of large tables, which are still verified whenever they are read.
    pub(crate) is_quick: bool,
}

/// Checks the data of a stopped member without writing. Reads every record of the log and every data block. Blocks.
#[must_use]
pub fn check(data_dir: &Path, wal_dir: Option<&Path>) -> Report {
    check_with(data_dir, wal_dir, &Reading::default())
}

pub(crate) fn check_with(data_dir: &Path, wal_dir: Option<&Path>, reading: &Reading) -> Report {
    let member = data_dir.join("member");
    let (log_dir, state_dir) = (wal_dir.map_or_else(|| member.join("log"), Path::to_owned), member.join("state"));
    let mut report = Report::default();
    let Some(stored) = identity::read(&member, &log_dir).transpose() else { return report };
    let stored = report.record(stored);
    report.identity = stored.as_ref().map(|stored| stored.identity.clone());
    let unchecked = stored.filter(|stored| !stored.has_checksum);

    let owned = report.identity.iter().try_for_each(|own| data_dir::log_dir::check(&log_dir, &member, own));
    let log = owned.and_then(|()| read_log(&log_dir, reading));
    // The releases that wrote no checksum did not mark an unfinished first start either.
    let is_bare = !is_present(&member.join("snap")) && !is_present(&data_dir.join(data_dir::ETCD_GUARD));
    let may_be_new =
        is_present(&member.join(data_dir::CREATING)) || (unchecked.is_some() && (is_bare || is_present(&log_dir)));
    // A first start creates the log, then the state, and only then votes or appends.
    let is_unused = match &log {
        Ok(None) => !is_present(&state_dir),
        Ok(Some(log)) => log.state == log::State::default() && !is_present(&state_dir.join("CURRENT")),
        Err(_) => false,
    };
    if may_be_new && is_unused {
        return report;
    }
    let log = report.record(log.and_then(|log| log.ok_or_else(|| Problem::no_log(&log_dir))));
    report.log = log.as_ref().map(|log| log.state.clone());

    report.generation = report.record(state::generation(&state_dir));
    let state = report.generation.as_ref().map(|generation| match &reading.engine {
        Some(open) => state::read_custom(generation, open),
        None => state::read_rocks(generation, reading.is_quick),
    });
    let Some(state) = state.and_then(|state| report.record(state)) else { return report };
    report.applied = state.applied;
    if let Some(stored) = unchecked {
        report.record(fit::identity_and_state(&stored.identity, &member.join(identity::NAME), &state));
    }
    if let Some(log) = log {
        report.record(fit::log_and_state(&log, &state));
    }
    report
}

fn read_log(directory: &Path, reading: &Reading) -> Result<Option<Verified>, Problem> {
    if !is_present(directory) {
        return Ok(None);
    }
    let verified = match &reading.disk {
        Some(open) => {
            let disk = open(directory, true).map_err(|error| Problem::io(Part::Log, directory, &error))?;
            log::verify(&*disk, directory)
        }
        None => log::verify(&RealDisk::read_only(), directory),
    };
    verified.map_err(|error| Problem::of_log(directory, &error))
}

impl Report {
    fn record<T>(&mut self, result: Result<T, Problem>) -> Option<T> {
        result.map_err(|problem| self.problems.push(problem)).ok()
    }
}
