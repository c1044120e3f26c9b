//! The receiver's side: the directory `incoming`, from an offer to a verified generation.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use fairlead_proto::peer::{FilePiece, HeldFile, OfferedFile};

use super::{checksum, is_needed};
use crate::raft::base::types::SnapshotMeta;
use crate::raft::storage::state_dir::{Generation, StateDir};
use crate::raft::storage::state_machine::read_state;
use crate::state::mvcc::Consistency;
use crate::storage::engine::rocks::RocksEngine;
use crate::storage::engine::{Engine, Family, schema};

/// A file is synced after this many bytes, so that the log's syncs never wait for many more.
const SYNC_BYTES: u64 = 8 << 20;
/// What must stay free beside the files, as a part of what is still to come: the member goes on writing its log.
const SPARE_DIVISOR: u64 = 20;

/// Why a transfer has not led to a generation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// What has arrived is kept.
    #[error("{0}")]
    Broken(io::Error),
    /// The files are removed.
    #[error("the disk has no room for the snapshot: {0}")]
    NoSpace(String),
    /// The files are removed.
    #[error("the snapshot's files are damaged or incomplete: {0}")]
    Damaged(String),
}

impl From<io::Error> for Rejection {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Rejection::NoSpace(error.to_string()),
            _ => Rejection::Broken(error),
        }
    }
}

fn damaged(reason: impl ToString) -> Rejection {
    Rejection::Damaged(reason.to_string())
}

/// The files of one offer. At most one may exist at a time.
pub(crate) struct Parts {
    directory: PathBuf,
    files: Vec<OfferedFile>,
    held: Vec<HeldFile>,
}

impl Parts {
    /// Removes the files of earlier transfers that are not offered again, and reads the others.
    pub(crate) fn prepare(state: &StateDir, files: Vec<OfferedFile>) -> Result<Parts, Rejection> {
        let directory = state.incoming();
        let held = removing_on_failure(&directory, || held(&directory, &files))?;
        fail::fail_point!("state_files::prepared");
        Ok(Parts { directory, files, held })
    }

    /// One entry for each offered file.
    pub(crate) fn held(&self) -> &[HeldFile] {
        &self.held
    }

    /// Completes the files with the pieces that `next` returns, verifies that they hold a whole state with at least
    /// `applied_min` entries, and makes that a generation of `state`.
    pub(crate) fn complete(
        self,
        state: &StateDir,
        applied_min: u64,
        next: &mut dyn FnMut() -> io::Result<FilePiece>,
    ) -> Result<(SnapshotMeta, Generation), Rejection> {
        removing_on_failure(&self.directory, || {
            self.write_all(next)?;
            fail::fail_point!("state_files::received");
            let meta = verify(&self.directory, applied_min)?;
            fail::fail_point!("state_files::verified");
            let generation = state.adopt_incoming().map_err(io::Error::other)?;
            fail::fail_point!("state_files::adopted");
            Ok((meta, generation))
        })
    }

    /// Another thread syncs, so that the link is not idle meanwhile.
    fn write_all(&self, next: &mut dyn FnMut() -> io::Result<FilePiece>) -> Result<(), Rejection> {
        let (to_sync, written) = sync_channel::<File>(1);
        std::thread::scope(|scope| {
            let syncer = std::thread::Builder::new().name("snapshot-sync".to_owned());
            let syncer = syncer.spawn_scoped(scope, move || written.iter().try_for_each(|file| file.sync_data()))?;
            let result =
                self.files.iter().zip(&self.held).try_for_each(|(file, held)| self.write(file, held, next, &to_sync));
            drop(to_sync);
            // After a failed sync the cache may show bytes that the disk lacks, so no later transfer may continue them.
            match syncer.join().expect("a sync does not panic").map_err(Rejection::from) {
                Err(Rejection::Broken(error)) => Err(damaged(format_args!("a sync has failed: {error}"))),
                synced => synced.and(result),
            }
        })?;
        Ok(File::open(&self.directory)?.sync_all()?)
    }

