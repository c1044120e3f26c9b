//! A pod's namespaces. The shim lives in them, so they last as long as it does and need no mount.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::Stdio;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{self, Gid, Uid};
use rustix::process::{self, DumpableBehavior, WaitOptions};

use crate::protocol::Setup;
use crate::support::{Context, Result, failed};

const PAUSE_USER: u32 = 65535;
const READY: &str = "ready";

/// Moves this process into new namespaces. Returns the PID of the pause process, or 0.
pub(super) fn set_up(setup: &Setup, leading_args: &[OsString]) -> Result<u32> {
    let mut flags = CloneFlags::empty();
    flags.set(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS, setup.own_network);
    flags.set(CloneFlags::CLONE_NEWIPC, setup.own_ipc);
    match &setup.users {
        Some(users) => {
            super::users::create(users, flags, leading_args).context("failed to create the pod's user namespace")?
        }
        None => unshare(flags).context("failed to create the pod's namespaces")?,
    }
    if setup.own_network && !setup.hostname.is_empty() {
        unistd::sethostname(&setup.hostname).context(format!("failed to set the hostname {:?}", setup.hostname))?;
    }
    for (name, value) in &setup.sysctls {
        let path = Path::new("/proc/sys").join(name);
        let written = match &setup.users {
            Some(users) => super::users::set_sysctl(users, &path, value),
            None => fs::write(path, value),
        };
        written.context(format!("failed to set the sysctl {name} to {value:?}"))?;
    }
    let Some(cgroup) = &setup.pause else { return Ok(0) };
    let pid = start_pause(leading_args)?;
    cgroup.add(pid)?;
    Ok(pid)
}

fn start_pause(leading_args: &[OsString]) -> Result<u32> {
    let operation = "failed to start the pause process";
    let own = File::open("/proc/self/ns/pid").context(operation)?;
    unshare(CloneFlags::CLONE_NEWPID).context(operation)?;
    let (mut reader, writer) = std::io::pipe().context(operation)?;
    let child =
        super::command("/proc/self/exe".as_ref(), leading_args, "pause").stdin(Stdio::piped()).stderr(writer).spawn();
    setns(own, CloneFlags::CLONE_NEWPID).context(operation)?;
    let pid = child.context(operation)?.id();
    let mut report = String::new();
    reader.read_to_string(&mut report).context(operation)?;
    if report == READY { Ok(pid) } else { failed(format!("{operation}: {}", report.trim())) }
}

/// PID 1 of a pod that shares its process namespace. It reaps orphans until it is killed.
pub(super) fn pause() -> Result<()> {
    let signals = SigSet::from(Signal::SIGCHLD);
    signals.thread_block().context("failed to block signals")?;
    isolate().context("failed to drop privileges")?;
    std::io::stderr().write_all(READY.as_bytes()).context("failed to report that the pause process is ready")?;
    // The containers can see this process, so it keeps no descriptor of the node's files. Its stdin is a closed pipe.
    rustix::stdio::dup2_stdout(std::io::stdin())
        .and_then(|()| rustix::stdio::dup2_stderr(std::io::stdin()))
        .context("failed to close streams")?;
    loop {
        signals.wait().context("failed to wait for a signal")?;
        while let Ok(Some(_)) = process::wait(WaitOptions::NOHANG) {}
    }
}

/// Leaves the node's file system, which `/proc/1/root` would otherwise show to a container that may trace processes.
fn isolate() -> std::io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?;
    mount(Some("empty"), "/proc", Some("tmpfs"), MsFlags::MS_RDONLY, Some("size=4k"))?;
    unistd::chdir("/proc")?;
    unistd::pivot_root(".", ".")?;
    umount2(".", MntFlags::MNT_DETACH)?;
    unistd::chdir("/")?;
    rustix::thread::set_name(c"pause")?;
    rustix::thread::set_no_new_privs(true)?;
    unistd::setgroups(&[])?;
    unistd::setgid(Gid::from_raw(PAUSE_USER))?;
    unistd::setuid(Uid::from_raw(PAUSE_USER))?;
    Ok(process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}
