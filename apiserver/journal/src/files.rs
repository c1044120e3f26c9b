//! A log's directory: one file for each segment, named by its first position.
//!
//! A file is a series of frames: length, CRC-32C, and a piece of the segment that ends with a mark. Frames are not synced, so
//! that they never compete with the store's syncs. What a crash loses has no mark, and so becomes a gap.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

/// The number is the format's version.
const SUFFIX: &str = ".journal1";
/// Holds the last position after a clean stop: the time until the next start is no gap.
const STOPPED: &str = "stopped";
const HEAD_BYTES: usize = 8;

#[derive(Debug)]
pub(crate) struct Files(pub(crate) PathBuf);

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// The payloads, up to the first frame that is incomplete or damaged.
pub(crate) fn unframe(mut file: &[u8]) -> Vec<u8> {
    let mut segment = Vec::with_capacity(file.len());
    while let Some((length, rest)) = file.split_first_chunk()
        && let Some((checksum, rest)) = rest.split_first_chunk()
        && let Some((payload, rest)) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        && !payload.is_empty()
        && crc32c::crc32c(payload) == u32::from_le_bytes(*checksum)
    {
        segment.extend_from_slice(payload);
        file = rest;
    }
    segment
}

impl Files {
    fn path(&self, start: u64) -> PathBuf {
        self.0.join(format!("{start}{SUFFIX}"))
    }

    /// The first position and the size of each segment, oldest first.
    pub(crate) fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        create_directory(&self.0)?;
        let mut segments = Vec::new();
        for file in fs::read_dir(&self.0)? {
            let file = file?;
            if let Some(start) = file.file_name().to_str().and_then(|name| position(name.strip_suffix(SUFFIX)?)) {
                segments.push((start, file.metadata()?.len()));
            }
        }
        segments.sort_unstable();
        Ok(segments)
    }

    /// The position of a clean stop. It is removed durably, so that it cannot hide a crash of this process.
    pub(crate) fn take_stop(&self) -> io::Result<Option<u64>> {
        let text = match fs::read(self.0.join(STOPPED)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        fs::remove_file(self.0.join(STOPPED))?;
        File::open(&self.0)?.sync_all()?;
        Ok(position(&String::from_utf8_lossy(&text)))
    }

    pub(crate) fn write_stop(&self, position: u64) -> io::Result<()> {
        fs::write(self.0.join(STOPPED), position.to_string())
    }

    /// Writes a frame at `offset` and returns where it ends. A failed write can be repeated.
    pub(crate) fn write(&self, start: u64, offset: u64, payload: &[u8]) -> io::Result<u64> {
        if offset == 0 {
            create_directory(&self.0)?;
        }
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        let frame = [&length.to_le_bytes(), &crc32c::crc32c(payload).to_le_bytes(), payload].concat();
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.path(start))?
            .write_all_at(&frame, offset)?;
        Ok(offset + (HEAD_BYTES + payload.len()) as u64)
    }

    /// The intact part of a segment. The reader reports the rest as a gap.
    pub(crate) fn read(&self, start: u64) -> Vec<u8> {
        fs::read(self.path(start)).map(|file| unframe(&file)).unwrap_or_default()
    }

    pub(crate) fn remove(&self, start: u64) -> io::Result<()> {
        fs::remove_file(self.path(start))
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}

fn position(text: &str) -> Option<u64> {
    text.parse::<i64>().ok()?.try_into().ok()
}
