//! The states that a salvage can replay the log on, each in a scratch directory of its own.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;

use super::failed;
use crate::offline::backup::{self, OwnBackups, Written};
use crate::offline::migration;
use crate::raft;
use crate::state::mvcc::{self, Consistency, LostValues, View};
use crate::storage::engine::damaged::{Damaged, Gap};
use crate::storage::engine::open::rocks_engine;
use crate::storage::engine::{self, Batch, Direction, Engine, Family, schema};

/// Bytes of rows that are copied in one batch.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Keys without a value that are named to the operator.
const KEYS_NAMED_MAX: usize = 100;

/// What the log can do to a base.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replay {
    /// Each entry has the outcome that it had.
    Exact,
    /// Keys or leases are missing, so a transaction may have another outcome.
    Approximate,
    /// It is not known which entries it has applied.
    Impossible,
}

pub(super) struct Base {
    pub(super) engine: Arc<dyn Engine>,
    /// Where it comes from, for the operator.
    pub(super) source: String,
    /// What it lacks, for the operator.
    pub(super) losses: Vec<String>,
    pub(super) keys_lost: i64,
    /// Keys that are there only for the replay, until [`Base::without_lost_values`].
    pub(super) lost_values: LostValues,
    pub(super) replay: Replay,
    _directory: TempDir,
}

impl Base {
    pub(super) fn empty(scratch: &Path, source: String) -> io::Result<Base> {
        let _directory = tempfile::tempdir_in(scratch)?;
        let engine = raft::open_state(&_directory.path().join("state"), rocks_engine()).map_err(failed)?;
        let lost_values = LostValues::new();
        Ok(Base { engine, source, losses: Vec::new(), keys_lost: 0, lost_values, replay: Replay::Exact, _directory })
    }

    pub(super) fn of_backup(scratch: &Path, path: &Path, written: &Written) -> io::Result<Base> {
        let base = Base::empty(scratch, format!("the backup {}", path.display()))?;
        let summary = backup::verify(path).map_err(failed)?;
        if summary.header.applied.is_none() || Written::of(&summary) != *written {
            return Err(io::Error::other("it is not the file that this member wrote"));
        }
        migration::load_for_replay(path, &*base.engine, None).map_err(failed)?;
        Ok(base)
    }

