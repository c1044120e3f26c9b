//! Notices that the machine may have lost power while containers ran, which loses what was not yet on the disk.
//!
//! A link in the archive's directory names the kernel's boot ID. Containers outlive the agent, so only an orderly shutdown of the
//! whole machine removes it. A restart of the agent alone finds the same ID.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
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
    files::if_present(fs::remove_file(&link))?;
    symlink(boot_id(), link)?;
    fs::File::open(directory)?.sync_all()
}

/// Whether the machine is shutting down in order, which syncs its disks. Only systemd tells.
pub(super) fn is_shutting_down() -> bool {
    let state = || Command::new("systemctl").arg("is-system-running").output();
    Path::new("/run/systemd/system").exists() && state().is_ok_and(|output| output.stdout == b"stopping\n")
}

/// A link that stays causes only a needless warning.
pub(super) fn mark_shut_down(directory: &Path) {
    drop(fs::remove_file(directory.join(RUNNING)));
}
