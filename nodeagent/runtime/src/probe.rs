//! Finds out whether this machine can run containers, without changing it.

use nix::sched::{CloneFlags, unshare};

use crate::cgroup::Cgroup;
use crate::spec::security::{available_capabilities, has_capability};
use crate::support::{Context, Result, failed};

/// `mount_setattr`, which libcontainer uses for every mount, came with this version.
const OLDEST_KERNEL: [u32; 2] = [5, 12];
const NEEDED: [&str; 11] = [
    "SYS_ADMIN",
    "NET_ADMIN",
    "SYS_PTRACE",
    "SYS_CHROOT",
    "MKNOD",
    "CHOWN",
    "DAC_OVERRIDE",
    "SETUID",
    "SETGID",
    "SETPCAP",
    "KILL",
];

/// Returns the reason if containers cannot work on this machine.
pub fn probe() -> std::result::Result<(), String> {
    check().map_err(|error| error.to_string())
}

fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

pub(crate) fn is_kernel_before(version: [u32; 2]) -> bool {
    kernel_release().split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0)).lt(version)
}

fn check() -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        return failed("containers need root");
    }
    if std::fs::read_to_string("/proc/self/uid_map")
        .is_ok_and(|map| !map.split_whitespace().eq(["0", "0", "4294967295"]))
    {
        return failed("containers need root on the host, and this process is in a user namespace");
    }
    let available = available_capabilities()?;
    if let Some(name) = NEEDED.iter().find(|name| !has_capability(available, name)) {
        return failed(format!("containers need the capability CAP_{name}"));
    }
    if is_kernel_before(OLDEST_KERNEL) {
        let release = kernel_release();
        return failed(format!(
            "containers need Linux {}.{} or later, and this is {release}",
            OLDEST_KERNEL[0], OLDEST_KERNEL[1]
        ));
    }
    rustix::mount::fsopen("overlay", rustix::mount::FsOpenFlags::FSOPEN_CLOEXEC)
        .context("containers need overlayfs")?;
    for directory in Cgroup::root()?.directories() {
        rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)
            .context(format!("containers need to write to {}", directory.display()))?;
    }
    // The namespaces go away with the thread.
    let thread =
        std::thread::spawn(|| unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC));
    thread.join().unwrap_or(Err(nix::errno::Errno::EINVAL)).context("containers need to create namespaces")
}
