//! Writes files atomically: after a crash a file is complete or unchanged, and it never has a wider mode than its own.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use tempfile::NamedTempFile;

use crate::{During as _, Error};

/// The mode of keys, tokens and kubeconfigs.
pub const PRIVATE: u32 = 0o600;
/// The mode of certificates.
pub const PUBLIC: u32 = 0o644;

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn stage(path: &Path, content: &str, mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(parent(path))?;
    file.write_all(content.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Creates a directory that only its owner can enter, unless it exists.
///
/// # Errors
/// If it cannot be created.
pub fn create_directory(path: &Path) -> Result<(), Error> {
    let create = || {
        std::fs::create_dir_all(parent(path))?;
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    };
    create().during(format_args!("create {}", path.display()))
}

/// Writes a new file.
///
/// # Errors
/// If it exists or cannot be written.
pub fn create(path: &Path, content: &str, mode: u32) -> Result<(), Error> {
    let write = || {
        stage(path, content, mode)?.persist_noclobber(path)?;
        File::open(parent(path))?.sync_all()
    };
    write().during(format_args!("create {}", path.display()))
}

/// Writes or replaces a file, unless it has this content already. A replaced file keeps its owner if the caller may set that.
///
/// # Errors
/// If it cannot be written.
pub fn replace(path: &Path, content: &str, mode: u32) -> Result<(), Error> {
    if std::fs::read(path).is_ok_and(|old| old == content.as_bytes()) {
        return Ok(());
    }
    let write = || {
        let staged = stage(path, content, mode)?;
        if let Ok(old) = path.metadata() {
            drop(std::os::unix::fs::fchown(&staged, Some(old.uid()), Some(old.gid())));
        }
        staged.persist(path)?;
        File::open(parent(path))?.sync_all()
    };
    write().during(format_args!("write {}", path.display()))
}

/// The content of a file, or `None` if nothing has that name.
///
/// # Errors
/// If it cannot be read, or is a dangling link.
pub fn read(path: &Path) -> Result<Option<String>, Error> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => Ok(None),
        read => read.map(Some).during(format_args!("read {}", path.display())),
    }
}
