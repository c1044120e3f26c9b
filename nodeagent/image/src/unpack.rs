//! Unpacks a layer into a directory that overlayfs can use as a lower layer.
//!
//! The layer is untrusted. The kernel resolves every parent directory as if the target were the root, and no operation
//! follows a symbolic link in the last component.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use tar::EntryType;

use crate::entries::{Entry, for_each_entry};

pub(crate) const OPAQUE: &str = "trusted.overlay.opaque";
/// On a directory that has no entry of its own. overlayfs hides attributes with this prefix from containers.
pub(crate) const IMPLICIT: &str = "trusted.overlay.fairlead.implicit";
/// On the root of a layer whose implicit directories are marked.
pub(crate) const MARKS_IMPLICIT: &str = "trusted.overlay.fairlead.marked";
/// How many links to missing directories the path of one entry may pass through.
const MAX_LINKS: u32 = 40;
/// Up to this many files are flushed one by one; that spares a small layer the wait for other programs' writes.
const FEW_FILES: usize = 64;
const MAX_DEPTH: usize = 256;
/// Bounds the memory for directory times; directories beyond it keep the time of unpacking.
const MAX_TIMED_DIRECTORIES: usize = 100_000;

/// Unpacks a tar stream into the empty directory `target`, and flushes it to disk.
pub(crate) fn unpack(input: &mut dyn Read, target: &Path) -> io::Result<()> {
    let root = fs::open(target, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    fs::fchmod(&root, Mode::from(0o755))?;
    let mut layer = Layer { root, is_root: rustix::process::geteuid().is_root(), times: Vec::new() };
    set_mark(&layer.root, OsStr::new("."), MARKS_IMPLICIT)?;
    for_each_entry(input, |entry, data| layer.add(entry, data))?;
    for (path, time) in &layer.times {
        // A later entry may have replaced the directory.
        if let Ok(directory) = layer.open_with(path, OFlags::NOFOLLOW) {
            fs::futimens(directory, time)?;
        }
    }
    flush(target)
}

/// Writes a tree to disk.
pub(crate) fn flush(root: &Path) -> io::Result<()> {
    match few_files(root)? {
        Some(paths) => paths.iter().try_for_each(|path| File::open(path)?.sync_all()),
        None => Ok(fs::syncfs(File::open(root)?)?),
    }
}

pub(crate) fn has_mark(directory: &Path, mark: &str) -> io::Result<bool> {
    match fs::getxattr(directory, mark, &mut [0u8; 1]) {
        Ok(_) => Ok(true),
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether an extended attribute would let a layer instruct overlayfs or choose its own security label.
pub(crate) fn is_reserved(name: &[u8]) -> bool {
    name.starts_with(b"trusted.") || name.starts_with(b"user.overlay.") || name == b"security.selinux"
}

fn few_files(root: &Path) -> io::Result<Option<Vec<PathBuf>>> {
    let (mut found, mut pending) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = pending.pop() {
        for entry in std::fs::read_dir(&directory)? {
            let entry = entry?;
            match entry.file_type()? {
                kind if kind.is_dir() => pending.push(entry.path()),
                kind if kind.is_file() => found.push(entry.path()),
                _ => {}
            }
            if found.len() + pending.len() > FEW_FILES {
                return Ok(None);
            }
        }
        found.push(directory);
    }
    Ok(Some(found))
}

/// A name in the archive as a path below its root.
pub(crate) fn confine(name: &Path) -> io::Result<PathBuf> {
    let mut path = PathBuf::new();
    for component in name.components() {
        match component {
            Component::Normal(part) => path.push(part),
            Component::ParentDir if !path.pop() => {
                return Err(io::Error::other(format!("the path {name:?} leaves the root")));
            }
            _ => {}
        }
    }
    if path.components().count() > MAX_DEPTH {
        return Err(io::Error::other(format!("the path has more than {MAX_DEPTH} components")));
    }
    Ok(path)
}

/// A path for calls that take no directory descriptor.
fn path_at(directory: &OwnedFd, name: &OsStr) -> PathBuf {
    Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name)
}

fn make_opaque(directory: &OwnedFd, name: &OsStr) -> io::Result<()> {
    Ok(fs::lsetxattr(path_at(directory, name), OPAQUE, b"y", XattrFlags::empty())?)
}

/// A process that may not set marks cannot mount the layer either.
fn set_mark(parent: &OwnedFd, name: &OsStr, mark: &str) -> io::Result<()> {
    match fs::lsetxattr(path_at(parent, name), mark, b"y", XattrFlags::empty()) {
        Ok(()) | Err(Errno::PERM | Errno::NOTSUP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Keeps a directory from inheriting the attributes of one below it.
fn make_explicit(directory: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let path = path_at(directory, name);
    if has_mark(&path, IMPLICIT)? { Ok(fs::lremovexattr(path, IMPLICIT)?) } else { Ok(()) }
}

#[derive(PartialEq)]
enum Existing {
    Nothing,
    Directory,
    Whiteout,
    Other,
}

fn existing(directory: &OwnedFd, name: &OsStr) -> io::Result<Existing> {
    match fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => Existing::Directory,
            FileType::CharacterDevice if stat.st_rdev == 0 => Existing::Whiteout,
            _ => Existing::Other,
        }),
        Err(Errno::NOENT) => Ok(Existing::Nothing),
        Err(error) => Err(error.into()),
    }
}

fn clear(directory: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match existing(directory, name)? {
        Existing::Nothing => Ok(()),
        Existing::Directory => std::fs::remove_dir_all(path_at(directory, name)),
        _ => Ok(fs::unlinkat(directory, name, AtFlags::empty())?),
    }
}

fn make_directory(parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let before = existing(parent, name)?;
    if before == Existing::Directory {
        return make_explicit(parent, name);
    }
    // Links let short names nest directories without end, and removing a directory recurses.
    if std::fs::read_link(format!("/proc/self/fd/{}", parent.as_raw_fd()))?.components().count() > 2 * MAX_DEPTH {
        return Err(io::Error::other("directories are nested too deeply"));
    }
    clear(parent, name)?;
    fs::mkdirat(parent, name, Mode::from(0o755))?;
    fs::chmodat(parent, name, Mode::from(0o755), AtFlags::empty())?;
    if before == Existing::Whiteout { make_opaque(parent, name) } else { Ok(()) }
}

/// A whiteout hides what lower layers have, never what its own layer has.
fn whiteout(parent: &OwnedFd, hidden: &[u8]) -> io::Result<()> {
    let name = OsStr::from_bytes(hidden);
    match hidden {
        b".wh..opq" => make_opaque(parent, OsStr::new(".")),
        b"" | b"." | b".." => Err(io::Error::other("invalid whiteout name")),
        _ => match existing(parent, name)? {
            Existing::Nothing => Ok(fs::mknodat(parent, name, FileType::CharacterDevice, Mode::empty(), 0)?),
            Existing::Directory => make_opaque(parent, name).and_then(|()| make_explicit(parent, name)),
            _ => Ok(()),
        },
    }
}

struct Layer {
    root: OwnedFd,
    is_root: bool,
    times: Vec<(PathBuf, Timestamps)>,
}

impl Layer {
    fn open(&self, directory: &Path) -> rustix::io::Result<OwnedFd> {
        self.open_with(directory, OFlags::empty())
    }

    fn open_with(&self, directory: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        let path = Path::new(".").join(directory);
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        loop {
            // A rename or mount anywhere on the machine makes the kernel ask for another try.
            match fs::openat2(&self.root, &path, flags | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), resolve) {
                Err(Errno::AGAIN) => {}
                result => return result,
            }
        }
    }

    /// Creates the missing directories of a path, also those that a link in it points to.
    fn open_or_create(&self, directory: &Path, links_left: &mut u32) -> io::Result<OwnedFd> {
        if let Ok(opened) = self.open(directory) {
            return Ok(opened);
        }
        let mut reached = PathBuf::new();
        for name in directory {
            match self.open(&reached.join(name)) {
                Err(Errno::NOENT | Errno::NOTDIR) => self.create_implicit(&reached, name, links_left)?,
                result => drop(result?),
            }
            reached.push(name);
        }
        Ok(self.open(directory)?)
    }

    fn create_implicit(&self, parent_path: &Path, name: &OsStr, links_left: &mut u32) -> io::Result<()> {
        let parent = self.open(parent_path)?;
        match existing(&parent, name)? {
            Existing::Nothing => make_directory(&parent, name).and_then(|()| set_mark(&parent, name, IMPLICIT)),
            Existing::Whiteout | Existing::Directory => make_directory(&parent, name),
            Existing::Other => {
                let target = std::fs::read_link(path_at(&parent, name)).map_err(|_| {
                    io::Error::other(format!("{:?} is not a directory inside the layer", parent_path.join(name)))
                })?;
                *links_left = links_left.checked_sub(1).ok_or(Errno::LOOP)?;
                self.open_or_create(&parent_path.join(target), links_left).map(drop)
            }
        }
    }

    fn add(&mut self, entry: &Entry, data: &mut dyn Read) -> io::Result<()> {
        let path = confine(&entry.path)?;
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
        let parent = self.open_or_create(parent, &mut { MAX_LINKS })?;
        if let Some(hidden) = name.as_bytes().strip_prefix(b".wh.") {
            return whiteout(&parent, hidden);
        }
        if entry.kind.is_dir() {
            make_directory(&parent, name)?;
        } else {
            clear(&parent, name)?;
            self.create(entry, data, &parent, name)?;
        }
        // A hard link shares its target's attributes, and that target may be a symbolic link.
        if entry.kind.is_hard_link() {
            return Ok(());
        }
        self.set_attributes(entry, &parent, name)?;
        let times = Timestamps { last_access: entry.modified, last_modification: entry.modified };
        fs::utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        if entry.kind.is_dir() && self.times.len() < MAX_TIMED_DIRECTORIES {
            self.times.push((path, times));
        }
        Ok(())
    }

    fn create(&self, entry: &Entry, data: &mut dyn Read, parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
        let (link, private) = (&entry.link, Mode::from(0o600));
        match entry.kind {
            EntryType::Regular => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                entry.write(data, fs::openat(parent, name, flags, private)?.into())?;
            }
            EntryType::Symlink => fs::symlinkat(link, parent, name)?,
            EntryType::Link => {
                let target = confine(link)?;
                let (directory, file) = target.parent().zip(target.file_name()).ok_or(Errno::INVAL)?;
                let linked = self
                    .open(directory)
                    .and_then(|directory| fs::linkat(directory, file, parent, name, AtFlags::empty()));
                linked
                    .map_err(|error| io::Error::other(format!("hard link to {link:?} in the same layer: {error}")))?;
            }
            EntryType::Fifo => fs::mknodat(parent, name, FileType::Fifo, private, 0)?,
            EntryType::Char => fs::mknodat(parent, name, FileType::CharacterDevice, private, entry.device)?,
            EntryType::Block => fs::mknodat(parent, name, FileType::BlockDevice, private, entry.device)?,
            other => return Err(io::Error::other(format!("unsupported entry type {other:?}"))),
        }
        Ok(())
    }

    /// The owner comes first, because changing it clears set-ID bits and file capabilities.
    fn set_attributes(&self, entry: &Entry, parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
        if self.is_root {
            let id = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(Errno::OVERFLOW);
            let (uid, gid) = (Uid::from_raw(id(entry.uid)?), Gid::from_raw(id(entry.gid)?));
            fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        for (key, value) in entry.xattrs.iter().filter(|(key, _)| !is_reserved(key)) {
            match fs::lsetxattr(path_at(parent, name), OsStr::from_bytes(key), value, XattrFlags::empty()) {
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if !entry.kind.is_symlink() {
            fs::chmodat(parent, name, Mode::from(entry.mode), AtFlags::empty())?;
        }
        Ok(())
    }
}
