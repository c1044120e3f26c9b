//! Who may use a directory's files: their owner, or also the directory's group.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

const SETGID: u32 = 0o2000;
const STICKY: u32 = 0o1000;
const GROUP_WRITE: u32 = 0o020;
const GROUP_SEARCH: u32 = 0o010;

/// The group that shares a root. Where it cannot be given a file, as when this process is not in it, the file stays
/// private.
#[derive(Clone, Copy)]
pub(crate) struct Group(u32);

impl Group {
    /// A directory such as `/tmp` is not shared: its sticky bit is there to keep users apart.
    pub(crate) fn of(root: &Path) -> Option<Group> {
        let found = fs::metadata(root).ok()?;
        let has = |bit| found.mode() & bit != 0;
        (has(GROUP_SEARCH) && (has(SETGID) || has(GROUP_WRITE) && !has(STICKY))).then_some(Group(found.gid()))
    }

    pub(crate) fn share_file(self, file: &File) {
        let _ = self.grant(file, 0o660);
    }

    pub(crate) fn share_directory(self, path: &Path) {
        let _ = File::open(path).and_then(|directory| {
            let (opened, named) = (directory.metadata()?, fs::symlink_metadata(path)?);
            // Another user of the group could have put a link in its place.
            let is_same = named.is_dir() && (opened.dev(), opened.ino()) == (named.dev(), named.ino());
            if is_same { self.grant(&directory, SETGID | 0o770) } else { Ok(()) }
        });
    }

    fn grant(self, file: &File, mode: u32) -> io::Result<()> {
        if file.metadata()?.gid() != self.0 {
            fchown(file, None, Some(self.0))?;
        }
        file.set_permissions(Permissions::from_mode(mode))
    }
}

/// Adds to a permission error the owner and mode of `path`, or of its nearest ancestor that can be seen.
pub(crate) fn explain(error: io::Error, path: &Path) -> io::Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    let mut ancestors = path.ancestors().map(|it| if it.as_os_str().is_empty() { Path::new(".") } else { it });
    let Some((path, found)) = ancestors.find_map(|it| Some((it, fs::metadata(it).ok()?))) else { return error };
    let (user, group, mode) = (found.uid(), found.gid(), found.mode() & 0o7777);
    let message = format!(
        "{error}: {} has owner {user}, group {group} and mode {mode:04o}; \
         users with different IDs need a common group with write access",
        path.display()
    );
    io::Error::new(error.kind(), message)
}
