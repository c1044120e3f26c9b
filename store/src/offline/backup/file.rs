//! Verifies and loads a backup in either form: etcd's snapshot, which `Maintenance.Snapshot` streams, or a
//! [`snapshot_file`], which release 469ad0c streamed. All calls block.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::offline::migration::backup_file::{load_with, unusable};
use crate::offline::migration::{self, DatabaseStatus, Digest, Progress};
use crate::state::snapshot_file::{self, Error, Summary};
use crate::storage::engine::Engine;

/// What a verified backup holds.
#[derive(Clone, Debug)]
pub enum Status {
    /// A snapshot in etcd's form, or a copy of etcd's database.
    Etcd(DatabaseStatus),
    /// A [`snapshot_file`].
    Fairlead(Summary),
}

/// Verifies the checksums of the backup at `path`, and that no revision is missing from it. In the summary of etcd's form,
/// the cluster id is 0, and all versions of keys count as `Family::History`.
///
/// # Errors
/// As [`snapshot_file::verify_contents`]. Whatever is wrong with etcd's form is the source of an [`Error::File`].
pub fn verify(path: &Path) -> Result<Summary, Error> {
    if migration::is_database(path) {
        return Ok(migration::inspect(path, Digest::Required, None).map_err(unusable(path))?.summary);
    }
    snapshot_file::verify_contents(path)
}

/// Like [`verify`], but it also accepts a copy of etcd's database, which has no SHA-256, and a pipe.
///
/// # Errors
/// As [`verify`].
pub fn status(path: &Path, progress: Option<Progress>) -> Result<Status, Error> {
    let is_stream = path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
    let copy = is_stream.then(|| copy_of(path)).transpose().map_err(|error| unusable(path)(error.into()))?;
    let file = copy.as_ref().map_or(path, |copy| copy.path());
    if migration::is_database(file) {
        return migration::status(file, progress).map(Status::Etcd).map_err(unusable(path));
    }
    snapshot_file::verify_contents(file).map(Status::Fairlead)
}

fn copy_of(stream: &Path) -> io::Result<tempfile::NamedTempFile> {
    let mut copy = tempfile::NamedTempFile::new()?;
    io::copy(&mut File::open(stream)?, &mut copy)?;
    Ok(copy)
}

/// Verifies the backup at `path` and loads its keys, history, leases and auth into the empty `engine`.
///
/// # Errors
/// As [`verify`] and [`either_form::load`](super::either_form::load). The engine must be discarded then.
pub fn load(path: &Path, engine: &dyn Engine) -> Result<Summary, Error> {
    load_with(path, engine, Digest::Required, None)
}
