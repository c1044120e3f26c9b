//! A new member's data directory from a snapshot, in etcd's form or ours: the old cluster's state under a new membership.
//!
//! Every member of the new cluster is restored from the same file with the same `--initial-cluster`, and so starts with
//! the same state, at the same log position. Promises: keys, revisions, leases, compaction and auth are as in the snapshot;
//! old members, removed ids, alarms and the old raft position are gone; a directory with a member or with foreign files is never touched, and a failed
//! restore leaves nothing behind. Source: etcd `etcdutl/snapshot/v3_snapshot.go`.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::base::config::Config;
use crate::offline::backup;
use crate::offline::migration::{self, Digest, Progress};
use crate::raft;
use crate::state::apply::requests;
use crate::state::data_dir::{self, DataDir};
use crate::state::jump::{Mark, REVISION_MAX};
use crate::state::member::version;
use crate::state::snapshot_file::{self, Scope, Summary};
use crate::state::{auth, mvcc};
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::{self, Batch, Engine, Family, rocks, schema};
use crate::storage::log::{self, Log, LogId, RealDisk};
use crate::storage::meta;

/// Begins the name of a command's temporary directory. One in a data directory does not count as data.
pub const SCRATCH_PREFIX: &str = "fairlead-scratch-";

/// Why nothing was restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory exists and is not empty.
    #[error(
        "data directory {0} exists and is not empty; restore into a new or empty directory, or add --replace to set its data aside"
    )]
    Exists(String),
    /// This member is not in the new cluster.
    #[error("--initial-cluster does not name member {0:?}; add it, or correct --name")]
    NotNamed(String),
    /// The directory cannot be made.
    #[error(transparent)]
    DataDir(#[from] data_dir::Error),
    /// The snapshot is not whole.
    #[error(transparent)]
    Snapshot(#[from] snapshot_file::Error),
    /// The state cannot be written.
    #[error(transparent)]
    Engine(#[from] engine::Error),
    /// The state's folder cannot be made.
    #[error(transparent)]
    Raft(#[from] raft::Error),
    /// The log cannot be made.
    #[error("cannot create the raft log")]
    Log(#[from] log::Error),
    /// No runtime could be started for writing the log.
    #[error("cannot start a runtime")]
    Runtime(#[source] std::io::Error),
}

/// The optional flags of `snapshot restore`.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Added to the snapshot's revision. Above 0, the new revision is also marked as compacted and no history is restored.
    pub bump_revision: u64,
    /// Accepts a file whose final SHA-256 is wrong or absent; its other checksums and its contents are still verified. Together
    /// with a bump, also accepts an incomplete history in our own form, since none of it is restored.
    pub skip_hash_check: bool,
    /// Receives the progress of reading a file in etcd's form.
    pub progress: Option<Progress>,
    /// Stands for the file's hash when members compare what they were restored from. The files of one point of an archive
    /// differ in what a restore drops.
    pub content_id: Option<u32>,
    /// The highest revision that clients are known to have seen. The cluster jumps above it at its first start.
    pub known_revision: i64,
    /// Compacts at the snapshot's revision, so that every watcher from before it lists again.
    pub compacts: bool,
    /// Leaves out the jump, for a store that continues one which has made no revision since the snapshot.
    pub keeps_revision: bool,
}

/// The keys of `Family::Meta` for a downgrade and a change of members that the old cluster had begun.
const UNFINISHED_CHANGES: [&[u8]; 2] = [meta::DOWNGRADE, meta::MEMBER_CHANGE];

/// The keys of `Family::Meta`, as [from, to), for the members that the old cluster had removed.
const REMOVED_IDS: (&[u8], &[u8]) = (b"removed/", b"removed0");

/// Of the directories that `member repair`, a restore with `--replace` and `back-to-etcd` leave. No start reads them.
const SET_ASIDE_PREFIXES: [&str; 7] = [
    "member.damaged-",
    "member.old-",
    "log.damaged-",
    "log.old-",
    "member.for-etcd",
    "member.fairlead",
    "log.fairlead",
];

/// A restore reads little twice, and would only fill a member's cache.
const BLOCK_CACHE_BYTES: usize = 8 << 20;

/// Like [`rocks_engine`](crate::storage::engine::open::rocks_engine), with the small cache that a restore needs.
#[must_use]
pub fn engine() -> OpenEngine {
    let config = rocks::Config { block_cache_bytes: BLOCK_CACHE_BYTES, ..rocks::Config::default() };
    Arc::new(move |folder| Ok(Arc::new(rocks::RocksEngine::open(folder, &config)?)))
}

/// The form of a verified file.
enum Form {
    Etcd(Summary),
    Fairlead,
}

/// Fills the data directory that `config` names (`data_dir`, `name`, `initial_cluster`, token) from the file at `snapshot`.
/// Blocks. The summary describes the file, so its revision is the one before a bump.
///
/// # Errors
/// [`Error`]; no directory is left behind.
pub fn restore(snapshot: &Path, config: &Config, engine: OpenEngine, options: Options) -> Result<Summary, Error> {
    if config.initial_cluster.peer_urls(&config.name).is_none() {
        return Err(Error::NotNamed(config.name.clone()));
    }
    let targets = || std::iter::once(&config.data_dir).chain(&config.wal_dir);
    targets().try_for_each(|directory| require_empty(directory))?;
    let form = verify(snapshot, options)?;
    // Again, because verifying takes long and what is in these directories is removed after a failure.
    targets().try_for_each(|directory| require_empty(directory))?;
    let existed: Vec<bool> = targets().map(|directory| data_dir::is_present(directory)).collect();
    let entries = targets().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
    let kept: Vec<_> = entries.map(|entry| entry.path()).collect();
    if !data_dir::reserve(&config.data_dir)? {
        return Err(Error::Exists(config.data_dir.display().to_string()));
    }
    let restored = fill(snapshot, form, config, engine, options);
    if restored.is_err() {
        for (directory, existed) in targets().zip(existed) {
            // An existing directory may be a mount point, or have an owner and a mode that the operator chose.
            let removed = if existed { remove_contents(directory, &kept) } else { fs::remove_dir_all(directory) };
            if let Err(error) = removed
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!(target: "restore", path = %directory.display(), %error, "cannot remove a partial directory");
            }
        }
    }
    restored
}

/// Gives the user `root` of a restored data directory this password, also if it had none. Does nothing without such a user. Blocks.
///
/// It bypasses Raft, so the member must be its cluster's only one, and never have started.
///
/// # Errors
/// If the directory cannot be read or written.
pub fn set_root_password(
    data_dir: &Path,
    password: &str,
    settings: &crate::base::config::auth::Settings,
) -> Result<(), Error> {
    let engine = raft::open_state(&data_dir.join("member/state"), engine())?;
    let batch = auth::with_root_password(&*engine.snapshot(), password, settings)
        .map_err(|reason| engine::Error::Io { operation: "change of root's password", reason })?;
    engine.write(batch)?;
    Ok(engine.flush()?)
}

fn verify(snapshot: &Path, options: Options) -> Result<Form, snapshot_file::Error> {
    if migration::is_database(snapshot) {
        let digest = if options.skip_hash_check { Digest::Ignored } else { Digest::Required };
        let inspected = migration::inspect(snapshot, digest, options.progress).map_err(backup::unusable(snapshot))?;
        return Ok(Form::Etcd(inspected.summary));
    }
    let history = options.bump_revision == 0 || !options.skip_hash_check;
    snapshot_file::verify_scope(snapshot, Scope { digest: !options.skip_hash_check, history })?;
    Ok(Form::Fairlead)
}

/// Loads the file and bumps the revision.
fn load(snapshot: &Path, form: Form, state: &Arc<dyn Engine>, options: Options) -> Result<Summary, Error> {
    let engine = &**state;
    let Options { bump_revision: bump, skip_hash_check, progress, .. } = options;
    let Form::Etcd(summary) = form else {
        let summary =
            snapshot_file::load_scope(snapshot, engine, Scope { digest: !skip_hash_check, history: bump == 0 })?;
        if bump > 0 {
            let mut batch = Batch::default();
            mvcc::bump_revision(engine, bump, &mut batch)?;
            engine.write(batch)?;
        } else if options.compacts {
            compact(state, summary.header.revision)
                .map_err(|error| engine::Error::Io { operation: "compaction", reason: error.to_string() })?;
        }
        return Ok(summary);
    };
    let revision = summary.header.revision;
    let Some(bumped) = revision.checked_add_unsigned(bump).filter(|sum| bump == 0 || *sum <= REVISION_MAX) else {
        let reason = format!("revision {revision} plus {bump} is above {REVISION_MAX}");
        return Err(engine::Error::Io { operation: "revision bump", reason }.into());
    };
    let compact_at = (bump > 0 || options.compacts).then_some(bumped);
    migration::load_snapshot(snapshot, engine, compact_at, progress).map_err(backup::unusable(snapshot))?;
    Ok(summary)
}

/// Records a compaction, whose rows the member removes after its start.
fn compact(engine: &Arc<dyn Engine>, revision: i64) -> Result<(), mvcc::Error> {
    let (_, mut writer) = mvcc::Mvcc::open(Arc::clone(engine), mvcc::Config::default())?;
    let mut group = writer.begin();
    // It is rejected if the state is compacted that far.
    if group.compact(revision)?.is_ok() {
        group.commit()?;
    }
    Ok(())
}

/// What a new file system has, and what is left of a data directory without its `member`.
fn holds_no_data(entry: &fs::DirEntry) -> bool {
    let name = entry.file_name().to_string_lossy().into_owned();
    name.starts_with(SCRATCH_PREFIX)
        || migration::is_original(&name)
        || SET_ASIDE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || entry.file_name() == "lost+found"
        || (entry.file_name() == data_dir::ETCD_GUARD && entry.path().is_file())
}

fn require_empty(directory: &Path) -> Result<(), Error> {
    match fs::read_dir(directory).map(|mut entries| entries.all(|entry| entry.is_ok_and(|entry| holds_no_data(&entry))))
    {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Exists(directory.display().to_string())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(data_dir::Error::Io { operation: "list", path: directory.to_owned(), source }.into()),
    }
}

fn remove_contents(directory: &Path, kept: &[std::path::PathBuf]) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if kept.contains(&entry.path()) || entry.file_name() == "lost+found" {
            continue;
        }
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path())? } else { fs::remove_file(entry.path())? }
    }
    Ok(())
}

