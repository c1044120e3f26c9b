//! The data directory: whose it is, and that one process uses it.
//!
//! ```text
//! <data-dir>/member/LOCK       held while the process lives
//!                   IDENTITY   cluster, member, name, token and the incarnation of this directory (JSON)
//!                   CREATING   until the first start has created log and state; RESTORING, while a restore does
//!                   FORCED     from a start with --force-new-cluster until one without
//!                   log/       the raft log, unless --wal-dir moves it
//!                   state/     the applied state
//!                   snap/      a snapshot while it is received
//! <data-dir>/proxy             a file whose name makes etcd refuse the directory
//! ```
//! Promises: the directory of another member of this cluster, an etcd directory, and a log that has gone missing are refused
//! with the reason. What is on disk wins over the bootstrap flags; a difference is logged.

pub(crate) mod birth;
pub(crate) mod disks;
pub(crate) mod identity;
pub(crate) mod log_dir;
mod modes;
mod occupant;
mod past;
pub(crate) mod problem;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::base::config::{Config, Invalid};
pub(crate) use crate::base::files::is_present;
use crate::state::member::{cluster_id, member_id};

pub use disks::{UNUSED_WAL_DISK_ADVICE, unused_wal_disk};
pub use occupant::{Occupant, has_log, occupant};
pub(crate) use past::{Past, founder_ids};
use problem::{Part, Problem};

/// The form of IDENTITY that this binary writes.
pub(crate) const FORMAT: u32 = 1;

/// The start of the name of a snapshot file that is being received.
pub(crate) const INCOMING_PREFIX: &str = "incoming-";

/// Marks a member whose log and state may not exist yet. Without it, their absence is a loss.
pub(crate) const CREATING: &str = "CREATING";

/// Marks a member that a restore has not finished.
pub(crate) const RESTORING: &str = "RESTORING";

/// Marks a member whose last start had `--force-new-cluster`.
pub(crate) const FORCED: &str = "FORCED";

/// etcd exits if its data directory has both `member` and an entry of this name (`server/etcdmain/etcd.go`). Otherwise it would
/// find no log of its own here, and serve an empty store.
pub(crate) const ETCD_GUARD: &str = "proxy";
/// Where `back-to-etcd` leaves Fairlead's `member`.
pub(crate) const SWITCHED: &str = "member.fairlead";
const ETCD_GUARD_TEXT: &str = "This is a Fairlead data directory, which etcd cannot read.\n\
    The name of this file makes etcd exit instead of starting with an empty store.\n";

/// Why a data directory is not used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file system refused.
    #[error("cannot {operation} {path}")]
    Io {
        /// What was tried.
        operation: &'static str,
        /// On what.
        path: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// The settings do not fit a first start.
    #[error(transparent)]
    Bootstrap(#[from] Invalid),
    /// It is not this member's, or not whole.
    #[error("cannot use data directory {path}: {reason}; {remedy}")]
    Refused {
        /// The directory.
        path: PathBuf,
        /// What is wrong.
        reason: String,
        /// What to try.
        remedy: &'static str,
    },
}

/// Who a data directory belongs to. Written once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Identity {
    /// Of this file.
    pub format: u32,
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
    /// Random, chosen when the directory was made: a copied or emptied disk is found by it.
    pub incarnation: u64,
    /// `--name`.
    pub name: String,
    /// `--initial-cluster-token`.
    pub token: String,
}

/// The ids that the cluster has for this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Joined {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
}

/// An opened data directory.
pub struct DataDir {
    /// Who it belongs to.
    pub identity: Identity,
    /// Whether it was made just now.
    pub fresh: bool,
    /// The raft log's folder.
    pub log: PathBuf,
    /// The state's folder.
    pub state: PathBuf,
    /// The folder for snapshots being received.
    pub snap: PathBuf,
    member: PathBuf,
    has_checksum: bool,
    _lock: File,
    /// Two data directories can name the same log, by `--wal-dir` or a link.
    log_lock: Option<File>,
}

/// Whether `data_dir` already belongs to a member, so that a start on it founds no cluster.
#[must_use]
pub fn has_member(data_dir: &Path) -> bool {
    let has = |path: &str| is_present(&data_dir.join(path));
    // Also etcd's member, and one whose import was interrupted. `member.etcd` alone outlives a member that was replaced.
    has("member/IDENTITY")
        || has("member/state")
        || has("member/snap/db")
        || (has("member.etcd") && has("member.importing"))
}

/// Ids of the initial cluster's members, by name.
#[must_use]
pub fn initial_ids(config: &Config) -> Vec<(String, u64, Vec<String>)> {
    ids_under(config, &config.initial_cluster_token)
}

