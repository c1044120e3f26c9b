//! Creates mount points and the working directory, and moves volumes into place, from inside a container.
//!
//! libcontainer mounts while the node's files are in reach, and then writes below the container's root by name. A volume that a
//! link leads onto that root, or one at `/dev`, would decide where those writes go. So libcontainer only stages the volumes.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::mount::MsFlags;
use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::mount::{MoveMountFlags, move_mount};

use crate::protocol::{STAGED_VOLUMES, Volume};
use crate::support::{Context, Result};

/// A link in `/proc` could lead to the node's files, so those are not followed.
fn open(name: &OsStr, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    fs::openat2(CWD, name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_MAGICLINKS)
}

/// Opens a name in the current directory, which is created if it is missing.
fn open_or_create(name: &OsStr, is_directory: bool) -> rustix::io::Result<OwnedFd> {
    let flags = if is_directory { OFlags::DIRECTORY } else { OFlags::empty() };
    let created = match open(name, flags) {
        Err(rustix::io::Errno::NOENT) if is_directory => fs::mkdir(name, Mode::from(0o755)),
        Err(rustix::io::Errno::NOENT) => fs::mknodat(CWD, name, FileType::RegularFile, Mode::from(0o644), 0),
        opened => return opened,
    };
    // Another container may have created it meanwhile, in a volume that they share.
    open(name, flags).map_err(|error| created.err().unwrap_or(error))
}

/// Creates and enters a directory.
pub(super) fn enter_directory(path: &Path) -> rustix::io::Result<()> {
    path.iter().try_for_each(|name| rustix::process::fchdir(open_or_create(name, true)?))
}

fn place(staged: &OwnedFd, name: &str, target: &Path) -> io::Result<()> {
    let source = fs::openat(staged, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let is_directory = FileType::from_raw_mode(fs::fstat(&source)?.st_mode).is_dir();
    enter_directory(target.parent().unwrap_or(target))?;
    let point = open_or_create(target.iter().next_back().unwrap_or_default(), is_directory)?;
    let (found, root) = (fs::fstat(&point)?, fs::stat("/")?);
    if (found.st_dev, found.st_ino) == (root.st_dev, root.st_ino) {
        return Err(io::Error::other("it is the container's root"));
    }
    // Each exec writes to `/proc/self` before it drops its capabilities.
    let is_proc = |file: &OwnedFd| fs::fstatfs(file).map(|found| found.f_type == fs::PROC_SUPER_MAGIC);
    if is_directory && is_proc(&point)? && !is_proc(&source)? {
        return Err(io::Error::other("it is inside /proc"));
    }
    move_mount(staged, name, &point, "", MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH)?;
    Ok(fs::unlinkat(staged, name, if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() })?)
}

/// Moves the staged volumes to their targets, in order.
pub(super) fn place_volumes(volumes: &[Volume]) -> Result<()> {
    if volumes.is_empty() {
        return Ok(());
    }
    // First, so that a volume that is nested in another does not appear on the node.
    for (index, volume) in volumes.iter().enumerate() {
        if let Some(flags) = volume.propagation {
            let path = Path::new(STAGED_VOLUMES).join(index.to_string());
            crate::mount::change(&path, MsFlags::from_bits_truncate(flags as _))?;
        }
    }
    let staged = open(STAGED_VOLUMES.as_ref(), OFlags::DIRECTORY).context("failed to find the volumes")?;
    let devices = open("/dev".as_ref(), OFlags::DIRECTORY).context("failed to open /dev")?;
    for (index, Volume { target, .. }) in volumes.iter().enumerate() {
        place(&staged, &index.to_string(), target).context(format!("failed to mount a volume at {target:?}"))?;
    }
    fs::unlinkat(devices, STAGED_VOLUMES.trim_start_matches("/dev/"), AtFlags::REMOVEDIR)
        .context(format!("failed to remove {STAGED_VOLUMES}"))
}
