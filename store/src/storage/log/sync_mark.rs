//! The sync mark: how far the log was synced, written after each sync and before its acknowledgement.
//!
//! No record vouches for the last group until the next one is written, so damage there looks like a torn write. This file tells
//! them apart at the cost of one write to the page cache. It is never synced: it is exact after a crash of the process, and
//! after a power cut it may be behind the log or invalid, but never ahead. An absent or invalid file proves nothing.
//!
//! The content is one `Mark` record at position zero, whose id holds the segment's number and the offset.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::disk::{Buffer, Disk};
use super::record::{self, HEADER_BYTES, Header, Kind, Position};
use super::{Error, LogId};

/// It sorts before the segments, so that a copy of a running member in the order of names has no mark beyond them.
const NAME: &str = "0000000000000000.mark";
const POSITION: Position = Position { segment: 0, offset: 0 };

/// Every byte of the log before this point was durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncMark {
    pub(super) life: u32,
    pub(super) segment: u64,
    pub(super) offset: u64,
}

pub(super) fn is_named(name: &str) -> bool {
    name == NAME
}

pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<SyncMark>, Error> {
    if !disk.is_file_system() {
        return Ok(None);
    }
    let (path, mut bytes) = (dir.join(NAME), [0; HEADER_BYTES]);
    match File::open(&path).and_then(|mut file| file.read_exact(&mut bytes)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => {
            return Ok(None);
        }
        read => read.map_err(Error::io("read", path))?,
    }
    let Ok(Header { id: Some(id), life, .. }) = record::peek(&bytes, POSITION) else { return Ok(None) };
    Ok(Some(SyncMark { life, segment: id.term, offset: id.index }))
}

/// Updates the file. A failure only weakens the check at the next start, so it does not stop the log.
pub(super) struct MarkWriter {
    file: Option<File>,
    buffer: Buffer,
}

impl MarkWriter {
    /// Empties the file, because the log may continue below the old mark. Without syncs it stays empty.
    pub(super) fn open(disk: &dyn Disk, dir: &Path) -> MarkWriter {
        let path = dir.join(NAME);
        let warn = |error: &io::Error| tracing::warn!(path = %path.display(), %error, "cannot create the sync mark");
        let file = disk.is_file_system().then(|| File::create(&path).inspect_err(warn).ok()).flatten();
        MarkWriter { file, buffer: Buffer::default() }
    }

    pub(super) fn write(&mut self, mark: SyncMark) {
        let Some(file) = &self.file else { return };
        let id = Some(LogId { term: mark.segment, index: mark.offset });
        self.buffer.resize(0);
        record::encode(Header { kind: Kind::Mark, id, life: mark.life, synced: 0 }, &[], POSITION, &mut self.buffer);
        if let Err(error) = file.write_all_at(self.buffer.as_slice(), 0) {
            tracing::debug!(%error, "cannot write the sync mark");
        }
    }
}