fn ids_under(config: &Config, token: &str) -> Vec<(String, u64, Vec<String>)> {
    let members = config.initial_cluster.members();
    let ids = members.map(|(name, urls)| {
        let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
        (name.to_owned(), member_id(&urls, token), urls)
    });
    ids.collect()
}

impl DataDir {
    /// Opens the directory that `config` names, or makes it.
    ///
    /// # Errors
    /// [`Error`]; nothing on disk has changed but, at most, empty folders.
    pub fn open(config: &Config, incarnation: u64) -> Result<DataDir, Error> {
        let mut dir = DataDir::open_joined(config, incarnation, None)?;
        dir.prepare(config)?;
        Ok(dir)
    }

    /// Locks the directory, and changes nothing in an existing one. A new one gets the ids of `joined`, or else those of the flags.
    pub(crate) fn open_joined(config: &Config, incarnation: u64, joined: Option<Joined>) -> Result<DataDir, Error> {
        let root = &config.data_dir;
        let member = root.join("member");
        let refused = |reason: String, remedy| Error::Refused { path: root.clone(), reason, remedy };
        let etcd_database = member.join("snap").join("db");
        let unused_disk = unused_wal_disk(root);
        if let Some(path) = unused_disk.as_ref().filter(|_| config.wal_dir.is_none()) {
            tracing::warn!(target: "store", path = %path.display(), advice = UNUSED_WAL_DISK_ADVICE, "the raft log is not on the disk that had etcd's WAL");
        }
        // An empty mount point stays when its disk has gone.
        let has_wal = member.join("wal").exists()
            && unused_disk.is_none()
            && (!is_ours(&member) || has_entries(&member.join("wal")));
        if has_wal && !is_present(&etcd_database) {
            let reason = format!("it contains an etcd member whose {} is missing", etcd_database.display());
            return Err(refused(reason, "put that file back to import the member, or specify an empty directory"));
        }
        if has_wal || (etcd_database.exists() && !is_ours(&member)) {
            let remedy = "start the store on it to import it, or specify an empty directory";
            return Err(refused("it contains an etcd member".to_owned(), remedy));
        }
        // etcd's `etcdutl defrag` creates an empty database where it finds none.
        if etcd_database.exists() {
            tracing::warn!(target: "store", path = %etcd_database.display(), "ignoring an etcd database in this member's data directory; use the `snapshot restore` command to load one");
        }
        // A member with peers gets its data from them, or is rejected by them. A lone one would serve an empty store.
        if config.initial_cluster.len() == 1 && root.join(ETCD_GUARD).is_file() && !is_ours(&member) {
            let (member, guard) = (member.display(), root.join(ETCD_GUARD));
            let reason = format!(
                "{member} is missing or empty, but {} shows that it had data; nothing was changed",
                guard.display()
            );
            return Err(refused(
                reason,
                "put it back, restore a backup, or delete that file to start empty; see docs/recovery.md",
            ));
        }
        let lock = make_and_lock(root, &member)?;
        let log = config.wal_dir.clone().unwrap_or_else(|| member.join("log"));
        let (state, snap) = (member.join("state"), member.join("snap"));
        let log_lock = lock_log(root, &log)?;
        let damaged = |problem: Problem| problem.refusal(root, config.wal_dir.as_deref());
        let known = identity::read(&member, &log).map_err(damaged)?;
        let (fresh, has_checksum) = (known.is_none(), known.as_ref().is_none_or(|known| known.has_checksum));
        let identity = match known {
            Some(identity::Stored { identity, .. }) => {
                check(&identity, config, root)?;
                // The log is made before the state: a state without one has lost it.
                if is_present(&state) && !has_files(&log).map_err(damaged)? {
                    return Err(damaged(Problem::no_log(&log)));
                }
                identity
            }
            None => {
                // Only now: a directory that has a member ignores the initial flags, as etcd does.
                config.validate_bootstrap()?;
                let mut identity = new_identity(config, incarnation);
                if let Some(Joined { cluster, member }) = joined {
                    identity = Identity { cluster, member, ..identity };
                }
                claim(&member, &identity)?;
                identity
            }
        };
        Ok(DataDir { identity, fresh, log, state, snap, member, has_checksum, _lock: lock, log_lock })
    }

