//! Measures and removes directory trees that a container has written.
//!
//! [`std::fs::remove_dir_all`] recurses and holds a descriptor for each level, so a deep tree overflows the stack or can never
//! be removed. The tests are with the callers, `fairlead-volume` and `fairlead-runtime`.

mod measure;

use std::ffi::CString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{self, AtFlags, Dir, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

pub use measure::{Size, measure};

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A directory on the way down, of which only subdirectories remain.
struct Level {
    stat: Stat,
    subdirectories: Vec<CString>,
}

fn remove_files(directory: &OwnedFd) -> io::Result<Level> {
    let mut subdirectories = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match fs::unlinkat(directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::ISDIR) => subdirectories.push(name.to_owned()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Level { stat: fs::fstat(directory)?, subdirectories })
}

/// Removes a directory with all that is in it, or a file. It follows no symbolic link and enters no mount below `path`.
///
/// # Errors
/// If `path` does not exist, something is mounted below it, or something cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    let mut current = match fs::open(path, DIRECTORY, Mode::empty()) {
        Err(Errno::NOTDIR | Errno::LOOP) => return std::fs::remove_file(path),
        opened => opened?,
    };
    let mut levels = vec![remove_files(&current)?];
    while let Some(level) = levels.last() {
        if let Some(name) = level.subdirectories.last() {
            current = fs::openat2(&current, name.as_c_str(), DIRECTORY, Mode::empty(), ResolveFlags::NO_XDEV)?;
            levels.push(remove_files(&current)?);
            continue;
        }
        levels.pop();
        let Some(parent) = levels.last_mut() else { break };
        current = fs::openat(&current, c"..", DIRECTORY, Mode::empty())?;
        let found = fs::fstat(&current)?;
        if (found.st_dev, found.st_ino) != (parent.stat.st_dev, parent.stat.st_ino) {
            return Err(io::Error::other("a directory was moved while it was being removed"));
        }
        if let Some(name) = parent.subdirectories.pop() {
            fs::unlinkat(&current, name.as_c_str(), AtFlags::REMOVEDIR)?;
        }
    }
    std::fs::remove_dir(path)
}
