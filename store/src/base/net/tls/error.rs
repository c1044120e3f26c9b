//! What can be wrong with certificates, keys and lists.

use std::io;
use std::path::PathBuf;

use crate::base::config::Invalid;

/// TLS settings that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}\n  why: {source}\n  try: the path of a readable file; if permission is denied, `chown` to the member's user", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// A file does not hold what it should.
    #[error("cannot use {}\n  why: {why}\n  try: {remedy}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
        /// What it should be.
        remedy: &'static str,
    },
    /// A self-signed certificate cannot be made or kept.
    #[error("cannot generate a self-signed certificate in {}\n  why: {why}\n  try: a writable data directory", folder.display())]
    SelfSigned {
        /// Where it is kept.
        folder: PathBuf,
        /// Why not.
        why: String,
    },
    /// Cipher suites or versions that cannot be.
    #[error(transparent)]
    Setting(#[from] Invalid),
}

impl Error {
    pub(super) fn content(path: &std::path::Path, why: impl ToString, remedy: &'static str) -> Error {
        Error::Content { path: path.to_owned(), why: why.to_string(), remedy }
    }
}
