//! Saves what can be read of a damaged member as a backup, and states what is lost.
//!
//! Each base is brought forward with the log, and the one that loses the fewest writes is saved. As with `--force-new-cluster`,
//! entries count whether or not they are marked as committed, because that mark lags behind what clients were told.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use fairlead_proto::served::etcdserverpb as pb;

use super::base::{Base, Replay};
use super::replay::{self, Replayed};
use super::{Stopped, failed};
use crate::offline::backup::{self, OwnBackups};
use crate::offline::integrity::{Kind, Part};
use crate::offline::migration;
use crate::state::member::Members;
use crate::state::mvcc::{self, Hashed, Mvcc};
use crate::storage::engine::damaged::Damaged;
use crate::storage::log::salvage::after;
use crate::storage::log::{Entry, LogId};
use crate::storage::meta;

/// How much a salvage takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Salvage {
    /// Every saved key has the value that it had at the saved revision.
    Exact,
    /// Also what follows the damage, although the result may be a state that never existed.
    BestEffort,
}

/// A backup that was salvaged.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Salvaged {
    /// Its revision.
    pub revision: i64,
    /// What it was built from.
    pub source: String,
    /// What the member had and the backup lacks, one phrase each. Empty if nothing is lost.
    pub losses: Vec<String>,
    /// The members of its cluster, as far as they are known.
    pub members: Vec<pb::Member>,
}

/// A base after the replay.
struct Candidate {
    base: Base,
    revision: i64,
    /// Entries that are known to follow, and how many of them are readable.
    unapplied: (u64, usize),
}

struct Search<'a> {
    member: &'a Stopped,
    scratch: &'a Path,
    is_best_effort: bool,
    best: Option<Candidate>,
    /// Why bases could not be used.
    failures: Vec<String>,
}

impl Stopped {
    /// Writes a verified backup to `file`, which must not exist. Its directory also holds the scratch files.
    ///
    /// # Errors
    /// If nothing can be read, or the file cannot be written.
    pub fn salvage(&self, file: &Path, how: Salvage) -> io::Result<Salvaged> {
        self.require_own_log()?;
        let file = std::path::absolute(file)?;
        let directory = file.parent().unwrap_or(&file);
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let scratch = tempfile::Builder::new().prefix("salvage-scratch-").permissions(private).tempdir_in(directory)?;
        let is_best_effort = how == Salvage::BestEffort;
        let search = Search { member: self, scratch: scratch.path(), is_best_effort, best: None, failures: Vec::new() };
        let Candidate { mut base, revision, unapplied } = search.run()?;
        base.losses.extend(self.lost_revisions(revision, unapplied, base.replay));
        let mut part = tempfile::NamedTempFile::new_in(scratch.path())?;
        migration::export(&*base.engine.snapshot(), part.as_file_mut())?;
        part.as_file().sync_all()?;
        backup::verify(part.path()).map_err(failed)?;
        part.persist_noclobber(&file)?;
        File::open(directory)?.sync_all()?;
        let members = Members::load(&*base.engine.snapshot()).map_err(failed)?.list();
        Ok(Salvaged { revision, source: base.source.clone(), losses: base.losses.clone(), members })
    }