    /// The newest usable backup that is not ahead of `rows`, and its revision.
    fn newest_backup_before(
        scratch: &Path,
        own_backups: &OwnBackups,
        rows: &dyn Engine,
    ) -> io::Result<Option<(Base, i64)>> {
        let revision = mvcc::revision_of(&*rows.snapshot()).map_err(failed)?;
        for (name, written) in own_backups.newest_first().into_iter().filter(|(_, it)| it.revision <= revision) {
            match Base::of_backup(scratch, &own_backups.directory.join(name), written) {
                Ok(backup) => return Ok(Some((backup, written.revision))),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    /// All of `state` if it is readable and consistent, and otherwise the live keys that are readable or in a backup.
    pub(super) fn of_state(
        scratch: &Path,
        state: &Damaged,
        own_backups: &OwnBackups,
        accepts_doubt: bool,
    ) -> io::Result<Base> {
        let copy = Base::empty(scratch, "the database".to_owned())?;
        let mut gaps = BTreeMap::new();
        for family in Family::ALL {
            gaps.insert(family, copy_rows(state, family, &*copy.engine)?);
        }
        gaps.retain(|_, gaps| !gaps.is_empty());
        if gaps.contains_key(&Family::Meta) {
            return Err(io::Error::other("its revision, users and roles cannot be read"));
        }
        // Rows that are absent without a read error leave no trace of what they were.
        let checked = Consistency::check(&*copy.engine.snapshot());
        let doubt = match checked {
            Ok(()) if gaps.keys().all(|family| *family == Family::Members) => return Ok(copy),
            Err(problem) if gaps.is_empty() => Some(problem),
            _ => None,
        };
        if let Some(doubt) = doubt.as_ref().filter(|_| !accepts_doubt) {
            return Err(io::Error::other(doubt.clone()));
        }
        let mut base = Base::rebuilt(scratch, &*copy.engine, &gaps, own_backups, accepts_doubt)?;
        copy_tables(&*copy.engine, &*base.engine).map_err(failed)?;
        if doubt.is_some() {
            base.doubt();
        }
        Ok(base)
    }

    /// Leaves out the keys whose lost value the log has not replaced. `revision` is the one after the replay.
    pub(super) fn without_lost_values(mut self, scratch: &Path, revision: i64) -> io::Result<Base> {
        if self.lost_values.is_empty() {
            return Ok(self);
        }
        let lost = self.lost_values.remaining(&View::at(&*self.engine.snapshot())).map_err(failed)?;
        // Also if none remains: the history has the stand-ins.
        let Base { engine, _directory, .. } = Base::empty(scratch, String::new())?;
        mvcc::rebuild_without(&*self.engine, &lost, &*engine).map_err(failed)?;
        copy_tables(&*self.engine, &*engine).map_err(failed)?;
        self.losses[0] = lost_history(revision);
        if !lost.is_empty() {
            let named = lost.iter().take(KEYS_NAMED_MAX).map(|key| format!(", \"{}\"", key.escape_ascii()));
            self.losses.push(format!("{} keys with unreadable values{}", lost.len(), named.collect::<String>()));
        }
        Ok(Base { engine, _directory, keys_lost: self.keys_lost + lost.len() as i64, ..self })
    }

    /// Notes that rows may be missing or outdated without its being known which.
    pub(super) fn doubt(&mut self) {
        let loss =
            "unknown parts of the database: keys may be missing, outdated or undeleted, and AUTH MAY BE DISABLED";
        self.losses.retain(|known| known != loss);
        self.lose(loss.to_owned());
    }

    fn lose(&mut self, loss: String) {
        self.losses.push(loss);
        if self.replay == Replay::Exact {
            self.replay = Replay::Approximate;
        }
    }

    fn rebuilt(
        scratch: &Path,
        rows: &dyn Engine,
        gaps: &BTreeMap<Family, Vec<Gap>>,
        own_backups: &OwnBackups,
        accepts_doubt: bool,
    ) -> io::Result<Base> {
        let mut base = Base::empty(scratch, "the readable part of the database".to_owned())?;
        let gaps_of = |family| gaps.get(&family).map_or(&[][..], Vec::as_slice);
        let history_from = gaps_of(Family::History).last().map_or(Some(&[][..]), |gap| gap.before.as_deref());
        let (unreadable, mut hint) = (gaps_of(Family::Latest), String::new());
        let values_missing = mvcc::inline_values(rows, None).map_err(failed)?;
        let needs_backup = values_missing > 0 || !unreadable.is_empty();
        let backup = if needs_backup { Base::newest_backup_before(scratch, own_backups, rows)? } else { None };
        if let Some((backup, _)) = backup.as_ref().filter(|_| values_missing > 0) {
            let found = values_missing - mvcc::inline_values(rows, Some(&*backup.engine)).map_err(failed)?;
            base.source += &format!(", {found} values of {}", backup.source);
        }
        if let Some((backup, revision)) = backup.filter(|_| !unreadable.is_empty()) {
            // The rebuild applies the history to these keys too, which replaces those that have changed since the backup.
            let is_exact = mvcc::has_history_after(rows, history_from, revision).map_err(failed)?;
            if is_exact || accepts_doubt {
                let count = fill_gaps(rows, unreadable, &*backup.engine).map_err(failed)?;
                base.source += &format!(", {count} keys of {}", backup.source);
                if !is_exact && count > 0 {
                    let ranges: String = unreadable.iter().map(describe).collect();
                    base.lose(format!(
                        "any compacted or unreadable changes after revision {revision} to {count} keys{ranges}"
                    ));
                }
            } else {
                hint = format!("; --best-effort takes that range from {}, where it may be outdated", backup.source);
            }
        }
        let rebuilt = mvcc::rebuild(rows, history_from, &*base.engine).map_err(failed)?;
        base.losses.push(lost_history(rebuilt.revision));
        base.lost_values = rebuilt.lost_values;
        base.keys_lost = rebuilt.keys_expected.map_or(unreadable.len() as i64, |all| (all - rebuilt.keys).max(0));
        if base.keys_lost > 0 {
            let ranges: String = unreadable.iter().map(describe).collect();
            let count = rebuilt.keys_expected.map_or("some".to_owned(), |all| format!("{} of {all}", base.keys_lost));
            base.lose(format!("{count} keys{ranges}{hint}"));
        }
        if gaps.contains_key(&Family::Leases) {
            base.lose("some leases; their keys no longer expire".to_owned());
        }
        if gaps.contains_key(&Family::Alarms) {
            base.lose("the alarms".to_owned());
        }
        if rebuilt.is_ahead {
            base.replay = Replay::Impossible;
        }
        Ok(base)
    }
}

/// The first loss of a rebuilt base.
fn lost_history(revision: i64) -> String {
    format!("the history before revision {revision}, as after a compaction")
}

/// Copies all that a rebuild of the keys leaves out.
fn copy_tables(from: &dyn Engine, into: &dyn Engine) -> Result<(), engine::Error> {
    let is_mvcc = |key: &[u8]| {
        Consistency::RECORDS.contains(&key) || [schema::META_COMPACTED_HASH, schema::META_MIGRATED].contains(&key)
    };
    let mut batch = Batch::default();
    for family in [Family::Meta, Family::Leases, Family::Members, Family::Alarms] {
        from.snapshot().scan(family, b"", None, Direction::Ascending, &mut |key, value| {
            if family != Family::Meta || !is_mvcc(key) {
                batch.put(family, key.to_vec(), value.to_vec());
            }
            ControlFlow::Continue(())
        })?;
    }
    into.write(batch)
}

/// Copies the live keys that `backup` has within `gaps`, and returns their number.
fn fill_gaps(rows: &dyn Engine, gaps: &[Gap], backup: &dyn Engine) -> Result<usize, engine::Error> {
    let mut count = 0;
    for gap in gaps {
        let from = [gap.after.as_deref().unwrap_or(&[schema::KEY_PREFIX]), &[0]].concat();
        let mut written = Ok(());
        backup.snapshot().scan(
            Family::Latest,
            &from,
            gap.before.as_deref(),
            Direction::Ascending,
            &mut |key, value| {
                let mut batch = Batch::default();
                batch.put(Family::Latest, key.to_vec(), value.to_vec());
                (written, count) = (rows.write(batch), count + 1);
                if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            },
        )?;
        written?;
    }
    Ok(count)
}

fn describe(gap: &Gap) -> String {
    let key = |row: &Option<Vec<u8>>, edge: &str| {
        row.as_ref().map_or(edge.to_owned(), |row| format!("\"{}\"", schema::user_key(row).escape_ascii()))
    };
    format!(", between {} and {}", key(&gap.after, "the start"), key(&gap.before, "the end"))
}

fn copy_rows(state: &Damaged, family: Family, into: &dyn Engine) -> io::Result<Vec<Gap>> {
    let (mut batch, mut bytes) = (Batch::default(), 0);
    let gaps = state.scan(family, &mut |key, value| {
        batch.put(family, key.to_vec(), value.to_vec());
        bytes += key.len() + value.len();
        if bytes >= BATCH_BYTES_MAX {
            bytes = 0;
            into.write(std::mem::take(&mut batch)).map_err(failed)?;
        }
        Ok(())
    })?;
    into.write(batch).map_err(failed)?;
    Ok(gaps)
}
