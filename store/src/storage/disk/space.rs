//! The check of free space that comes before a large file is written.
//!
//! It is advisory: it reserves nothing, and passes if the file system reports no size, as some FUSE mounts do.

use std::fs::File;
use std::io;

use crate::base::simulated;

const MIB: u64 = 1 << 20;

/// Checks that the file system of `file` has `bytes` free. The error names `purpose`, such as "a backup".
///
/// # Errors
/// [`io::ErrorKind::StorageFull`], with the needed and the free size.
pub fn require_space(file: &File, bytes: u64, purpose: &str) -> io::Result<()> {
    let Some(device) = rustix::fs::fstatvfs(file).ok().filter(|device| device.f_blocks > 0) else { return Ok(()) };
    require_within(simulated::free_bytes(device.f_bavail.saturating_mul(device.f_frsize)), bytes, purpose)
}

pub(super) fn require_within(free: u64, bytes: u64, purpose: &str) -> io::Result<()> {
    if bytes <= free {
        return Ok(());
    }
    // `files::failed` and the commands recognize a full disk by the first three words.
    let (needed, free) = (bytes.div_ceil(MIB), free / MIB);
    let message = format!("no space left for {purpose}: it needs {needed} MiB, and the disk has {free} MiB free");
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_exceeds_the_free_space_is_rejected_with_both_sizes() {
        assert!(require_within(3 * MIB, 3 * MIB, "a copy").is_ok());
        let error = require_within(3 * MIB, 3 * MIB + 1, "a copy").unwrap_err();
        assert_eq!(error.to_string(), "no space left for a copy: it needs 4 MiB, and the disk has 3 MiB free");
        assert_eq!(crate::base::files::failed(error).kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn require_space_queries_the_file_system() {
        let file = tempfile::tempfile().unwrap();
        assert_eq!([1, u64::MAX].map(|bytes| require_space(&file, bytes, "a copy").is_ok()), [true, false]);
    }
}