    /// The HashKV at `revision` (0: the newest) of a temporary copy of the database, to which the rest of the log is applied.
    /// `None` if there is nothing to apply, or if the log cannot be read and `revision` is given: the database alone decides then.
    ///
    /// # Errors
    /// If writes may be missing, or the revision is compacted or in the future.
    pub fn hash_kv_after_replay(&self, revision: i64) -> io::Result<Option<Hashed>> {
        if let Some(problem) = self.report.problems.first() {
            if problem.part != Part::Log || revision != 0 {
                return Ok(None);
            }
            return Err(io::Error::other(format!(
                "{problem}; set the member's --wal-dir, or choose a revision with --rev"
            )));
        }
        if self.report.log.as_ref().is_none_or(|log| log.last <= self.report.applied) {
            return Ok(None);
        }
        self.require_own_log()?;
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let scratch = tempfile::Builder::new().permissions(private).tempdir()?;
        let search =
            Search { member: self, scratch: scratch.path(), is_best_effort: false, best: None, failures: Vec::new() };
        let Candidate { base, revision: reached, unapplied } = search.run()?;
        if let Some(loss) = base.losses.first().cloned().or(self.lost_revisions(reached, unapplied, base.replay)) {
            return Err(io::Error::other(format!("the replay of the raft log has lost {loss}")));
        }
        let (mvcc, _) = Mvcc::open(Arc::clone(&base.engine), mvcc::Config::default()).map_err(failed)?;
        mvcc.read(|view| view.hash_kv(revision)).map(Some).map_err(failed)
    }

    /// The index after the last entry, unless damage hides it.
    fn certain_end(&self) -> Option<u64> {
        match &self.report.log {
            Some(log) => self.report.problems.iter().all(|it| it.part != Part::Log).then(|| after(log.last)),
            None => self.log().is_last_certain.then(|| after(self.log().last)),
        }
    }

    fn lost_revisions(&self, revision: i64, (entries, readable): (u64, usize), replay: Replay) -> Option<String> {
        let (first, is_certain) = (revision + 1, self.certain_end().is_some());
        let possibly = |why| Some(format!("revisions from {first} on, if there were any: {why}"));
        match entries {
            _ if replay == Replay::Impossible => possibly("the database has lost its place in the log"),
            0 if is_certain => None,
            0 => possibly("the end of the log cannot be read"),
            _ if is_certain => Some(format!(
                "all revisions from {first} on: the writes in the last {entries} log entries, of which {readable} are readable"
            )),
            _ => Some(format!(
                "all revisions from {first} on; their number is unknown, as the end of the log cannot be read"
            )),
        }
    }
}

