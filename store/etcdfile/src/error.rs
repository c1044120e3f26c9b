//! Why a file cannot be read. The caller adds the file's name, except for the log, which has several.

use std::io;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The operating system reported an error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has another format.
    #[error("it is not {expected}: {reason}")]
    Foreign {
        /// The format that was expected.
        expected: &'static str,
        /// What shows that it has another.
        reason: &'static str,
    },
    /// The file ends before its data does.
    #[error("it is truncated: it has {found} bytes, and its header requires {required}")]
    Truncated {
        /// Its size.
        found: u64,
        /// The smallest size that its header allows.
        required: u64,
    },
    /// A page of a database is invalid.
    #[error("page {page} is damaged: {reason}")]
    Page {
        /// The page's id.
        page: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A record of the write-ahead log is invalid, or a file of it is missing.
    #[error("WAL file {file} is damaged at offset {offset}: {reason}")]
    Wal {
        /// The file's name.
        file: String,
        /// Where the record starts.
        offset: u64,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// A checksum over the whole file does not match.
    #[error("it is damaged: its {0} does not match its contents")]
    Checksum(&'static str),
}