    /// Creates the member that a restore fills. No start accepts it before [`DataDir::finish_creation`].
    pub(crate) fn open_for_restore(config: &Config, incarnation: u64) -> Result<DataDir, Error> {
        config.validate_bootstrap()?;
        let (member, identity) = (config.data_dir.join("member"), new_identity(config, incarnation));
        let lock = make_and_lock(&config.data_dir, &member)?;
        mark(&member, RESTORING)?;
        claim(&member, &identity)?;
        let log = config.wal_dir.clone().unwrap_or_else(|| member.join("log"));
        let (state, snap) = (member.join("state"), member.join("snap"));
        let mut dir = DataDir {
            identity,
            fresh: true,
            log,
            state,
            snap,
            member,
            has_checksum: true,
            _lock: lock,
            log_lock: None,
        };
        dir.prepare(config)?;
        log_dir::claim(&dir.log, &dir.identity);
        Ok(dir)
    }

    pub(crate) fn prepare(&mut self, config: &Config) -> Result<(), Error> {
        make(&self.log)?;
        if self.log_lock.is_none() {
            self.log_lock = lock_log(&config.data_dir, &self.log)?;
        }
        make(&self.snap)?;
        modes::close_all(&config.data_dir, &self.state, &self.log);
        remove_incoming(&self.snap)?;
        guard_against_etcd(&config.data_dir);
        Ok(())
    }

    /// Records that log and state exist. Call before the member votes or appends.
    pub(crate) fn finish_creation(&self) -> Result<(), Error> {
        if !self.has_checksum {
            identity::write(&self.member, &self.identity)?;
        }
        [CREATING, RESTORING].into_iter().try_for_each(|name| unmark(&self.member, name))
    }

    /// Whether `--force-new-cluster` may act. Left in the flags, it would remove the members that were added since.
    pub(crate) fn may_force_new_cluster(&self) -> bool {
        let marker = self.member.join(FORCED);
        let has_acted = is_present(&marker);
        if has_acted {
            tracing::warn!(target: "store", marker = %marker.display(), "ignoring --force-new-cluster, which the last start had too; to force a new cluster again, delete the marker file or start once without the flag");
        }
        !has_acted
    }

    /// Records whether this start has `--force-new-cluster`. Call after it has acted, and before the member serves.
    pub(crate) fn record_forced(&self, is_forced: bool) -> Result<(), Error> {
        if is_forced { mark(&self.member, FORCED) } else { unmark(&self.member, FORCED) }
    }

    /// Like [`initial_ids`], with the token that this directory was created with.
    pub(crate) fn initial_ids(&self, config: &Config) -> Vec<(String, u64, Vec<String>)> {
        ids_under(config, &self.identity.token)
    }
}

/// Creates `root` and its `member` directory. `false` if that exists: of two callers only one gets `true`.
pub(crate) fn reserve(root: &Path) -> Result<bool, Error> {
    use std::os::unix::fs::DirBuilderExt;
    make(root)?;
    let path = root.join("member");
    match fs::DirBuilder::new().mode(0o700).create(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(source) => Err(Error::Io { operation: "create", path, source }),
    }
}

/// Removes the snapshot files that a crash has interrupted. Call with the lock held.
fn remove_incoming(snap: &Path) -> Result<(), Error> {
    let unlisted = |source| Error::Io { operation: "list", path: snap.to_owned(), source };
    for entry in fs::read_dir(snap).map_err(unlisted)? {
        let entry = entry.map_err(unlisted)?;
        if entry.file_name().to_string_lossy().starts_with(INCOMING_PREFIX) {
            let path = entry.path();
            fs::remove_file(&path).map_err(|source| Error::Io { operation: "remove", path, source })?;
        }
    }
    Ok(())
}

/// Best effort: a member that may write only below `member` still starts.
pub(crate) fn guard_against_etcd(root: &Path) {
    let path = root.join(ETCD_GUARD);
    if path.symlink_metadata().is_err()
        && let Err(error) = fs::write(&path, ETCD_GUARD_TEXT)
    {
        tracing::warn!(target: "store", path = %path.display(), %error, "cannot write the marker file that prevents etcd from using the data directory");
    }
}

/// Turns the empty directory `member` into a member whose next start creates log and state.
pub(crate) fn claim(member: &Path, identity: &Identity) -> Result<(), Error> {
    mark(member, CREATING)?;
    identity::write(member, identity)?;
    sync_directory(&member.join(".."))
}

pub(crate) fn mark(directory: &Path, name: &str) -> Result<(), Error> {
    let path = directory.join(name);
    File::create(&path).map_err(|source| Error::Io { operation: "create", path, source })?;
    sync_directory(directory)
}

