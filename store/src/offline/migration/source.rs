//! What an etcd member has on disk, brought to one position: the database as of its consistent index, the members at that
//! index, and the log after it. Changes nothing.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_etcdfile::snap;
use fairlead_etcdfile::wal::{Position, Wal};

use super::backend::Backend;
use super::entries::Converter;
use super::roster::Roster;
use super::{Digest, Error, Progress, inspect};
use crate::storage::log::LogId;

const START_ETCD_ONCE: &str = "start etcd on this directory, let it catch up, stop it, and try again";

pub(super) struct Source {
    pub(super) backend: Backend,
    pub(super) wal: Wal,
    /// The last entry whose effect is in the database; index 0 if there is none.
    pub(super) applied: Position,
    /// Whether the WAL's entries after `applied` follow it. If not, they were never committed.
    pub(super) has_tail: bool,
}

/// Adds a file's name to an error about it.
pub(super) fn about(path: &Path) -> impl FnOnce(Error) -> Error + use<> {
    let path = path.display().to_string();
    move |error| Error::Invalid(format!("{path}: {error}"))
}

impl Source {
    pub(super) fn open(snap_dir: &Path, wal_dir: &Path, progress: Option<Progress>) -> Result<Source, Error> {
        let wal = Wal::open(wal_dir)?;
        let (path, snapshot_index) = newest_database(snap_dir, &wal)?;
        inspect(&path, Digest::Ignored, progress).map_err(about(&path))?;
        let backend = Backend::open(&path).map_err(about(&path))?;
        let index = backend.consistent_index.max(snapshot_index);
        Source::at(backend, wal, index)
    }

    /// Of a database that has the effects of the entries up to `index`.
    pub(super) fn at(backend: Backend, wal: Wal, index: u64) -> Result<Source, Error> {
        let (commit, last) = (wal.hard_state.commit, wal.last_index().max(index));
        if commit > last {
            return Err(Error::Invalid(format!("the WAL ends at entry {last}, but entry {commit} was committed")));
        }
        if last == 0 {
            let remedy = "empty the directory and start with --initial-cluster-state=existing";
            return Err(Error::Invalid(format!("this member has not received anything from its cluster; {remedy}")));
        }
        // etcd applies committed entries while it still writes them to the WAL, so a crash can leave the database ahead.
        let (term, has_tail) = match wal.term_at(index) {
            _ if index == 0 => (0, true),
            Some(term) if index <= commit || backend.term <= term => (term, true),
            _ if backend.term > 0 => (backend.term, false),
            _ => {
                let problem = format!("the database is at entry {index}, which the WAL does not have");
                return Err(Error::Invalid(format!("{problem}; {START_ETCD_ONCE}")));
            }
        };
        Ok(Source { backend, wal, applied: Position { index, term }, has_tail })
    }

    /// Our id of the last entry in the database.
    pub(super) fn applied_id(&self) -> Option<LogId> {
        self.applied.index.checked_sub(1).map(|index| LogId { term: self.applied.term, index })
    }

    /// Sets the roster of `converter` to the members at `applied`.
    pub(super) fn find_members(&mut self, snap_dir: &Path, converter: &mut Converter) -> Result<(), Error> {
        let stored = Roster::from_backend(&mut self.backend)?;
        if self.backend.is_from_3_6_on() || !self.has_tail {
            converter.roster = stored;
            return Ok(());
        }
        let mut failure = Error::Invalid("the WAL has neither a snapshot nor its first entry".to_owned());
        for at in self.wal.snapshots.iter().rev().filter(|at| at.index <= self.applied.index) {
            match v2_roster(snap_dir, *at) {
                Ok(roster) => {
                    converter.roster = roster;
                    let mut entries = self.wal.entries_after(at.index)?;
                    for _ in at.index..self.applied.index {
                        // Only the snapshot that failed to load can stand in for missing entries.
                        let Some(entry) = entries.next() else { return Err(failure) };
                        converter.skip(&entry?, &stored)?;
                    }
                    return Ok(());
                }
                // etcd falls back on an older snapshot as well.
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// The database to import, and the index of the newest Raft snapshot, which it covers.
fn newest_database(snap_dir: &Path, wal: &Wal) -> Result<(PathBuf, u64), Error> {
    let path = snap_dir.join("db");
    let consistent = Backend::open(&path).map_err(about(&path))?.consistent_index;
    // A snapshot counts only once the commit index that was saved with it is on disk.
    let indexes = wal.snapshots.iter().map(|at| at.index);
    let snapshot = indexes.filter(|index| *index <= wal.hard_state.commit).max().unwrap_or(0);
    if snapshot <= consistent {
        return Ok((path, snapshot));
    }
    let received = snap_dir.join(snap::database_name(snapshot));
    if !crate::state::data_dir::is_present(&received) {
        let (path, received) = (path.display(), received.display());
        let problem = format!("{path} is at entry {consistent}, behind the snapshot at {snapshot}");
        return Err(Error::Invalid(format!("{problem}, and {received} does not exist; replace this member")));
    }
    Ok((received, snapshot))
}

fn v2_roster(snap_dir: &Path, at: Position) -> Result<Roster, Error> {
    if at.index == 0 {
        return Ok(Roster::default());
    }
    let path = snap_dir.join(snap::file_name(at));
    let read = || {
        let contents = snap::decode(fs::read(&path)?.into())?;
        Ok(Roster::from_v2_store(&contents.v2_store)?.with_learners(&contents.learners))
    };
    read().map_err(about(&path))
}
