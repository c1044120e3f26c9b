//! Notices that the disk of a local volume is not mounted, so that nothing is written to the directory below its mount point.
//!
//! The node records only the mount point that a path was below. Device numbers change at a reboot, data may move to a new disk,
//! and some programs reject a volume that is not empty.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use crate::{local, mounts};

/// In the node's records: a tree of the volumes' paths, with a link of the name [`RECORD`] in each.
const DISKS: &str = "disks";
const RECORD: &str = "..mount-point";

/// Fails if `path` has been on a disk that is absent now, and records its present one. `root` is the agent's root directory.
pub(crate) fn check(root: &Path, path: &Path) -> io::Result<()> {
    let names: PathBuf = path.components().filter(|each| matches!(each, Component::Normal(_))).collect();
    let directory = local::markers(root)?.join(DISKS).join(names);
    let (record, point) = (directory.join(RECORD), mounts::containing(path)?.point);
    match fs::read_link(&record) {
        Ok(recorded) if recorded == point => return Ok(()),
        Ok(recorded) if recorded.starts_with(&point) => {
            return Err(io::Error::other(format!(
                "{} was on a disk at {}, which is not mounted; mount it, or delete {} if the volume has moved",
                path.display(),
                recorded.display(),
                record.display()
            )));
        }
        Ok(_) => fs::remove_file(&record)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // A record on the same disk would be absent along with it.
    if point.parent().is_none() || point == mounts::containing(root)?.point {
        return Ok(());
    }
    fs::create_dir_all(&directory)?;
    match symlink(point, record) {
        // Another pod has just recorded it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.and_then(|()| fs::File::open(directory)?.sync_all()),
    }
}
