//! The mount table, and the mounts that the runtime creates on the node.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};

use crate::support::{Context, Result};

/// A line of `/proc/self/mountinfo`.
pub(crate) struct MountInfo {
    pub(crate) root: String,
    pub(crate) point: PathBuf,
    pub(crate) shared: bool,
    pub(crate) slave: bool,
    pub(crate) kind: String,
    pub(crate) options: String,
}

pub(crate) fn table() -> Result<Vec<MountInfo>> {
    let bytes = fs::read("/proc/self/mountinfo").context("failed to read the mount table")?;
    Ok(parse_table(&bytes))
}

pub(crate) fn parse_table(bytes: &[u8]) -> Vec<MountInfo> {
    let parse = |line: &str| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let (mount, filesystem): (Vec<_>, Vec<_>) = (mount.split(' ').collect(), filesystem.split(' ').collect());
        let tagged = |tag: &str| mount.iter().skip(6).any(|field| field.starts_with(tag));
        Some(MountInfo {
            root: mount.get(3)?.to_string(),
            point: mount
                .get(4)?
                .replace("\\040", " ")
                .replace("\\011", "\t")
                .replace("\\012", "\n")
                .replace("\\134", "\\")
                .into(),
            shared: tagged("shared:"),
            slave: tagged("master:"),
            kind: filesystem.first()?.to_string(),
            options: filesystem.get(2)?.to_string(),
        })
    };
    String::from_utf8_lossy(bytes).lines().filter_map(parse).collect()
}

/// Mounts `layers` (topmost first) at `target`, with `upper` and `work` created in `directory`.
pub(crate) fn overlay(layers: &[PathBuf], directory: &Path, target: &Path) -> Result<()> {
    let operation = format!("failed to mount an overlay with its writable layer in {}", directory.display());
    let create = |path: PathBuf| {
        fs::create_dir(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        File::open(path)
    };
    let (upper, work) =
        (create(directory.join("upper")).context(&operation)?, create(directory.join("work")).context(&operation)?);
    let mut lower = layers.iter().map(File::open).collect::<std::io::Result<Vec<_>>>().context(&operation)?;
    if lower.is_empty() {
        lower.push(create(directory.join("empty")).context(&operation)?);
    }
    // Names of descriptors need no escaping, and those of the deepest image fit into the one page allowed for options.
    let name = |file: &File| format!("/proc/self/fd/{}", file.as_raw_fd());
    let lower_names: Vec<_> = lower.iter().map(name).collect();
    let options =
        format!("lowerdir={},upperdir={},workdir={},index=off", lower_names.join(":"), name(&upper), name(&work));
    // The writable layer is never mounted again, so nothing needs flushing; otherwise each exit would flush the whole disk.
    mount(Some("overlay"), target, Some("overlay"), MsFlags::empty(), Some(format!("{options},volatile").as_str()))
        .context(&operation)
}

pub(crate) fn shared_memory(target: &Path, owner: u32) -> Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    fs::create_dir(target).context("failed to create the pod's /dev/shm")?;
    mount(
        Some("shm"),
        target,
        Some("tmpfs"),
        flags,
        Some(format!("mode=1777,size=65536k,uid={owner},gid={owner}").as_str()),
    )
    .context("failed to mount the pod's /dev/shm")
}

/// Succeeds if nothing is mounted there.
pub(crate) fn unmount(target: &Path) -> Result<()> {
    match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        result => result.context(format!("failed to unmount {}", target.display())),
    }
}

/// Changes a mount's flags or propagation.
pub(crate) fn change(target: &Path, flags: MsFlags) -> Result<()> {
    mount(None::<&str>, target, None::<&str>, flags, None::<&str>)
        .context(format!("failed to change the mount {}", target.display()))
}

/// Opens `file` through a read-only mount that is in no mount table. The file `point` stays, so a full disk is no obstacle later.
pub(crate) fn read_only_view(file: &Path, point: &Path) -> Result<File> {
    let operation = format!("failed to mount {} read-only", file.display());
    unmount(point)?;
    File::create(point).context(&operation)?;
    let view = mount(Some(file), point, None::<&str>, MsFlags::MS_BIND, None::<&str>)
        .context(&operation)
        .and_then(|()| change(point, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY))
        .and_then(|()| File::open(point).context(&operation));
    unmount(point)?;
    view
}
