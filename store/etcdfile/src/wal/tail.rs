//! Reads the log of a running etcd, record by record, as it grows. No file stays open between two reads, and none is locked.

use std::path::{Path, PathBuf};

use super::frames::{CRC_RECORD, Frames, Resumption, Segment};
use super::{ENTRY_RECORD, METADATA_RECORD, Owner, Position, SNAPSHOT_RECORD, STATE_RECORD, decode, file_with, files};
use crate::Error;
use crate::raftpb::{Entry, HardState};

/// A record of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Written {
    /// At the beginning of every file.
    Owner(Owner),
    /// It replaces the entries from its index on.
    Entry(Entry),
    /// The term, vote and commit index.
    State(HardState),
    /// One that the member has taken, or received from its leader.
    Snapshot(Position),
}

/// A position in a growing log.
pub struct Tail {
    directory: PathBuf,
    sequence: u64,
    at: Resumption,
    is_at_end: bool,
}

impl Tail {
    /// Begins at the start of the file in `directory` that has, or will have, the entry `index`.
    ///
    /// # Errors
    /// [`Error::Wal`] if that file has been purged; [`Error::Io`].
    pub fn open(directory: &Path, index: u64) -> Result<Tail, Error> {
        let sequence = file_with(directory, index)?.ok_or_else(|| purged(directory))?;
        Ok(Tail { directory: directory.to_owned(), sequence, at: Resumption::default(), is_at_end: false })
    }

    /// Whether the last read has returned all that was written.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// The next complete records, until they have `bytes`. In the newest file, damage cannot be told from a write that is in
    /// progress: the log ends before it.
    ///
    /// # Errors
    /// [`Error::Wal`] if a file is damaged or has been purged; [`Error::Io`].
    pub fn read(&mut self, bytes: usize) -> Result<Vec<Written>, Error> {
        // Listed first: a file that has a successor is complete.
        let mut listed = files(&self.directory)?;
        listed.retain(|(sequence, _)| *sequence >= self.sequence);
        if listed.first().is_none_or(|(first, _)| *first != self.sequence) {
            return Err(purged(&self.directory));
        }
        let segments: Vec<_> = listed.into_iter().map(|(_, path)| Segment::File(path)).collect();
        let mut frames = Frames::resume(&segments, self.at)?.growing(true);
        let (mut records, mut read) = (Vec::new(), 0);
        while read < bytes
            && let Some(record) = frames.next()?
        {
            read += record.data.len() + size_of::<Written>();
            records.push(match record.kind {
                CRC_RECORD => continue,
                METADATA_RECORD => Written::Owner(decode(record, &frames)?),
                ENTRY_RECORD => Written::Entry(decode(record, &frames)?),
                STATE_RECORD => Written::State(decode(record, &frames)?),
                SNAPSHOT_RECORD => Written::Snapshot(decode(record, &frames)?),
                _ => return Err(frames.damaged("a record has an unknown type")),
            });
        }
        self.sequence += (segments.len() - frames.files_left()) as u64;
        (self.at, self.is_at_end) = (frames.resumption(), read < bytes);
        Ok(records)
    }
}

fn purged(directory: &Path) -> Error {
    Error::Io(std::io::Error::other(format!("{} no longer has the WAL file to read next", directory.display())))
}
