//! Measures a tree of any depth: by descriptors, because a path has at most 4,096 bytes, and with only a few open at a time.

use std::collections::HashSet;
use std::ffi::CString;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{self, AtFlags, Dir, FileType, Mode, Stat};

use crate::DIRECTORY;

/// The space that a tree uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Size {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
}

/// A directory on the way down.
struct Level {
    /// Its name in its parent.
    name: CString,
    stat: Stat,
    unvisited: Vec<CString>,
}

impl Level {
    fn is(&self, directory: &OwnedFd) -> bool {
        fs::fstat(directory).is_ok_and(|found| (found.st_dev, found.st_ino) == (self.stat.st_dev, self.stat.st_ino))
    }
}

#[derive(Default)]
struct Walk {
    size: Size,
    linked: HashSet<u64>,
    levels: Vec<Level>,
}

impl Walk {
    fn count(&mut self, stat: &Stat) {
        self.size.bytes += u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
        self.size.inodes += 1;
    }

    /// Counts a directory and its files, and makes it the lowest level. False if it is on another file system.
    fn enter(&mut self, name: CString, directory: &OwnedFd) -> bool {
        let Ok(stat) = fs::fstat(directory) else { return false };
        if self.levels.first().is_some_and(|top| top.stat.st_dev != stat.st_dev) {
            return false;
        }
        self.count(&stat);
        let mut unvisited = Vec::new();
        let entries = Dir::read_from(directory).into_iter().flatten().map_while(Result::ok);
        for entry in entries.filter(|entry| ![c".", c".."].contains(&entry.file_name())) {
            let Ok(found) = fs::statat(directory, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW) else { continue };
            if FileType::from_raw_mode(found.st_mode).is_dir() {
                unvisited.push(entry.file_name().to_owned());
            } else if found.st_nlink <= 1 || self.linked.insert(found.st_ino) {
                self.count(&found);
            }
        }
        self.levels.push(Level { name, stat, unvisited });
        true
    }

    /// Leaves the lowest level, which is open as `current`, and opens the one above. `None` after the top.
    fn leave(&mut self, current: &OwnedFd, top: &OwnedFd) -> Option<OwnedFd> {
        self.levels.pop();
        let level = self.levels.last()?;
        let parent = fs::openat(current, c"..", DIRECTORY, Mode::empty()).ok();
        parent.filter(|parent| level.is(parent)).or_else(|| self.reopen(top))
    }

    /// After a directory was moved: descends from the top again, and drops the levels that are not where they were.
    fn reopen(&mut self, top: &OwnedFd) -> Option<OwnedFd> {
        let (mut current, mut depth) = (top.try_clone().ok()?, 1);
        while let Some(level) = self.levels.get(depth)
            && let Ok(next) = fs::openat(&current, level.name.as_c_str(), DIRECTORY, Mode::empty())
            && level.is(&next)
        {
            (current, depth) = (next, depth + 1);
        }
        self.levels.truncate(depth);
        Some(current)
    }

    fn run(&mut self, top: &OwnedFd) -> Option<()> {
        self.enter(CString::default(), top);
        let mut current = top.try_clone().ok()?;
        while let Some(level) = self.levels.last_mut() {
            let Some(name) = level.unvisited.pop() else {
                current = self.leave(&current, top)?;
                continue;
            };
            if let Ok(next) = fs::openat(&current, name.as_c_str(), DIRECTORY, Mode::empty())
                && self.enter(name, &next)
            {
                current = next;
            }
        }
        Some(())
    }
}

/// The size of a directory with all that is in it, or of a file. It follows no symbolic link and enters no other file system.
/// What cannot be read, or is moved meanwhile, may be left out.
pub fn measure(path: &Path) -> Size {
    let mut walk = Walk::default();
    if let Ok(top) = fs::open(path, DIRECTORY, Mode::empty()) {
        walk.run(&top);
    } else if let Ok(stat) = fs::lstat(path) {
        walk.count(&stat);
    }
    walk.size
}
