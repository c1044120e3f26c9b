//! The functions of [`snapshot_file`] that also take a file in etcd's form.

use std::path::Path;

use crate::offline::migration;
use crate::state::snapshot_file::{self, Error, Header, Reader, Scope, Summary};
use crate::storage::engine::Engine;

/// Reads the header of the snapshot at `path`: cheap, and all that is known to be sound then is the header.
///
/// # Errors
/// [`Error::File`], [`Error::Foreign`], [`Error::Version`], [`Error::Damaged`].
pub fn read_header(path: &Path) -> Result<Header, Error> {
    if migration::is_database(path) {
        return Ok(super::verify(path)?.header);
    }
    Ok(Reader::open(path)?.header().clone())
}

/// Reads the whole snapshot at `path` and checks its form and checksums; [`snapshot_file::verify_contents`] also checks the state in it.
///
/// # Errors
/// As [`Reader::drain`].
pub fn verify(path: &Path) -> Result<Summary, Error> {
    if migration::is_database(path) {
        return super::verify(path);
    }
    Reader::open(path)?.drain(|_| Ok(()))
}

/// Loads the snapshot at `path` into `engine`, which must hold nothing but the stamp of its form, and returns once all of it is
/// durable.
///
/// Checking and writing go together, in one pass: after an error the engine holds a part of what may be garbage, and its
/// folder must be removed. So load beside the state in use, and swap afterwards.
///
/// # Errors
/// As [`Reader::drain`]; [`Error::NotEmpty`]; [`Error::StateForm`]; [`Error::Engine`].
pub fn load(path: &Path, engine: &dyn Engine) -> Result<Summary, Error> {
    if migration::is_database(path) {
        return super::load(path, engine);
    }
    snapshot_file::load_scope(path, engine, Scope::ALL)
}
