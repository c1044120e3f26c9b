//! Writes files atomically: after a crash a file is complete or unchanged, and it never has a wider mode than its own.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use fairlead_files::parent;

use crate::{During as _, Error};

/// The mode of certificates.
pub const PUBLIC: u32 = 0o644;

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
    fairlead_files::create(path, content.as_bytes(), mode).during(format_args!("create {}", path.display()))
}

/// Writes or replaces a file, unless it has this content already. A replaced file keeps its owner if the caller may set that.
///
/// # Errors
/// If it cannot be written.
pub fn replace(path: &Path, content: &str, mode: u32) -> Result<(), Error> {
    if std::fs::read(path).is_ok_and(|old| old == content.as_bytes()) {
        return Ok(());
    }
    fairlead_files::replace_shared(path, content.as_bytes(), mode).during(format_args!("write {}", path.display()))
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