/// Removes a marker file durably, after the other entries of its directory are durable.
pub(crate) fn unmark(directory: &Path, name: &str) -> Result<(), Error> {
    let path = directory.join(name);
    if !is_present(&path) {
        return Ok(());
    }
    sync_directory(directory)?;
    fs::remove_file(&path).map_err(|source| Error::Io { operation: "remove", path, source })?;
    sync_directory(directory)
}

fn sync_directory(path: &Path) -> Result<(), Error> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(|source| Error::Io { operation: "sync", path: path.to_owned(), source })
}

pub(crate) fn make(path: &Path) -> Result<(), Error> {
    use std::os::unix::fs::DirBuilderExt;
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|source| Error::Io { operation: "create", path: path.to_owned(), source })
}

/// Whether `member` has, or may have, files of a Fairlead member.
pub(crate) fn is_ours(member: &Path) -> bool {
    is_present(&member.join(identity::NAME)) || is_present(&member.join("state"))
}

fn has_entries(directory: &Path) -> bool {
    !fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none())
}

/// OWNER and subdirectories, such as `lost+found`, are no part of a log.
fn has_files(log: &Path) -> Result<bool, Problem> {
    match fs::read_dir(log).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) => Ok(entries
            .iter()
            .any(|entry| !entry.path().is_dir() && !log_dir::is_owner_file(&entry.file_name().to_string_lossy()))),
        Err(_) if !is_present(log) => Ok(false),
        Err(error) => Err(Problem::io(Part::Log, log, &error)),
    }
}

fn lock_log(root: &Path, log: &Path) -> Result<Option<File>, Error> {
    log_dir::lock(log).map_err(|log_dir::InUse| Error::Refused {
        path: root.into(),
        reason: format!("its raft log {} is locked by another process", log.display()),
        remedy: "stop that process, or specify another --wal-dir",
    })
}

fn make_and_lock(root: &Path, member: &Path) -> Result<File, Error> {
    let (reason, remedy) = ("it is locked by another process", "stop that process, or specify another --data-dir");
    make(member)?;
    lock(member).map_err(|error| error.unwrap_or(Error::Refused { path: root.into(), reason: reason.into(), remedy }))
}

/// `Err(None)`: another process holds it.
fn lock(member: &Path) -> Result<File, Option<Error>> {
    let path = member.join("LOCK");
    let io = |source| Some(Error::Io { operation: "lock", path: path.clone(), source });
    let file = File::options().create(true).truncate(false).write(true).open(&path).map_err(io)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(None),
        Err(fs::TryLockError::Error(source)) => Err(io(source)),
    }
}

fn new_identity(config: &Config, incarnation: u64) -> Identity {
    let ids = initial_ids(config);
    let cluster = cluster_id(&ids.iter().map(|(_, id, _)| *id).collect::<Vec<_>>());
    let own = ids.iter().find(|(name, ..)| *name == config.name).map(|(_, id, _)| *id);
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    let member = own.unwrap_or_else(|| member_id(&urls, &config.initial_cluster_token));
    let (name, token) = (config.name.clone(), config.initial_cluster_token.clone());
    Identity { format: FORMAT, cluster, member, incarnation, name, token }
}

/// Name, token and initial cluster count only when a directory is created, as in etcd. The exception is a mix-up: flags that
/// describe this directory's cluster, with the name and the peer URLs of another of its members.
fn check(identity: &Identity, config: &Config, root: &Path) -> Result<(), Error> {
    let cluster_of =
        |ids: &[(String, u64, Vec<String>)]| cluster_id(&ids.iter().map(|(_, id, _)| *id).collect::<Vec<_>>());
    let founders = ids_under(config, &identity.token);
    let urls: Vec<String> = config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
    let advertised = member_id(&urls, &identity.token);
    if advertised != identity.member
        && cluster_of(&founders) == identity.cluster
        // Not so for a member that has replaced a founder under its name and URLs.
        && founders.iter().any(|(_, id, _)| *id == identity.member)
        && founders.iter().any(|(name, id, _)| *name == config.name && *id == advertised)
    {
        return Err(Error::Refused {
            path: root.to_owned(),
            reason: format!("it belongs to member {:?}, not to {:?}", identity.name, config.name),
            remedy: "use a separate --data-dir for each member",
        });
    }
    if config.name != identity.name {
        tracing::info!(target: "store", created_as = identity.name, name = config.name, "the member's name differs from the one that its data directory was created with");
    }
    let cluster = cluster_of(&initial_ids(config));
    if cluster != identity.cluster {
        tracing::info!(
            target: "store",
            cluster = %format_args!("{:x}", identity.cluster),
            "ignoring the initial-cluster flags: the data directory belongs to another cluster"
        );
    }
    Ok(())
}

#[cfg(test)]
mod data_dir_test;
