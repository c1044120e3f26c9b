//! The formats of retained logs, without I/O: the runtime's records, blocks of lines, and checksummed documents.
//!
//! `docs/design/disk-format.md` describes the bytes.

pub mod block;
pub mod document;
pub mod lines;
pub mod records;

/// The version of blocks and documents.
pub const VERSION: u32 = 1;

#[cfg(test)]
mod format_test;
