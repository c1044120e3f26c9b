//! A snapshot as the files of a RocksDB checkpoint, so that neither side rewrites a row. All calls block.
//!
//! ```text
//! state/outgoing-*/  ── offer ─▶  state/incoming/ ── verified, renamed ─▶  state/gen-N/
//!                    ◀─ held ──
//!                    ── pieces ▶
//! ```
//! `incoming` outlasts a broken transfer and a restart. Nothing in it is trusted: a file is continued only if its checksum equals
//! that of the sender's first bytes, and the whole state is checked before it becomes a generation.

#[cfg(test)]
mod files_test;
mod receive;
mod send;

use std::fs::File;
use std::io::{self, Read};

pub(crate) use receive::{Parts, Rejection};
pub(crate) use send::Checkpoint;

/// Bytes of one piece.
const PIECE_BYTES: usize = 256 << 10;

/// Whether a database needs a file of this name. It cannot be a path.
fn is_needed(name: &str) -> bool {
    let number = name.strip_suffix(".sst").or(name.strip_prefix("MANIFEST-")).unwrap_or_default();
    name == "CURRENT" || ((1..=20).contains(&number.len()) && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The CRC-32C of the next `bytes` of `file`.
fn checksum(file: &mut File, mut bytes: u64) -> io::Result<u32> {
    let (mut buffer, mut crc) = (vec![0; bytes.min(PIECE_BYTES as u64) as usize], 0);
    while bytes > 0 {
        let piece = &mut buffer[..bytes.min(PIECE_BYTES as u64) as usize];
        file.read_exact(piece)?;
        crc = crc32c::crc32c_append(crc, piece);
        bytes -= piece.len() as u64;
    }
    Ok(crc)
}
