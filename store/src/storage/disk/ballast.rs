//! `member/BALLAST`: space that is kept for the next start, because RocksDB writes new files whenever it is opened.
//!
//! Best effort: another program may take the space first, and some file systems cannot allocate ahead. The content is never read.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

pub(super) const NAME: &str = "BALLAST";

/// Several times RocksDB's manifest, options and info log.
const BYTES: u64 = 2 << 20;

/// Allocated at once, so that a nearly full disk gives what it has.
const STEP_BYTES: usize = 64 << 10;

/// The ballast's space is free until this is dropped.
pub(crate) struct Released(Option<PathBuf>);

impl Released {
    pub(super) fn new(path: Option<PathBuf>) -> Released {
        if let Some(path) = &path
            && let Err(error) = File::create(path)
        {
            tracing::warn!(path = %path.display(), %error, "cannot release the space that was kept for this start");
        }
        Released(path)
    }
}

impl Drop for Released {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            fill(path);
        }
    }
}

/// Allocates as much of the ballast as fits. Blocks.
pub(super) fn fill(path: &Path) {
    if let Err(error) = allocate(path) {
        tracing::warn!(path = %path.display(), %error, "cannot keep all the space for a start on a full disk");
    }
}

fn allocate(path: &Path) -> io::Result<()> {
    let file = File::options().create(true).truncate(false).write(true).open(path)?;
    let step = |offset| fallocate(&file, FallocateFlags::empty(), offset, STEP_BYTES as u64);
    match (0..BYTES).step_by(STEP_BYTES).try_for_each(step) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        allocated => Ok(allocated?),
    }
}