impl Search<'_> {
    fn run(mut self) -> io::Result<Candidate> {
        let (scratch, is_best_effort) = (self.scratch, self.is_best_effort);
        let generations = self.member.generations().unwrap_or_else(|error| {
            self.failures.push(format!("member/state: {error}"));
            Vec::new()
        });
        let own_backups = OwnBackups::load(&self.member.data_dir).unwrap_or_else(|error| {
            self.failures.push(format!("member/BACKUPS: {error}"));
            OwnBackups::default()
        });
        let problems = &self.member.report.problems;
        let lacks_file = problems.iter().any(|it| (it.part, it.kind) == (Part::State, Kind::Missing));
        let mut damaged = problems.iter().filter_map(|problem| problem.path.file_name()?.to_str());
        let mut lacks_manifest = damaged.any(|name| name.starts_with("MANIFEST"));
        for generation in &generations {
            self.consider("the database", &mut || {
                let links = tempfile::tempdir_in(scratch)?;
                let state =
                    Damaged::open(generation).or_else(|_| Damaged::open_newest_manifest(generation, links.path()));
                lacks_manifest |= state.is_err();
                let state = state?;
                // A manifest that has lost its end lists tables that a compaction has since replaced.
                lacks_manifest |= lacks_file && state.lacks_newest_table(generation)?;
                Base::of_state(scratch, &state, &own_backups, is_best_effort)
            })?;
        }
        self.consider("the log", &mut || Base::empty(scratch, "an empty store".to_owned()))?;
        self.consider_backups(&own_backups)?;
        for generation in generations.iter().filter(|_| lacks_manifest || is_best_effort) {
            self.consider("the table files", &mut || {
                let copies = tempfile::tempdir_in(scratch)?;
                let (state, left_out) = Damaged::open_without_manifest(generation, copies.path())?;
                let mut base = Base::of_state(scratch, &state, &own_backups, is_best_effort)?;
                if !left_out.is_empty() || !lacks_manifest {
                    if !is_best_effort {
                        let names = left_out.join(", ");
                        return Err(io::Error::other(format!("damaged, or unfinished after a crash: {names}")));
                    }
                    base.doubt();
                }
                Ok(base)
            })?;
        }
        self.best.ok_or_else(|| io::Error::other(format!("nothing can be read: {}", self.failures.join("; "))))
    }

    /// Tries the newest usable one of the backups that were taken of this directory.
    fn consider_backups(&mut self, own_backups: &OwnBackups) -> io::Result<()> {
        let scratch = self.scratch;
        for (name, written) in own_backups.newest_first() {
            if self.consider(name, &mut || Base::of_backup(scratch, &own_backups.directory.join(name), written))? {
                break;
            }
        }
        Ok(())
    }

    /// Tries a base, unless an earlier one has lost nothing. `false` if it cannot be used.
    fn consider(&mut self, name: &str, base: &mut dyn FnMut() -> io::Result<Base>) -> io::Result<bool> {
        let is_whole = |it: &Candidate| it.base.losses.is_empty() && it.unapplied.0 == 0;
        if self.best.as_ref().is_some_and(is_whole) && self.member.certain_end().is_some() {
            return Ok(true);
        }
        // A lost key is one lost write, as a lost revision is.
        let rank =
            |it: &Candidate| (it.revision - it.base.keys_lost, std::cmp::Reverse((it.base.losses.len(), it.unapplied)));
        match base().and_then(|base| self.bring_forward(base)) {
            Ok(found) if self.best.as_ref().is_none_or(|best| rank(&found) > rank(best)) => self.best = Some(found),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
            Err(error) => {
                self.failures.push(format!("{name}: {error}"));
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn bring_forward(&self, mut base: Base) -> io::Result<Candidate> {
        let applied =
            meta::applied(&*base.engine.snapshot()).map_err(failed)?.map(|(term, index)| LogId { term, index });
        let (log, first) = (self.member.log(), after(applied));
        let end =
            self.member.certain_end().unwrap_or(after(log.last)).max(after(self.member.report.applied)).max(first);
        // Entries of an older term were replaced by the snapshot that this state came from.
        let later: Vec<&Entry> =
            log.entries.range(first..end).map(|(_, it)| it).filter(|it| Some(it.id) > applied).collect();
        let unbroken = later.iter().zip(first..).take_while(|(entry, index)| entry.id.index == *index).count();
        let candidates = if base.replay == Replay::Exact { &later[..unbroken] } else { &[] };
        let Replayed { entries: exact, mut revision, .. } = replay::apply(&base, candidates, Salvage::Exact)?;
        let taken = match base.replay {
            Replay::Impossible => 0,
            _ if self.is_best_effort => later.len(),
            Replay::Approximate | Replay::Exact => exact,
        };
        if applied.is_none() && taken == 0 && base.replay != Replay::Impossible {
            return Err(io::Error::other("it lacks the first entries"));
        }
        let next = later[..taken].last().map_or(first, |entry| after(Some(entry.id)));
        if taken > exact {
            let why = match next - first - taken as u64 {
                0 => "the log was applied to an incomplete database".to_owned(),
                skipped => format!("{skipped} unreadable log entries were skipped"),
            };
            base.losses.push(format!(
                "the exact history after revision {revision}: {why}, so later writes may have other revisions and outcomes \
                 than they had; check users and permissions too"
            ));
            let replayed = replay::apply(&base, &later[exact..taken], Salvage::BestEffort)?;
            if replayed.skipped > 0 {
                base.losses.push(format!("{} transactions that compare an unreadable value", replayed.skipped));
            }
            revision = replayed.revision;
        }
        base.source = format!("{} and {taken} log entries", base.source);
        let base = base.without_lost_values(self.scratch, revision)?;
        Ok(Candidate { base, revision, unapplied: (end - next, later.len() - taken) })
    }
}
