//! Small operations on files, and their errors, for every layer.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Replaces a small file atomically and durably.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let part = path.with_extension("part");
    let mut file = File::create(&part)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&part, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}

/// Unlike [`Path::exists`], false only if the name is known to be free: an error and a dangling link count as present.
pub(crate) fn is_present(path: &Path) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound};
    !path.symlink_metadata().is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory))
}

/// The message of `error`, followed by those of its causes.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let messages = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    messages.collect::<Vec<_>>().join(": ")
}

pub(crate) fn failed(error: impl std::error::Error) -> io::Error {
    match with_causes(&error) {
        // So that a full scratch disk is not taken for damage.
        text if text.to_lowercase().contains("no space left") => io::Error::new(io::ErrorKind::StorageFull, text),
        text => io::Error::other(text),
    }
}
