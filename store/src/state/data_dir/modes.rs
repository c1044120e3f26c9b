//! Keeps other users of the machine from reading a member's files, whatever modes its directories came with.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Closes `member` and what was set aside beside it, the state, and the log.
pub(super) fn close_all(root: &Path, state: &Path, log: &Path) {
    let has_prefix = |path: &Path, prefix: &str| {
        path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(prefix.as_bytes()))
    };
    let members =
        entries(root).filter(|path| path.ends_with("member") || (has_prefix(path, "member.") && path.is_dir()));
    let is_ours = |path: &PathBuf| {
        let is_segment = path.extension().is_some_and(|it| ["log", "new", "free"].iter().any(|ours| it == *ours));
        (is_segment && path.is_file()) || has_prefix(path, "log.") || has_prefix(path, "wal.etcd")
    };
    // A `--wal-dir` can be a directory that others use too, such as the root of a disk.
    let is_shared = entries(log).any(|path| path.is_dir() && !is_ours(&path) && !path.ends_with("lost+found"));
    let directories = [Some(state), (!is_shared).then_some(log)].into_iter().flatten().map(Path::to_owned);
    for path in members.chain(directories).chain(entries(log).filter(is_ours)) {
        if let Err(error) = close(&path).or_else(|error| if path.exists() { Err(error) } else { Ok(()) }) {
            tracing::warn!(target: "store", path = %path.display(), %error, "cannot take away other users' permissions");
        }
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// A group that may write was given the volume on purpose, as by Kubernetes' `fsGroup`, and keeps its permissions.
fn close(path: &Path) -> io::Result<()> {
    const STICKY: u32 = 0o1000;
    const GROUP_WRITES: u32 = 0o020;
    let mode = path.metadata()?.permissions().mode();
    let open = if mode & GROUP_WRITES == 0 { 0o077 } else { 0o007 };
    if mode & open == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !open))
}
