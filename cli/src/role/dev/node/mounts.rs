//! A node's view of `/proc`, `/sys` and the cgroups. Its other mounts are copies of the host's, and nothing propagates back.

use std::ffi::CString;
use std::path::Path;

use anyhow::Context as _;
use rustix::mount::{MountFlags, MountPropagationFlags as Propagation, UnmountFlags, mount_change, unmount};

use super::cgroup::{self, Hierarchy};

fn mount(kind: &str, target: impl AsRef<Path>, options: &str) -> anyhow::Result<()> {
    let (target, flags) = (target.as_ref(), MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
    rustix::mount::mount(kind, target, kind, flags, CString::new(options)?.as_c_str())
        .with_context(|| format!("cannot mount {kind} at {}", target.display()))
}

/// To be called in the node's new mount, PID, network and cgroup namespaces.
pub(super) fn set_up(hierarchies: &[Hierarchy]) -> anyhow::Result<()> {
    mount_change("/", Propagation::PRIVATE | Propagation::REC).context("cannot make the mounts private")?;
    mount("proc", "/proc", "")?;
    // Covering the host's cgroup mounts would leave them in mountinfo, where the runtime looks for hierarchies.
    unmount("/sys", UnmountFlags::DETACH).context("cannot unmount the node's copy of /sys")?;
    mount("sysfs", "/sys", "")?;
    if hierarchies.iter().all(|hierarchy| hierarchy.mount != Path::new(cgroup::ROOT)) {
        mount("tmpfs", cgroup::ROOT, "mode=755")?;
    }
    hierarchies.iter().try_for_each(mount_hierarchy)?;
    // For the mountPropagation of volumes. The peer groups are new, so they end at the node.
    mount_change("/", Propagation::SHARED | Propagation::REC).context("cannot make the mounts shared")
}

/// Keeps the agent's files in memory if they would be on overlayfs, as inside a container: it cannot hold writable layers.
pub(super) fn avoid_overlayfs(directory: &Path) -> anyhow::Result<()> {
    const OVERLAYFS_MAGIC: rustix::fs::FsWord = 0x794c_7630;
    let cover = || {
        std::fs::create_dir_all(directory)?;
        if rustix::fs::statfs(directory)?.f_type == OVERLAYFS_MAGIC {
            rustix::mount::mount("tmpfs", directory, "tmpfs", MountFlags::empty(), c"mode=755")?;
        }
        std::io::Result::Ok(())
    };
    cover().with_context(|| format!("cannot prepare {}", directory.display()))
}

fn mount_hierarchy(hierarchy: &Hierarchy) -> anyhow::Result<()> {
    let Hierarchy { controllers, mount: target, .. } = hierarchy;
    std::fs::create_dir_all(target).with_context(|| format!("cannot create {}", target.display()))?;
    if controllers.contains(',') {
        for controller in controllers.split(',') {
            std::os::unix::fs::symlink(target, Path::new(cgroup::ROOT).join(controller))?;
        }
    }
    match controllers.as_str() {
        "" => mount("cgroup2", target, ""),
        named if named.starts_with("name=") => mount("cgroup", target, &format!("none,{named}")),
        controllers => mount("cgroup", target, controllers),
    }
}
