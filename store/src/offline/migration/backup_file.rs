//! Loads a backup in etcd's form or in ours.

use std::io;
use std::path::Path;

use crate::offline::migration::{self, Digest, Progress};
use crate::state::snapshot_file::{self, Error, Scope, Summary};
use crate::storage::engine::Engine;

pub(crate) fn load_with(
    path: &Path,
    engine: &dyn Engine,
    digest: Digest,
    progress: Option<Progress>,
) -> Result<Summary, Error> {
    if !migration::is_database(path) {
        snapshot_file::verify_contents(path)?;
        return snapshot_file::load_scope(path, engine, Scope::ALL);
    }
    let summary = migration::inspect(path, digest, progress).map_err(unusable(path))?.summary;
    migration::load_snapshot(path, engine, None, progress).map_err(unusable(path))?;
    Ok(summary)
}

/// Turns an error in etcd's form into the one that callers know.
pub(crate) fn unusable(path: &Path) -> impl FnOnce(migration::Error) -> Error {
    let file = path.display().to_string();
    move |error| match error {
        migration::Error::Engine(error) => Error::Engine(error),
        migration::Error::Io(source) => Error::File { operation: "read", file, source },
        error => Error::File { operation: "use", file, source: io::Error::new(io::ErrorKind::InvalidData, error) },
    }
}
