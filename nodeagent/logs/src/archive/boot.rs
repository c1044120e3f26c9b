//! Notices that the machine went down while logs were being collected, which loses what was not yet on the disk.
//!
//! While an archive is open, a link in its directory names the kernel's boot ID. A crash of the agent alone leaves the same ID.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::files;

pub(super) const RUNNING: &str = "running";

fn boot_id() -> PathBuf {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").as_deref().map_or("unknown", str::trim).into()
}

pub(super) fn was_interrupted(directory: &Path) -> bool {
    fs::read_link(directory.join(RUNNING)).is_ok_and(|id| id != boot_id())
}

pub(super) fn mark_running(directory: &Path) -> io::Result<()> {
    let link = directory.join(RUNNING);
    if fs::read_link(&link).is_ok_and(|id| id == boot_id()) {
        return Ok(());
    }
    files::create_parent(&link)?;
    mark_stopped(directory);
    symlink(boot_id(), link)?;
    fs::File::open(directory)?.sync_all()
}

/// A link that stays causes only a needless warning.
pub(super) fn mark_stopped(directory: &Path) {
    drop(fs::remove_file(directory.join(RUNNING)));
}
