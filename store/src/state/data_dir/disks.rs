//! The links and mount points in a data directory, by which an operator has put a part of it on another disk.
//!
//! An import, a switch to etcd, a repair and a restore all build a new `member`. It would silently lie on the data directory's
//! disk, and after a reboot the old disk would be mounted over it. So they ask here before they change anything.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::is_ours;

/// Whether `path` is a link or a mount point.
pub(crate) fn is_elsewhere(path: &Path) -> bool {
    let status = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
    // Linux has this attribute since 5.8. A file of overlayfs can have another device than its directory.
    match status.ok().filter(|it| it.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT)) {
        _ if path.is_symlink() => true,
        Some(status) => status.stx_attributes.contains(StatxAttributes::MOUNT_ROOT),
        None => [path, &path.join("..")]
            .map(|it| it.metadata().ok().map(|it| it.dev()))
            .windows(2)
            .any(|pair| matches!(pair, [Some(own), Some(parent)] if own != parent)),
    }
}

/// The mount point or link at `member/wal` of a Fairlead member. Up to 0.5.0, an import has left that disk unused.
#[must_use]
pub fn unused_wal_disk(data_dir: &Path) -> Option<PathBuf> {
    let member = data_dir.join("member");
    Some(member.join("wal")).filter(|wal| is_ours(&member) && is_elsewhere(wal))
}

/// What to do about an [`unused_wal_disk`].
pub const UNUSED_WAL_DISK_ADVICE: &str = "stopping the member, mounting that disk outside of `member`, replacing its files \
    with those of member/log, and setting wal-dir to its path";

/// Fails if a new `member` cannot take the name of the present one without leaving a disk.
pub(crate) fn require_movable_member(data_dir: &Path, wal_dir: Option<&Path>) -> io::Result<()> {
    let member = data_dir.join("member");
    if is_elsewhere(&member) {
        return Err(refusal(&member, WHOLE_DIRECTORY));
    }
    require_movable_contents(data_dir, wal_dir)
}

/// Fails if the contents of `member` cannot be replaced without leaving a disk.
pub(crate) fn require_movable_contents(data_dir: &Path, wal_dir: Option<&Path>) -> io::Result<()> {
    let member = data_dir.join("member");
    if member.is_symlink() && !member.is_dir() {
        return Err(refusal(&member, "mount its disk and create the directory that it points to, or remove the link"));
    }
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let inner_log = wal_dir.and_then(|log| Some(member.join(absolute(log).strip_prefix(absolute(&member)).ok()?)));
    let logs = ["wal", "log"].map(|name| member.join(name));
    let on_the_way = inner_log.iter().flat_map(|log| log.ancestors().take_while(|path| *path != member));
    // A link's disk stays in use if `--wal-dir` reaches it by another path. A mount would move with the old `member`, and
    // deleting that would delete the new log.
    let is_kept =
        |log: &Path| log.is_symlink() && inner_log.is_none() && wal_dir.is_some_and(|other| is_same(log, other));
    if let Some(log) = logs.iter().map(PathBuf::as_path).chain(on_the_way).find(|it| is_elsewhere(it) && !is_kept(it)) {
        let is_unused = wal_dir.is_none() && unused_wal_disk(data_dir).is_some_and(|it| it == log);
        return Err(refusal(log, &if is_unused { format!("try {UNUSED_WAL_DISK_ADVICE}") } else { log_advice(log) }));
    }
    let mut others = ["snap", "snap/db", "state"].into_iter().map(|name| member.join(name));
    others.find(|path| is_elsewhere(path)).map_or(Ok(()), |path| Err(refusal(&path, WHOLE_DIRECTORY)))
}

/// Fails if `path`, in which a new `member` is built, is on a disk of its own.
pub(crate) fn require_plain(path: &Path) -> io::Result<()> {
    if is_elsewhere(path) { Err(refusal(path, "unmount it, or remove the link")) } else { Ok(()) }
}

const WHOLE_DIRECTORY: &str = "put the whole data directory on that disk, with no link or mount point inside it";

fn log_advice(log: &Path) -> String {
    let setting = "wal-dir, or --wal-dir,";
    match log.canonicalize() {
        Ok(target) if log.is_symlink() => format!("set {setting} to {}", target.display()),
        Ok(_) => format!("unmount it, mount that disk outside of `member` instead, and set {setting} to its new path"),
        Err(_) => format!("remove the link, and set {setting} to a directory on the log's disk"),
    }
}

fn is_same(left: &Path, right: &Path) -> bool {
    let inode = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    inode(left).is_some_and(|left| Some(left) == inode(right))
}

fn refusal(path: &Path, advice: &str) -> io::Error {
    let kind = if path.is_symlink() { "link" } else { "mount point" };
    io::Error::other(format!("{} is a {kind}, and the new files would not be on its disk; {advice}", path.display()))
}
