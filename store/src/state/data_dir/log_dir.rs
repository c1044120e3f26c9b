//! Ties a log directory to one process by a lock, and to one data directory by the file OWNER, a copy of its IDENTITY.
//!
//! Releases up to 0.3.0 write no OWNER and ignore it. A start writes one that is absent, or damaged within `member/log`.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;

use super::problem::{Kind, Part, Problem};
use super::{Identity, has_files, identity, is_present};
pub(crate) use crate::storage::log::owner::{OWNER, is_owner_file};

/// Another process has locked the directory.
pub(crate) struct InUse;

/// `None` if the directory cannot be opened, which the integrity check reports, or its file system has no such locks.
pub(crate) fn lock(log: &Path) -> Result<Option<File>, InUse> {
    let Ok(directory) = File::open(log) else { return Ok(None) };
    match directory.try_lock() {
        Ok(()) => Ok(Some(directory)),
        Err(TryLockError::WouldBlock) => Err(InUse),
        Err(TryLockError::Error(error)) => {
            tracing::warn!(target: "store", path = %log.display(), %error, "cannot lock the raft log's directory");
            Ok(None)
        }
    }
}

/// Whether `name` is OWNER, or what an interrupted write of it has left.
/// `None` if OWNER is absent or damaged.
pub(crate) fn owner(log: &Path) -> Result<Option<Identity>, Problem> {
    let path = log.join(OWNER);
    match fs::read(&path) {
        Ok(text) => Ok(identity::parse(&path, &text).ok().filter(|it| it.has_checksum).map(|it| it.identity)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Problem::io(Part::Log, &path, &error)),
    }
}

/// Best effort: a member also starts without it.
pub(crate) fn claim(log: &Path, identity: &Identity) {
    if !matches!(owner(log), Ok(Some(owner)) if owner == *identity)
        && let Err(error) = crate::base::files::replace_file(&log.join(OWNER), &identity::encode(identity))
    {
        tracing::warn!(target: "store", path = %log.display(), %error, "cannot record the raft log's owner");
    }
}

/// Fails if `log` belongs to another directory than `member`, which has `identity`, or if damage hides whose it is.
pub(crate) fn check(log: &Path, member: &Path, identity: &Identity) -> Result<(), Problem> {
    let ids = |it: &Identity| (it.cluster, it.member, it.incarnation);
    let (is_own, default) = (|owner: &Identity| ids(owner) == ids(identity), member.join("log"));
    let found = owner(log)?;
    if found.as_ref().is_some_and(is_own) || !has_files(log)? {
        return Ok(());
    }
    if found.is_none() && log != default && is_present(&log.join(OWNER)) {
        let reason = "the file is damaged, so the log may be another member's; if it is this member's, delete the file";
        return Err(Problem::new(Part::Log, Kind::Foreign, &log.join(OWNER), reason));
    }
    let mut evidence = Vec::from_iter(found.map(|Identity { name, member, cluster, .. }| {
        format!("by its {OWNER} file it belongs to another data directory, of member {name:?} ({member:x}) in cluster {cluster:x}")
    }));
    if owner(&default)?.as_ref().is_some_and(is_own) && has_files(&default)? {
        evidence.push(format!(
            "the database was created or restored without --wal-dir, with its log in {}",
            default.display()
        ));
    }
    if evidence.is_empty() {
        return Ok(());
    }
    let reason = format!("this log is not this database's: {}", evidence.join("; "));
    Err(Problem::new(Part::Log, Kind::Foreign, log, reason))
}
