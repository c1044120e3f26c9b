//! `etcdutl hashkv` and `etcdutl defrag`: work on a file, or on the data directory of a member that is not running.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;

use fairlead_errors::chain;
use fairlead_etcdfile::bolt::{Database, Writer};

use super::progress::Meter;
use super::{Digest, Progress};
use crate::offline::integrity::{self, Part};
use crate::raft;
use crate::state::mvcc::{self, Hashed, Mvcc};
use crate::storage::engine::Engine;
use crate::storage::engine::open::rocks_engine;

/// The HashKV at `revision` (0: the newest) of a backup in either form, of an etcd database, or of a stopped member. The member
/// is named by its data directory, or by the path that etcd's database would have in it. A file is loaded into a temporary
/// directory first. Blocks.
///
/// # Errors
/// If the file is damaged, the member runs, or the revision is compacted or in the future.
pub fn hash_kv(path: &Path, revision: i64, progress: Option<Progress>) -> io::Result<Hashed> {
    let hash = |engine| {
        let (mvcc, _) = Mvcc::open(engine, mvcc::Config::default()).map_err(failed)?;
        mvcc.read(|view| view.hash_kv(revision)).map_err(failed)
    };
    if let Some(data_dir) = data_dir_of(path) {
        let (engine, _lock) = open_state(data_dir)?;
        return hash(engine);
    }
    let scratch = tempfile::tempdir().map_err(|error| {
        io::Error::new(error.kind(), format!("cannot create a temporary directory; set TMPDIR: {error}"))
    })?;
    let engine = raft::open_state(scratch.path(), rocks_engine()).map_err(failed)?;
    super::backup_file::load_with(path, &*engine, Digest::IfPresent, progress).map_err(failed)?;
    hash(engine)
}

/// The data directory of the Fairlead member that `path` names, as for [`hash_kv`]. `None` for a file, or a directory of etcd.
#[must_use]
pub fn data_dir_of(path: &Path) -> Option<&Path> {
    let data_dir = if path.ends_with("member/snap/db") { path.ancestors().nth(3).unwrap_or(path) } else { path };
    (is_ours(data_dir) && !path.is_file()).then_some(data_dir)
}

/// Defragments the data directory of a stopped member. etcd's database is rewritten without its free pages; our state frees
/// disk space by itself, so only the size that counts against the quota is reset. Blocks.
///
/// # Errors
/// If the directory holds no member, the member runs, or its files are damaged. Nothing has changed then.
pub fn defragment(data_dir: &Path, progress: Option<Progress>) -> io::Result<()> {
    if !is_ours(data_dir) {
        return rewrite_database(&data_dir.join("member/snap/db"), progress);
    }
    let (engine, _lock) = open_state(data_dir)?;
    let (mvcc, mut writer) = Mvcc::open(Arc::clone(&engine), mvcc::Config::default()).map_err(failed)?;
    mvcc.defragmented();
    writer.begin().commit().map_err(failed)?;
    engine.flush().map_err(failed)
}

fn is_ours(data_dir: &Path) -> bool {
    crate::state::data_dir::is_ours(&data_dir.join("member"))
}

fn failed(error: impl std::error::Error) -> io::Error {
    io::Error::other(chain(&error))
}

/// Opens `path` and takes the lock that a running member holds on it.
pub(super) fn lock(path: &Path) -> io::Result<File> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("cannot lock {}: {error}", path.display()));
    let file = File::open(path).map_err(named)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(named(io::Error::other("a running member uses it; stop that first"))),
        Err(fs::TryLockError::Error(error)) => Err(named(error)),
    }
}

fn open_state(data_dir: &Path) -> io::Result<(Arc<dyn Engine>, File)> {
    let lock = lock(&data_dir.join("member/LOCK"))?;
    // Opening the state replaces some of its files, which the member's user might then be unable to read.
    let owner = lock.metadata()?.uid();
    if owner != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other(format!("{} belongs to user {owner}; run this as that user", data_dir.display())));
    }
    // The log may be in a --wal-dir, and is not touched.
    if let Some(problem) = integrity::check(data_dir, None).problems.iter().find(|it| it.part != Part::Log) {
        return Err(failed(problem.refusal(data_dir, None)));
    }
    Ok((raft::open_state(&data_dir.join("member/state"), rocks_engine()).map_err(failed)?, lock))
}

fn rewrite_database(path: &Path, progress: Option<Progress>) -> io::Result<()> {
    let locked = lock(path)?;
    let directory = path.parent().unwrap_or(path);
    let mut database = Database::open(&locked).map_err(failed)?;
    let mut meter = Meter::new(progress, "copying the database", database.size());
    // etcd deletes files with this prefix at its start, should a crash leave one behind.
    let mut copy = tempfile::Builder::new().prefix("db.tmp.").tempfile_in(directory)?;
    let mut writer = Writer::new(BufWriter::new(copy.as_file_mut()))?;
    for bucket in database.buckets().map_err(failed)? {
        let mut records = database.records(&bucket);
        writer.bucket(&bucket.name, |out| {
            while let Some((key, value)) = records.next().transpose().map_err(failed)? {
                out.put(&key, &value)?;
                meter.update(records.bytes_read());
            }
            Ok(())
        })?;
    }
    drop(writer.finish()?);
    let original = locked.metadata()?;
    fchown(copy.as_file(), Some(original.uid()), Some(original.gid()))?;
    copy.as_file().set_permissions(original.permissions())?;
    copy.as_file().sync_all()?;
    copy.persist(path)?;
    File::open(directory)?.sync_all()
}
