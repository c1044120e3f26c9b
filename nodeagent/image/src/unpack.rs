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

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use tar::EntryType;

use crate::stream::{Entry, for_each_entry};

pub(crate) const OPAQUE: &str = "trusted.overlay.opaque";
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
    for_each_entry(input, |entry| layer.add(entry))?;
    for (path, time) in &layer.times {
        // A later entry may have replaced the directory.
        if let Ok(directory) = layer.open(path) {
            fs::futimens(directory, time)?;
        }
    }
    match few_files(target)? {
        Some(paths) => paths.iter().try_for_each(|path| File::open(path)?.sync_all()),
        None => Ok(fs::syncfs(&layer.root)?),
    }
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
        return Ok(());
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
            Existing::Directory => make_opaque(parent, name),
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
        let path = Path::new(".").join(directory);
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        loop {
            // A rename or mount anywhere on the machine makes the kernel ask for another try.
            match fs::openat2(&self.root, &path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty(), resolve) {
                Err(Errno::AGAIN) => {}
                result => return result,
            }
        }
    }

    fn open_or_create(&self, directory: &Path) -> io::Result<OwnedFd> {
        match (self.open(directory), directory.parent().zip(directory.file_name())) {
            (Err(Errno::NOENT | Errno::NOTDIR), Some((parent, name))) => {
                let parent = self.open_or_create(parent)?;
                if existing(&parent, name)? == Existing::Other {
                    return Err(io::Error::other(format!("{directory:?} is not a directory inside the layer")));
                }
                make_directory(&parent, name)?;
                Ok(self.open(directory)?)
            }
            (result, _) => Ok(result?),
        }
    }

    fn add(&mut self, entry: &mut Entry<'_, '_>) -> io::Result<()> {
        let kind = entry.header().entry_type();
        let path = confine(&entry.path()?)?;
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(()) };
        if kind.is_pax_global_extensions() {
            return Ok(());
        }
        let parent = self.open_or_create(parent)?;
        if let Some(hidden) = name.as_bytes().strip_prefix(b".wh.") {
            return whiteout(&parent, hidden);
        }
        let is_directory = kind.is_dir() || (kind.is_file() && entry.path_bytes().ends_with(b"/"));
        if is_directory {
            make_directory(&parent, name)?;
        } else {
            clear(&parent, name)?;
            self.create(entry, &parent, name)?;
        }
        // A hard link shares its target's attributes, and that target may be a symbolic link.
        if kind.is_hard_link() {
            return Ok(());
        }
        self.set_attributes(entry, &parent, name)?;
        let time =
            Timespec { tv_sec: entry.header().mtime().ok().and_then(|t| t.try_into().ok()).unwrap_or(0), tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        fs::utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?;
        if is_directory && self.times.len() < MAX_TIMED_DIRECTORIES {
            self.times.push((path, times));
        }
        Ok(())
    }

    fn create(&self, entry: &mut Entry<'_, '_>, parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
        let link = entry.link_name()?.unwrap_or_default().into_owned();
        let private = Mode::from(0o600);
        match entry.header().entry_type() {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                let file = fs::openat(
                    parent,
                    name,
                    OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC,
                    private,
                )?;
                if io::copy(entry, &mut File::from(file))? != entry.size() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            EntryType::Symlink => fs::symlinkat(&link, parent, name)?,
            EntryType::Link => {
                let target = confine(&link)?;
                let (directory, file) = target.parent().zip(target.file_name()).ok_or(Errno::INVAL)?;
                let linked = self
                    .open(directory)
                    .and_then(|directory| fs::linkat(directory, file, parent, name, AtFlags::empty()));
                linked
                    .map_err(|error| io::Error::other(format!("hard link to {link:?} in the same layer: {error}")))?;
            }
            EntryType::Fifo => fs::mknodat(parent, name, FileType::Fifo, private, 0)?,
            kind @ (EntryType::Char | EntryType::Block) => {
                let device = fs::makedev(
                    entry.header().device_major()?.unwrap_or(0),
                    entry.header().device_minor()?.unwrap_or(0),
                );
                let kind = if kind == EntryType::Char { FileType::CharacterDevice } else { FileType::BlockDevice };
                fs::mknodat(parent, name, kind, private, device)?;
            }
            other => return Err(io::Error::other(format!("unsupported entry type {other:?}"))),
        }
        Ok(())
    }

    /// The owner comes first, because changing it clears set-ID bits and file capabilities.
    fn set_attributes(&self, entry: &mut Entry<'_, '_>, parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
        let header = entry.header();
        if self.is_root {
            // Some writers leave the fields blank.
            let id = |id: io::Result<u64>| {
                u32::try_from(id.unwrap_or(0)).ok().filter(|id| *id != u32::MAX).ok_or(Errno::OVERFLOW)
            };
            let (uid, gid) = (Uid::from_raw(id(header.uid())?), Gid::from_raw(id(header.gid())?));
            fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        if !header.entry_type().is_symlink() {
            fs::chmodat(parent, name, Mode::from(header.mode()? & 0o7777), AtFlags::empty())?;
        }
        // The tar crate cannot split a record whose value contains a line feed; such a record is skipped.
        for record in entry.pax_extensions()?.into_iter().flatten().flatten() {
            let Some(key) = record.key_bytes().strip_prefix(b"SCHILY.xattr.") else { continue };
            // These would let a layer instruct overlayfs or choose its own security label.
            if key.starts_with(b"trusted.") || key.starts_with(b"user.overlay.") || key == b"security.selinux" {
                continue;
            }
            match fs::lsetxattr(
                path_at(parent, name),
                OsStr::from_bytes(key),
                record.value_bytes(),
                XattrFlags::empty(),
            ) {
                Ok(()) | Err(Errno::NOTSUP | Errno::PERM) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
