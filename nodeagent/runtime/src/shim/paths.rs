//! Creates mount points and the working directory, and moves volumes into place, from inside a container.
//!
//! libcontainer mounts while the node's files are in reach, and then writes below the container's root by name. A volume that a
//! link leads onto that root, or one at `/dev`, would decide where those writes go. So libcontainer only stages the volumes.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use nix::mount::MsFlags;
use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, move_mount};

use crate::protocol::{STAGED_VOLUMES, Volume};
use crate::support::{Context, Result};

/// How many links to missing files one path may pass through.
const MAX_LINKS: u32 = 40;

/// A link in `/proc` could lead to the node's files, so those are not followed.
fn open(name: &OsStr, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    fs::openat2(CWD, name, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_MAGICLINKS)
}

/// Opens a name in the current directory. If it is missing, or a link to something missing, that is created.
fn open_or_create_name(name: &OsStr, is_directory: bool, links_left: &mut u32) -> io::Result<OwnedFd> {
    let flags = if is_directory { OFlags::DIRECTORY } else { OFlags::empty() };
    match open(name, flags) {
        Err(Errno::NOENT) => {}
        opened => return Ok(opened?),
    }
    let created = match std::fs::read_link(name) {
        Ok(target) => {
            *links_left = links_left.checked_sub(1).ok_or(Errno::LOOP)?;
            return open_or_create(&target, is_directory, links_left);
        }
        Err(_) if is_directory => fs::mkdir(name, Mode::from(0o755)),
        Err(_) => fs::mknodat(CWD, name, FileType::RegularFile, Mode::from(0o644), 0),
    };
    // Another container may have created it meanwhile, in a volume that they share.
    Ok(open(name, flags).map_err(|error| created.err().unwrap_or(error))?)
}

/// Opens a path, and creates what is missing of it. It changes the current directory.
fn open_or_create(path: &Path, is_directory: bool, links_left: &mut u32) -> io::Result<OwnedFd> {
    let mut names = path.iter();
    let last = names.next_back().unwrap_or_default();
    for name in names {
        rustix::process::fchdir(open_or_create_name(name, true, links_left)?)?;
    }
    open_or_create_name(last, is_directory, links_left)
}

/// Creates and enters a directory.
pub(super) fn enter_directory(path: &Path) -> io::Result<()> {
    Ok(rustix::process::fchdir(open_or_create(path, true, &mut { MAX_LINKS })?)?)
}

/// A volume that contains the bundle has copies of the volumes that were staged before it. Their staging points stay, empty.
fn remove_staging_point(directory: &OwnedFd, name: &str, is_directory: bool) -> io::Result<()> {
    match fs::unlinkat(directory, name, if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() }) {
        Err(Errno::BUSY | Errno::NOTEMPTY) => Ok(()),
        result => Ok(result?),
    }
}

fn place(staged: &OwnedFd, name: &str, target: &Path, users: Option<&File>) -> io::Result<()> {
    let source = fs::openat(staged, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let is_directory = FileType::from_raw_mode(fs::fstat(&source)?.st_mode).is_dir();
    let point = open_or_create(target, is_directory, &mut { MAX_LINKS })?;
    let (found, root) = (fs::fstat(&point)?, fs::stat("/")?);
    if (found.st_dev, found.st_ino) == (root.st_dev, root.st_ino) {
        return Err(io::Error::other("it is the container's root"));
    }
    // In each exec, libcontainer may use `/proc/self` before the capabilities are dropped.
    let is_proc = |file: &OwnedFd| fs::fstatfs(file).map(|found| found.f_type == fs::PROC_SUPER_MAGIC);
    if is_directory && is_proc(&point)? && !is_proc(&source)? {
        return Err(io::Error::other("it is inside /proc"));
    }
    if let Some(users) = users {
        let copy = crate::user_namespace::mapped_copy(staged, name.as_ref(), users)?;
        move_mount(
            copy,
            "",
            &point,
            "",
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH,
        )?;
        rustix::process::fchdir(staged)?;
        rustix::mount::unmount(name, rustix::mount::UnmountFlags::DETACH)?;
    } else {
        move_mount(staged, name, &point, "", MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH)?;
    }
    remove_staging_point(staged, name, is_directory)
}

/// Moves the staged volumes to their targets, in order.
pub(super) fn place_volumes(volumes: &[Volume], users: Option<&File>) -> Result<()> {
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
    for (index, Volume { target, is_mapped, .. }) in volumes.iter().enumerate() {
        place(&staged, &index.to_string(), target, users.filter(|_| *is_mapped))
            .context(format!("failed to mount a volume at {target:?}"))?;
    }
    remove_staging_point(&devices, STAGED_VOLUMES.trim_start_matches("/dev/"), true)
        .context(format!("failed to remove {STAGED_VOLUMES}"))
}
