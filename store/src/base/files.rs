//! Small operations on files, and their errors, for every layer.

use std::io;
use std::path::Path;

use fairlead_errors::chain;
use fairlead_files::{DEFAULT_MODE, Durability};

/// Replaces a small file atomically and durably.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    fairlead_files::replace(path, &path.with_extension("part"), content, DEFAULT_MODE, Durability::Synced)
}

/// Unlike [`Path::exists`], false only if the name is known to be free: an error and a dangling link count as present.
pub(crate) fn is_present(path: &Path) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    !path.symlink_metadata().is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}

pub(crate) fn failed(error: impl std::error::Error) -> io::Error {
    match chain(&error) {
        // So that a full scratch disk is not taken for damage.
        text if text.to_lowercase().contains("no space left") => io::Error::new(io::ErrorKind::StorageFull, text),
        text => io::Error::other(text),
    }
}
