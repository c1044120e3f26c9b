//! What the files in a database's directory show before it is opened: whether it is new, and which table is damaged.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::{Folder, error};
use crate::storage::engine::Error;

/// Holds the error of a read that met damage. While the file exists, a start verifies all tables, whatever their size.
pub(crate) const DAMAGE_NOTE: &str = "DAMAGED";

/// A database has a table from the end of its creation on. Creating one over it would make RocksDB delete all tables.
pub(super) fn has_tables(directory: &Path) -> io::Result<bool> {
    Ok(!tables(directory)?.is_empty())
}

fn tables(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "sst"));
    paths.sort();
    Ok(paths)
}

/// The table that fails to open with the error in `message`. RocksDB blames the manifest for damage in a table's properties.
///
/// Its only call that opens a single table is ingestion, so each is offered to a scratch database. That rejects an intact table
/// too, with another error and before it copies anything. Best effort: the result only improves a message.
pub(crate) fn table_that_fails_with(directory: &Path, message: &str) -> Option<PathBuf> {
    let scratch = tempfile::tempdir().ok()?;
    let db = rocksdb::DB::open_default(scratch.path()).ok()?;
    let fails = |path: &PathBuf| db.ingest_external_file(vec![path]).is_err_and(|e| message.contains(&e.into_string()));
    tables(directory).ok()?.into_iter().find(fails)
}

/// An I/O error may pass, so it counts only for this long. Damage counts until the database is closed.
const IO_ERROR_MEMORY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct FailedReads {
    has_damage: AtomicBool,
    last_io_error: Mutex<Option<Instant>>,
}

impl FailedReads {
    pub(super) fn are_present(&self) -> bool {
        let last_io_error = *self.last_io_error.lock().expect("no holder panics");
        self.has_damage.load(Ordering::Relaxed) || last_io_error.is_some_and(|at| at.elapsed() < IO_ERROR_MEMORY)
    }
}

impl Folder {
    pub(super) fn new(path: &Path, is_writable: bool) -> Folder {
        Folder { path: path.to_owned(), discarded: false.into(), is_writable, failed_reads: FailedReads::default() }
    }

    /// Converts the error of a read, and records damage for the next start.
    pub(super) fn read_error(&self, operation: &'static str, cause: rocksdb::Error) -> Error {
        let (path, kind) = (self.path.join(DAMAGE_NOTE), cause.kind());
        self.failed_reads.has_damage.fetch_or(kind == rocksdb::ErrorKind::Corruption, Ordering::Relaxed);
        if self.is_writable
            && kind == rocksdb::ErrorKind::Corruption
            && let Err(error) = fs::write(&path, format!("{cause}\n"))
        {
            tracing::warn!(path = %path.display(), %error, "engine: failed to record that a table is damaged");
        }
        let error = error(operation, cause);
        if kind == rocksdb::ErrorKind::IOError && !matches!(error, Error::NoSpace { .. }) {
            *self.failed_reads.last_io_error.lock().expect("no holder panics") = Some(Instant::now());
        }
        error
    }
}
