//! Atomic file writes, and the lock on the root directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use fairlead_files::{Durability, PRIVATE};

pub(crate) const LOCK: &str = "nodeagent.lock";

/// Calls `rename_over` with a temporary name in the file's directory, which is created.
fn replace(path: &Path, rename_over: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), String> {
    std::fs::create_dir_all(fairlead_files::parent(path))
        .and_then(|()| rename_over(&path.with_added_extension("new")))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Replaces a file with one that only its owner can read. A reader sees the old content or the new.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> Result<(), String> {
    replace(path, |staged| fairlead_files::replace(path, staged, content, PRIVATE, Durability::Synced))
}

/// Copies a file that is about to be replaced, and may have the only copy of a key, to `NAME.replaced-N`. A link needs no copy,
/// because its target stays.
pub(crate) fn keep_copy(path: &Path) -> Result<(), String> {
    if path.symlink_metadata().map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |it| it.is_symlink()) {
        return Ok(());
    }
    let content = read(path)?;
    let mut names = (1_u64..).map(|number| path.with_added_extension(format!("replaced-{number}")));
    let copy = names.find(|name| !name.exists() || read(name).as_ref() == Ok(&content)).expect("a name is free");
    tracing::warn!(path = %path.display(), copy = %copy.display(), "replacing a file; keeping a copy");
    write_private(&copy, &content)
}

/// Replaces `path` with a symbolic link.
pub(crate) fn link(path: &Path, target: &Path) -> Result<(), String> {
    replace(path, |staged| {
        // If a leftover cannot be removed, the next step fails.
        drop(std::fs::remove_file(staged));
        std::os::unix::fs::symlink(target, staged)?;
        std::fs::rename(staged, path)?;
        File::open(fairlead_files::parent(path))?.sync_all()
    })
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Creates the root directory and locks it until the file is closed.
pub(crate) fn lock_root(root: &Path) -> Result<File, String> {
    let open = || {
        std::fs::create_dir_all(root)?;
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(root.join(LOCK))
    };
    let file = open().map_err(|error| format!("cannot use --root-dir {}: {error}", root.display()))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(format!("another node agent is using --root-dir {}", root.display())),
        Err(TryLockError::Error(error)) => Err(format!("cannot lock --root-dir {}: {error}", root.display())),
    }
}
