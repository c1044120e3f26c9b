//! What the files in a database's directory show before it is opened: whether it is new, and whether a read has met damage.

use std::path::Path;
use std::{fs, io};

use super::{Folder, error};
use crate::engine::Error;

/// Holds the error of a read that met damage. While the file exists, a start verifies all tables, whatever their size.
pub(crate) const DAMAGE_NOTE: &str = "DAMAGED";

/// A database has a table from the end of its creation on. Creating one over it would make RocksDB delete all tables.
pub(super) fn has_tables(directory: &Path) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    Ok(entries.iter().any(|entry| entry.path().extension().is_some_and(|extension| extension == "sst")))
}

impl Folder {
    /// Converts the error of a read, and records damage for the next start.
    pub(super) fn read_error(&self, operation: &'static str, cause: rocksdb::Error) -> Error {
        let path = self.path.join(DAMAGE_NOTE);
        if self.is_writable
            && cause.kind() == rocksdb::ErrorKind::Corruption
            && let Err(error) = fs::write(&path, format!("{cause}\n"))
        {
            tracing::warn!(path = %path.display(), %error, "engine: failed to record that a table is damaged");
        }
        error(operation, cause)
    }
}