    fn write(
        &self,
        offered: &OfferedFile,
        held: &HeldFile,
        next: &mut dyn FnMut() -> io::Result<FilePiece>,
        to_sync: &SyncSender<File>,
    ) -> Result<(), Rejection> {
        let mut piece = next()?;
        let mut offset = if piece.offset == 0 { 0 } else { held.bytes };
        let file =
            File::options().create(true).truncate(offset == 0).write(true).open(self.directory.join(&offered.name))?;
        let mut unsynced = 0;
        loop {
            let end = offset + piece.data.len() as u64;
            if piece.offset != offset || end > offered.bytes || crc32c::crc32c(&piece.data) != piece.crc32c {
                return Err(
                    io::Error::other(format!("a wrong piece has come for byte {offset} of {}", offered.name)).into()
                );
            }
            file.write_all_at(&piece.data, offset)?;
            fail::fail_point!("state_files::piece_written");
            (unsynced, offset) = (unsynced + end - offset, end);
            if unsynced >= SYNC_BYTES || end == offered.bytes {
                to_sync.send(file.try_clone()?).map_err(|_| io::Error::other("the syncs have ended"))?;
                unsynced = 0;
            }
            if end == offered.bytes {
                return Ok(());
            }
            piece = next()?;
        }
    }
}

fn removing_on_failure<T>(directory: &Path, work: impl FnOnce() -> Result<T, Rejection>) -> Result<T, Rejection> {
    let result = work();
    if matches!(result, Err(Rejection::NoSpace(_) | Rejection::Damaged(_))) {
        StateDir::remove_leftover(directory);
    }
    result
}

fn held(directory: &Path, files: &[OfferedFile]) -> Result<Vec<HeldFile>, Rejection> {
    let names: HashSet<&str> = files.iter().map(|file| file.name.as_str()).filter(|name| is_needed(name)).collect();
    if names.len() != files.len() {
        return Err(damaged("the offer repeats a name, or has one that no database needs"));
    }
    fs::create_dir_all(directory)?;
    let mut present = 0_u64;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| names.contains(name)) {
            present += entry.metadata()?.len();
        } else {
            fs::remove_file(entry.path()).map_err(damaged)?;
        }
    }
    let bytes = files.iter().fold(0_u64, |sum, file| sum.saturating_add(file.bytes));
    let needed = bytes.saturating_add(bytes.saturating_sub(present) / SPARE_DIVISOR);
    let device = rustix::fs::statvfs(directory).map_err(io::Error::from)?;
    let free = device.f_bavail * device.f_frsize + present;
    if free < needed {
        let directory = directory.display();
        return Err(Rejection::NoSpace(format!("{directory} needs {needed} bytes, but only {free} are free")));
    }
    let read = |offered: &OfferedFile| -> io::Result<HeldFile> {
        let mut file = File::open(directory.join(&offered.name))?;
        let bytes = file.metadata()?.len();
        Ok(HeldFile { bytes, crc32c: checksum(&mut file, bytes)? })
    };
    // A file that cannot be read is written anew, like one that is absent.
    Ok(files.iter().map(|offered| read(offered).unwrap_or_default()).collect())
}

/// Reads every block, which checks RocksDB's checksums from when the sender wrote it, and checks that the rows agree.
fn verify(directory: &Path, applied_min: u64) -> Result<SnapshotMeta, Rejection> {
    RocksEngine::verify_filters(directory).map_err(damaged)?;
    let engine = RocksEngine::open_read_only(directory).map_err(damaged)?;
    if !engine.get(Family::Meta, schema::META_FORMAT).map_err(damaged)?.is_some_and(|it| schema::is_known_format(&it)) {
        return Err(damaged("they have no format that this binary supports"));
    }
    let (last_log_id, last_membership) = read_state(&engine).map_err(damaged)?;
    // A manifest that has lost its last records describes an intact state, but an earlier one.
    let applied = last_log_id.map_or(0, |id| id.index() + 1);
    if applied < applied_min {
        return Err(damaged(format_args!("they have {applied} log entries instead of at least {applied_min}")));
    }
    Consistency::check(&*engine.snapshot()).map_err(damaged)?;
    engine.verify_deleted_ranges().map_err(damaged)?;
    Ok(SnapshotMeta { last_log_id, last_membership })
}