/// An empty log that begins behind the restored state.
fn found_log(folder: &Path, index: u64) -> Result<(), Error> {
    let opened = RealDisk::new(folder, true);
    let disk = opened.map_err(|source| log::Error::Io { operation: "probe", path: folder.to_owned(), source })?;
    let log = Log::open(folder, Arc::new(disk), log::Config::default(), log::Metrics::default())?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(Error::Runtime)?;
    runtime.block_on(async {
        log.reset(LogId { term: 0, index }).await?;
        log.close().await;
        Ok(())
    })
}

fn fill(snapshot: &Path, form: Form, config: &Config, engine: OpenEngine, options: Options) -> Result<Summary, Error> {
    let dir = DataDir::open_for_restore(config, rand::random())?;
    let engine = raft::open_state(&dir.state, engine)?;
    engine::start_compression(&*engine)?;
    let summary = load(snapshot, form, &engine, options)?;
    let members = data_dir::initial_ids(config).into_iter().map(|(_, id, urls)| (id, urls)).collect();
    let index = summary.header.applied.map_or(0, |applied| applied.index);
    let mut batch = Batch::default();
    batch.delete_range(Family::Members, Bytes::new(), Bytes::from_static(&[0xff; 9]));
    batch.delete_range(Family::Alarms, Bytes::new(), Bytes::from_static(&[0xff; 13]));
    let (from, to) = meta::incarnation_range();
    batch.delete_range(Family::Meta, from, to);
    batch.delete_range(Family::Meta, REMOVED_IDS.0, REMOVED_IDS.1);
    UNFINISHED_CHANGES.into_iter().chain([crate::state::fence::KEY]).for_each(|key| batch.delete(Family::Meta, key));
    migration::Origin::of_state(&*engine.snapshot())?.save(&mut batch);
    if meta::cluster_version(&*engine.snapshot())? > Some(version::OPERATIONS) {
        // As after a backup in etcd's form. Raising the version again starts a new epoch, which no earlier request ID has.
        batch.put(Family::Meta, meta::CLUSTER_VERSION, version::OPERATIONS.to_be_bytes().to_vec());
        requests::clear(&mut batch);
        crate::state::apply::batches::clear(&mut batch);
        // The rows keep their format.
        if let Some(format) = engine.get(Family::Meta, schema::META_FORMAT)? {
            batch.put(Family::Meta, schema::META_FORMAT, format);
        }
    }
    // Term 0 is below every term that the new cluster will elect.
    batch.put(Family::Meta, Bytes::from_static(meta::APPLIED), meta::encode_applied(0, index));
    batch.put(Family::Meta, Bytes::from_static(meta::MEMBERSHIP), raft::restored_membership(index, members));
    let hash = options.content_id.unwrap_or(summary.hash);
    let compacted = if options.compacts && options.bump_revision == 0 { " compacted" } else { "" };
    let content = format!("{hash} {} {}{compacted}", summary.header.revision, options.bump_revision);
    batch.put(Family::Meta, meta::LINEAGE, raft::Lineage::restored(index, content.as_bytes()).encode());
    engine.write(batch)?;
    engine.flush()?;
    found_log(&dir.log, index)?;
    if !options.keeps_revision {
        let restored = summary.header.revision.saturating_add_unsigned(options.bump_revision);
        dir.mark_jump(Mark { known: Some(restored.max(options.known_revision)) })?;
    }
    dir.finish_creation()?;
    Ok(summary)
}

#[cfg(test)]
#[path = "restore_test.rs"]
mod tests;
