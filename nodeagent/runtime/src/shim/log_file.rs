//! A container's log file. Output that cannot be written is lost, so that the container goes on, and the log reports the gap.
//!
//! Space is allocated ahead of the entries. So a full disk cuts no entry in two, and leaves room for that report.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use fairlead_cri::log_gap;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::log::timestamp;
use crate::support::{Context, Result};

/// Room for the reports at both ends of a gap.
const REPORT_BYTES: u64 = 512;
const PAGE_BYTES: u64 = 4096;
/// The file grows by an eighth at a time, up to this.
const GROWTH_BYTES_MAX: u64 = 1 << 20;

pub(super) struct LogFile {
    pub(super) path: PathBuf,
    file: File,
    /// The bytes that are allocated after the end of the file.
    room: u64,
    /// During a gap, how many lines it has.
    lost_lines: Option<usize>,
    /// A failed write may have left a part of an entry.
    is_torn: bool,
}

fn open(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).mode(0o640).open(path)
}

fn count_lines(entries: &[u8]) -> usize {
    let ends_line = |entry: &&[u8]| entry.splitn(4, |byte| *byte == b' ').nth(2) == Some(b"F");
    entries.split(|byte| *byte == b'\n').filter(ends_line).count()
}

impl LogFile {
    pub(super) fn open(path: PathBuf) -> Result<LogFile> {
        let file = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| open(&path));
        let file = file.context(format!("failed to open the log file {}", path.display()))?;
        let mut log = LogFile { path, file, room: 0, lost_lines: None, is_torn: false };
        // The first write reports a failure.
        drop(log.reserve(0));
        Ok(log)
    }

    pub(super) fn write(&mut self, entries: &[u8]) {
        if entries.is_empty() {
            return;
        }
        let written = self.reserve(entries.len()).and_then(|()| self.end_gap()).and_then(|()| self.append(entries));
        if let Err(error) = written {
            if self.lost_lines.is_none() {
                drop(self.report(&format!("the log cannot be written: {error}")));
            }
            *self.lost_lines.get_or_insert(0) += count_lines(entries);
        }
    }

    /// Reports an open gap, and frees the unused space.
    pub(super) fn close(mut self) {
        drop(self.end_gap());
        drop(self.file.metadata().and_then(|metadata| self.file.set_len(metadata.len())));
    }

    /// For the container's exit. While it runs, the agent reports a deleted file.
    pub(super) fn finish(mut self) {
        if self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0 && metadata.len() > 0)
            && let Ok(file) = open(&self.path)
        {
            self.file = file;
            drop(self.report("the log file was deleted"));
        }
        self.close();
    }

    fn reserve(&mut self, bytes: usize) -> io::Result<()> {
        let needed = bytes as u64 + REPORT_BYTES + self.lost_lines.map_or(0, |_| REPORT_BYTES);
        if self.room >= needed {
            return Ok(());
        }
        let size = self.file.metadata()?.len();
        let allocate = |bytes: u64| {
            let room = (size + bytes).next_multiple_of(PAGE_BYTES) - size;
            fallocate(&self.file, FallocateFlags::KEEP_SIZE, size, room).map(|()| room)
        };
        self.room = match allocate(needed + (size / 8).min(GROWTH_BYTES_MAX)).or_else(|_| allocate(needed)) {
            Ok(room) => room,
            Err(error @ (Errno::NOSPC | Errno::DQUOT)) => return Err(error.into()),
            // The file system cannot allocate ahead, and a write shows whether there is room.
            Err(_) => u64::MAX,
        };
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.room = self.room.saturating_sub(bytes.len() as u64);
        if std::mem::replace(&mut self.is_torn, true) {
            self.file.write_all(b"\n")?;
        }
        self.file.write_all(bytes)?;
        self.is_torn = false;
        Ok(())
    }

    fn report(&mut self, cause: &str) -> io::Result<()> {
        self.append(log_gap(&timestamp(), cause).as_bytes())
    }

    fn end_gap(&mut self) -> io::Result<()> {
        if let Some(count) = self.lost_lines {
            self.report(&format!("{count} lines could not be written"))?;
            self.lost_lines = None;
        }
        Ok(())
    }
}
