//! The mount table, mounting tmpfs, and removing directories that may contain mounts.

use std::ffi::{CString, OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};

/// Whether another file system is mounted on a directory.
pub(crate) fn is_own_file_system(directory: &Path) -> io::Result<bool> {
    Ok(fs::metadata(directory)?.dev() != fs::metadata(directory.join(".."))?.dev())
}

/// Whether anything is mounted on an entry of a directory, even a part of the same file system.
pub(crate) fn is_mount_point(directory: &Path, name: &OsStr) -> io::Result<bool> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match openat2(fs::File::open(directory)?, name, flags, Mode::empty(), ResolveFlags::NO_XDEV) {
        Err(Errno::XDEV) => Ok(true),
        opened => Ok(opened.map(|_| false)?),
    }
}

pub(crate) fn mount_tmpfs(directory: &Path, bytes: Option<i64>) -> io::Result<()> {
    let options = CString::new(bytes.map(|bytes| format!("size={bytes}")).unwrap_or_default())?;
    mount("tmpfs", directory, "tmpfs", MountFlags::NODEV, options.as_c_str())
        .map_err(|error| io::Error::other(format!("cannot mount tmpfs on {}: {error}", directory.display())))
}

/// The kernel writes these four characters of a path in octal.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::new();
    loop {
        let (byte, rest) = match field {
            [b'\\', b'0', b'4', b'0', rest @ ..] => (b' ', rest),
            [b'\\', b'0', b'1', b'1', rest @ ..] => (b'\t', rest),
            [b'\\', b'0', b'1', b'2', rest @ ..] => (b'\n', rest),
            [b'\\', b'1', b'3', b'4', rest @ ..] => (b'\\', rest),
            [byte, rest @ ..] => (*byte, rest),
            [] => return OsString::from_vec(path).into(),
        };
        path.push(byte);
        field = rest;
    }
}

/// A line of the kernel's mount table.
#[derive(Default)]
pub(crate) struct Mount {
    /// What is mounted, as a path in its file system.
    pub(crate) root: PathBuf,
    pub(crate) point: PathBuf,
    pub(crate) own_options: Vec<String>,
    pub(crate) file_system_options: Vec<String>,
}

/// The mounts of this thread's namespace, in the order of mounting.
pub(crate) fn table() -> io::Result<Vec<Mount>> {
    let parse = |line: &[u8]| {
        let fields: Vec<_> = line.split(|byte| *byte == b' ').collect();
        let [_, _, _, root, point, own, .., shared] = fields[..] else { return None };
        let [own_options, file_system_options] =
            [own, shared].map(|list| String::from_utf8_lossy(list).split(',').map(str::to_owned).collect());
        Some(Mount { root: unescape(root), point: unescape(point), own_options, file_system_options })
    };
    Ok(fs::read("/proc/thread-self/mountinfo")?.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

/// The mount that has `path`, or that would have it if it were created.
pub(crate) fn containing(path: &Path) -> io::Result<Mount> {
    let existing = path.ancestors().find(|each| each.exists()).unwrap_or(Path::new("."));
    let path = fs::canonicalize(existing)?;
    let above = table()?.into_iter().filter(|mount| path.starts_with(&mount.point));
    // In a chroot, the table lacks the mount of the root.
    let root = || Mount { point: "/".into(), ..Mount::default() };
    Ok(above.max_by_key(|mount| mount.point.as_os_str().len()).unwrap_or_else(root))
}

/// The mount points at and below a canonical path, in the order of mounting.
pub(crate) fn mounts_below(root: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(table()?.into_iter().map(|mount| mount.point).filter(|point| point.starts_with(root)).collect())
}

/// Unmounts everything at and below `path`, then deletes it. A path that does not exist is no error. Of a symbolic link,
/// only the link is deleted.
///
/// # Errors
/// If a mount remains, in which case nothing is deleted, or if deleting fails.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    if path.is_symlink() {
        return fs::remove_file(path);
    }
    let path = match fs::canonicalize(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        path => path?,
    };
    let mounts = mounts_below(&path)?;
    // A bind mount is a peer of its source, so unmounting what is below it would unmount the node's own mounts too.
    for point in &mounts {
        if let Err(error) = mount_change(point, MountPropagationFlags::PRIVATE) {
            tracing::debug!(path = %point.display(), %error, "cannot make a mount private");
        }
    }
    for point in mounts.iter().rev() {
        if let Err(error) = unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            tracing::debug!(path = %point.display(), %error, "cannot unmount a volume");
        }
    }
    if !mounts.is_empty()
        && let Some(point) = mounts_below(&path)?.first()
    {
        return Err(io::Error::other(format!("{} is still mounted", point.display())));
    }
    fairlead_tree::remove(&path)
}
