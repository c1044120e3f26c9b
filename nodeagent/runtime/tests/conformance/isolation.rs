//! Runs the suite in its own namespaces and cgroup: `supervise` starts `enter`, which starts `init`, which starts the cases.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use rustix::process::{self, Signal, WaitOptions};

const CGROUPS: &str = "/sys/fs/cgroup";
/// Keeps the images off tmpfs, which a user namespace cannot map before Linux 6.3.
const ON_DISK: &str = "FAIRLEAD_TESTS_ON_DISK";

pub(crate) fn is_unified() -> bool {
    Path::new(CGROUPS).join("cgroup.controllers").exists()
}

pub(crate) fn mount_new(kind: &str, target: impl AsRef<Path>, options: &str) {
    mount(Some(kind), target.as_ref(), Some(kind), MsFlags::empty(), Some(options)).unwrap();
}

/// containerd reports no usage unless named hierarchies, such as `name=systemd`, are mounted too.
fn mount_point(hierarchy: &str) -> PathBuf {
    Path::new(CGROUPS).join(hierarchy.trim_start_matches("name="))
}

/// The controllers of each v1 hierarchy, and this process's cgroup in it.
fn hierarchies() -> Vec<(String, String)> {
    let text = fs::read_to_string("/proc/self/cgroup").unwrap();
    let pairs = text.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let mounted = pairs.filter(|(name, _)| !name.is_empty() && mount_point(name).exists());
    mounted.map(|(name, path)| (name.to_owned(), path.to_owned())).collect()
}

/// The suite's cgroups are named after its scratch directory. With v2, this process's own cgroup cannot have children with limits.
fn cgroups(directory: &Path) -> Vec<PathBuf> {
    let parents = if is_unified() {
        vec![PathBuf::from(CGROUPS)]
    } else {
        hierarchies().iter().map(|(name, path)| mount_point(name).join(path)).collect()
    };
    parents.into_iter().map(|parent| parent.join(directory.file_name().unwrap())).collect()
}

fn remove_cgroup(path: &Path) {
    fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.path().is_dir())
        .for_each(|entry| remove_cgroup(&entry.path()));
    if let Err(error) = fs::remove_dir(path) {
        eprintln!("failed to remove {}: {error}", path.display());
    }
}

fn next(stage: &str) -> Command {
    // As under `nohup … &`. Containers must not inherit that: one case stops on SIGQUIT.
    let mut command = Command::new("/bin/sh");
    command.args(["-c", r#"trap '' HUP QUIT; exec "$0" "$@""#]).arg(std::env::current_exe().unwrap());
    command.arg(stage).env_clear().env("PATH", crate::backend::search_path());
    command.envs(std::env::var_os(ON_DISK).map(|value| (ON_DISK, value)));
    command.envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH" || name == "FAIRLEAD_PROOF"));
    command
}

fn outcome(command: &mut Command) -> ExitCode {
    ExitCode::from(u8::from(!command.status().unwrap().success()))
}

pub(crate) fn supervise(args: &[String]) -> ExitCode {
    let directory = tempfile::Builder::new().prefix("fairlead-test-").tempdir().unwrap();
    let code = outcome(next("@enter").arg(directory.path()).args(args));
    cgroups(directory.path()).iter().for_each(|path| remove_cgroup(path));
    code
}

pub(crate) fn enter(args: &[String]) -> ExitCode {
    process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    let (cgroups, is_unified) = (cgroups(Path::new(&args[0])), is_unified());
    for path in &cgroups {
        fs::create_dir(path).unwrap();
        for file in ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|file| !is_unified && path.join(file).exists()) {
            fs::write(path.join(file), fs::read(path.with_file_name(file)).unwrap()).unwrap();
        }
        fs::write(path.join("cgroup.procs"), "0").unwrap();
    }
    let flags =
        CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWCGROUP;
    unshare(flags | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC).unwrap();
    if is_unified {
        fs::create_dir(cgroups[0].join("suite")).unwrap();
        fs::write(cgroups[0].join("suite/cgroup.procs"), "0").unwrap();
    }
    outcome(next("@init").args(args))
}

/// PID 1 of the suite. When it exits, the kernel kills everything that the cases have left.
pub(crate) fn init(args: &[String]) -> ExitCode {
    process::set_parent_process_death_signal(Some(Signal::KILL)).unwrap();
    let propagate = |flag| mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | flag, None::<&str>).unwrap();
    propagate(MsFlags::MS_PRIVATE);
    mount_new("proc", "/proc", "");
    let (hierarchies, is_unified) = (hierarchies(), is_unified());
    umount2(CGROUPS, MntFlags::MNT_DETACH).unwrap();
    mount_new(if is_unified { "cgroup2" } else { "tmpfs" }, CGROUPS, "");
    for (name, _) in hierarchies {
        fs::create_dir(mount_point(&name)).unwrap();
        mount_new("cgroup", mount_point(&name), &name);
    }
    // containerd and CNI write to the first two whatever their configuration is.
    for path in ["/run", "/var/lib"] {
        mount_new("tmpfs", path, "mode=755");
    }
    if std::env::var_os(ON_DISK).is_none() {
        mount_new("tmpfs", &args[0], "mode=755");
    }
    propagate(MsFlags::MS_SHARED);
    assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
    #[allow(clippy::zombie_processes, reason = "reaped below, with every orphan")]
    let suite = next("@run").args(args).spawn().unwrap().id();
    loop {
        if let Some((pid, status)) = process::wait(WaitOptions::empty()).unwrap()
            && pid.as_raw_nonzero().get() as u32 == suite
        {
            return ExitCode::from(u8::from(status.exit_status() != Some(0)));
        }
    }
}
