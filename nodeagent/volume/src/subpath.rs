//! Paths inside a volume, whose links the pod controls. The kernel resolves them beneath the volume, and what is mounted is the
//! open descriptor, so swapping a link in between changes nothing.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, fchmod, mkdirat, openat2};
use rustix::io::Errno;
use rustix::mount::{mount_bind, mount_bind_recursive};

use crate::mounts::remove_tree;
use crate::options::Flags;

fn open_beneath(root: &File, path: &Path, flags: OFlags) -> io::Result<File> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    // The kernel asks for a retry when a rename or a mount happens anywhere while it resolves `..`.
    for _ in 0..32 {
        match openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
            Err(Errno::AGAIN) => {}
            Err(Errno::XDEV) => {
                return Err(io::Error::other(format!("{} leads outside of the volume", path.display())));
            }
            opened => return Ok(opened?.into()),
        }
    }
    Err(Errno::AGAIN.into())
}

/// Opens a path in a volume, creating missing directories with the mode of the volume if `may_create`.
fn open_or_create(volume: &Path, sub_path: &Path, may_create: bool) -> io::Result<File> {
    if !sub_path.components().all(|each| matches!(each, Component::Normal(_) | Component::CurDir)) {
        return Err(io::Error::other(format!(
            "subPath {} must be relative and must not contain '..'",
            sub_path.display()
        )));
    }
    let root = File::open(volume)?;
    let mode = Mode::from_raw_mode(root.metadata()?.mode() & 0o7777);
    let (mut current, mut prefix) = (root.try_clone()?, PathBuf::new());
    for name in sub_path {
        prefix.push(name);
        current = match open_beneath(&root, &prefix, OFlags::PATH) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && may_create => {
                mkdirat(&current, name, mode)
                    .or_else(|error| if error == Errno::EXIST { Ok(()) } else { Err(error) })?;
                let created = open_beneath(&root, &prefix, OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
                fchmod(&created, mode)?;
                created
            }
            opened => opened?,
        };
    }
    Ok(current)
}

/// Bind-mounts a path inside a volume on `target`, replacing what was mounted there. The empty path is the whole volume, with
/// the mounts in it.
pub(crate) fn bind_sub_path(volume: &Path, sub_path: &Path, target: &Path, flags: Flags) -> io::Result<()> {
    let source = open_or_create(volume, sub_path, !flags.is_read_only())?;
    remove_tree(target)?;
    fs::create_dir_all(target.parent().unwrap_or(target))?;
    if source.metadata()?.is_dir() {
        fs::create_dir(target)?;
    } else {
        File::create(target)?;
    }
    let bind = if sub_path.as_os_str().is_empty() { mount_bind_recursive } else { mount_bind };
    bind(format!("/proc/self/fd/{}", source.as_raw_fd()), target)?;
    if flags.need_own_mount() { flags.apply(target) } else { Ok(()) }
}

/// Reads a regular file of at most `limit` bytes inside a volume.
///
/// # Errors
/// If the path leads outside of the volume, or is not such a file.
pub fn read_beneath(volume: &Path, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    // Opening a device or a pipe has effects, so the type is checked on a descriptor that opens nothing.
    let found = open_beneath(&File::open(volume)?, path, OFlags::PATH)?;
    let metadata = found.metadata()?;
    if !metadata.is_file() || metadata.len() > limit {
        return Err(io::Error::other(format!("{} is not a regular file of at most {limit} bytes", path.display())));
    }
    let mut data = Vec::new();
    File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?.take(limit).read_to_end(&mut data)?;
    Ok(data)
}
