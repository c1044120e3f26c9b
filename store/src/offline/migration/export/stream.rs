//! Writes a backup's database in order, so that sending one needs no file.
//!
//! The first pages of a database name its root and its size, which are known only at its end. So the database is laid out
//! twice: once to learn those pages, and once to send it.

use std::io::{self, Seek, SeekFrom, Write};

use super::{Purpose, write_backup};
use crate::storage::engine::Snapshot;

/// A database that has been laid out.
pub(crate) struct StreamedExport<'a> {
    state: &'a dyn Snapshot,
    bytes: u64,
    /// What the writer puts at the beginning, after all else.
    head: Vec<u8>,
}

impl<'a> StreamedExport<'a> {
    /// Reads all keys, and the history. Blocks.
    pub(crate) fn of(state: &'a dyn Snapshot) -> io::Result<StreamedExport<'a>> {
        let mut layout = InOrder { out: &mut io::sink(), known_head: &[], bytes: 0, head: None };
        write_backup(state, Purpose::BackupLayout, &mut layout)?;
        Ok(StreamedExport { state, bytes: layout.bytes, head: layout.head.unwrap_or_default() })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Writes the database, without its digest. Blocks.
    pub(crate) fn write(self, out: &mut dyn Write) -> io::Result<()> {
        let mut written = InOrder { out, known_head: &self.head, bytes: 0, head: None };
        write_backup(self.state, Purpose::Backup, &mut written)?;
        if written.bytes != self.bytes || written.head.as_ref() != Some(&self.head) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the database differs from its layout"));
        }
        Ok(())
    }
}

/// Passes bytes on, with `known_head` in place of the first. Keeps what is written after a rewind.
struct InOrder<'a> {
    out: &'a mut dyn Write,
    known_head: &'a [u8],
    bytes: u64,
    head: Option<Vec<u8>>,
}

impl Write for InOrder<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(head) = &mut self.head {
            return head.write(bytes);
        }
        let (known, later) = self.known_head.split_at(self.known_head.len().min(bytes.len()));
        self.out.write_all(known)?;
        self.out.write_all(&bytes[known.len()..])?;
        (self.known_head, self.bytes) = (later, self.bytes + bytes.len() as u64);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl Seek for InOrder<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        if to != SeekFrom::Start(0) || self.head.replace(Vec::new()).is_some() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "a streamed database can only be rewound, once"));
        }
        Ok(0)
    }
}
