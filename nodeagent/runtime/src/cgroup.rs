//! Control groups in the v1, hybrid and v2 layouts. The hybrid layout is used through its v1 hierarchies.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use fairlead_cri::v1;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::support::{Context, Result, failed, now, unsupported};
use crate::{device_filter, mount};

const ROOT: &str = "/sys/fs/cgroup";
const CONTROLLERS: [&str; 13] = [
    "cpu",
    "cpuacct",
    "cpuset",
    "memory",
    "devices",
    "freezer",
    "blkio",
    "io",
    "pids",
    "hugetlb",
    "perf_event",
    "net_cls",
    "net_prio",
];
/// How long killed processes may take to leave a cgroup.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// One cgroup, by its directories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Cgroup {
    /// By controller.
    V1(BTreeMap<String, PathBuf>),
    V2(PathBuf),
}

/// Checks a `cgroup_parent`.
pub(crate) fn validate_path(path: &str) -> Result<()> {
    if path.starts_with('/') && !Path::new(path).components().any(|part| part == Component::ParentDir) {
        return Ok(());
    }
    unsupported(format!("the cgroup parent {path:?}: it must be an absolute cgroupfs path"))
}

fn write(directory: &Path, file: &str, value: impl ToString) -> Result<()> {
    let (path, value) = (directory.join(file), value.to_string());
    let written = fs::OpenOptions::new()
        .write(true)
        .open(&path)
        .and_then(|mut file| io::Write::write_all(&mut file, value.as_bytes()));
    written.context(format!("failed to write {value:?} to {}", path.display()))
}

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

impl Cgroup {
    /// The root of this process's cgroup namespace.
    pub(crate) fn root() -> Result<Self> {
        // A later mount hides an earlier one at the same place.
        let mounts: BTreeMap<_, _> =
            mount::table()?.into_iter().filter(|m| m.point.starts_with(ROOT)).map(|m| (m.point.clone(), m)).collect();
        let mut controllers = BTreeMap::new();
        for (point, mount) in mounts.into_iter().filter(|(point, _)| point.join("cgroup.procs").exists()) {
            if mount.root.starts_with("/..") {
                return failed(format!("{} was mounted outside this process's cgroup namespace", point.display()));
            } else if mount.kind == "cgroup2" && point == Path::new(ROOT) {
                return Ok(Self::V2(point));
            }
            controllers.extend(
                mount
                    .options
                    .split(',')
                    .filter(|name| CONTROLLERS.contains(name))
                    .map(|name| (name.to_owned(), point.clone())),
            );
        }
        match ["cpu", "cpuacct", "memory", "devices"].into_iter().find(|name| !controllers.contains_key(*name)) {
            Some(name) => failed(format!("the {name} cgroup controller is not mounted below {ROOT}")),
            None => Ok(Self::V1(controllers)),
        }
    }

    pub(crate) fn child(&self, path: &str) -> Self {
        let path = path.trim_start_matches('/');
        match self {
            Self::V1(controllers) => {
                Self::V1(controllers.iter().map(|(name, directory)| (name.clone(), directory.join(path))).collect())
            }
            Self::V2(directory) => Self::V2(directory.join(path)),
        }
    }

    pub(crate) fn directories(&self) -> Vec<&Path> {
        match self {
            Self::V1(controllers) => controllers.values().map(PathBuf::as_path).collect(),
            Self::V2(directory) => vec![directory],
        }
    }

    fn directory(&self, controller: &str) -> Option<&Path> {
        match self {
            Self::V1(controllers) => controllers.get(controller).map(PathBuf::as_path),
            Self::V2(directory) => Some(directory),
        }
    }

    fn read(&self, controller: &str, file: &str) -> String {
        self.directory(controller)
            .and_then(|directory| fs::read_to_string(directory.join(file)).ok())
            .unwrap_or_default()
    }

    fn has(&self, controller: &str, file: &str) -> bool {
        self.directory(controller).is_some_and(|directory| directory.join(file).exists())
    }

    fn set(&self, controller: &str, file: &str, value: impl ToString) -> Result<()> {
        match self.directory(controller).filter(|directory| directory.join(file).exists()) {
            Some(directory) => write(directory, file, value),
            None => unsupported(format!("{file} on this node: the {controller} cgroup controller is not available")),
        }
    }

    /// Creates `path` below this cgroup, with its ancestors.
    pub(crate) fn create(&self, path: &str) -> Result<Self> {
        let mut parent = self.clone();
        for name in path.split('/').filter(|name| !name.is_empty()) {
            let child = parent.child(name);
            for directory in child.directories() {
                fs::create_dir_all(directory)
                    .context(format!("failed to create the cgroup {}", directory.display()))?;
            }
            parent.pass_down_to(&child)?;
            parent = child;
        }
        Ok(parent)
    }

    fn pass_down_to(&self, child: &Self) -> Result<()> {
        if let Self::V2(directory) = self {
            let (available, enabled) = (self.read("", "cgroup.controllers"), self.read("", "cgroup.subtree_control"));
            let missing =
                |name: &&str| CONTROLLERS.contains(name) && !enabled.split_whitespace().any(|other| other == *name);
            for name in available.split_whitespace().filter(missing) {
                let enabled = write(directory, "cgroup.subtree_control", format!("+{name}"));
                enabled.context("a cgroup that has processes of its own cannot be the parent of pods")?;
            }
        } else if let Some(directory) = child.directory("cpuset") {
            // A new v1 cpuset is empty, and accepts no process.
            for file in
                ["cpuset.cpus", "cpuset.mems"].into_iter().filter(|file| child.read("cpuset", file).trim().is_empty())
            {
                write(directory, file, self.read("cpuset", file))?;
            }
        }
        Ok(())
    }

    pub(crate) fn limit(&self, resources: &v1::LinuxContainerResources) -> Result<()> {
        let is_v2 = matches!(self, Self::V2(_));
        self.limit_cpu(resources)?;
        self.limit_memory(resources)?;
        for (file, value) in [("cpuset.cpus", &resources.cpuset_cpus), ("cpuset.mems", &resources.cpuset_mems)] {
            if !value.is_empty() {
                self.set("cpuset", file, value)?;
            }
        }
        for pages in &resources.hugepage_limits {
            let file = format!(
                "hugetlb.{}.{}",
                pages.page_size.replace('/', ""),
                if is_v2 { "max" } else { "limit_in_bytes" }
            );
            // The kubelet sends a limit of zero for every page size, whether or not the controller exists.
            if pages.limit > 0 || self.has("hugetlb", &file) {
                self.set("hugetlb", &file, pages.limit)?;
            }
        }
        for (file, value) in &resources.unified {
            if !is_v2 || file.contains('/') {
                return unsupported(format!("the cgroup v2 setting {file:?} on this node"));
            }
            self.set(file.split('.').next().unwrap_or_default(), file, value)?;
        }
        Ok(())
    }

    /// Changes the CPU and memory of a cgroup that is in use. A limit of zero is lifted.
    pub(crate) fn resize(&self, resources: &v1::LinuxContainerResources) -> Result<()> {
        // Version 1 rejects a limit that it cannot meet. Version 2 would kill processes to meet it.
        if let (Self::V2(_), limit @ 1..) = (self, resources.memory_limit_in_bytes)
            && let Some(used) = self.usage().and_then(|(_, memory)| Some(memory.working_set_bytes?.value))
            && used > limit.unsigned_abs()
        {
            return failed(format!("attempting to set a memory limit ({limit}) below current usage ({used})"));
        }
        if resources.cpu_quota <= 0 {
            self.lift_cpu_limit()?;
        }
        // Version 1 rejects a memory limit above this one.
        self.lift("memory", &["memory.memsw.limit_in_bytes"])?;
        if resources.memory_limit_in_bytes <= 0 {
            self.lift("memory", &["memory.limit_in_bytes", "memory.max"])?;
        }
        self.limit_memory(resources).and_then(|()| self.limit_cpu(resources))
    }

    pub(crate) fn lift_cpu_limit(&self) -> Result<()> {
        self.lift("cpu", &["cpu.cfs_quota_us", "cpu.max"])
    }

    /// Lifts the limits in those of `files` that exist.
    fn lift(&self, controller: &str, files: &[&str]) -> Result<()> {
        let unlimited = if matches!(self, Self::V2(_)) { "max" } else { "-1" };
        files
            .iter()
            .filter(|file| self.has(controller, file))
            .try_for_each(|file| self.set(controller, file, unlimited))
    }

    fn limit_cpu(&self, resources: &v1::LinuxContainerResources) -> Result<()> {
        let (shares, quota) = (resources.cpu_shares.clamp(2, 262_144), resources.cpu_quota);
        let period = if resources.cpu_period > 0 { resources.cpu_period } else { 100_000 };
        match self {
            _ if resources.cpu_shares <= 0 => {}
            Self::V1(_) => self.set("cpu", "cpu.shares", shares)?,
            Self::V2(_) => self.set("cpu", "cpu.weight", 1 + (shares - 2) * 9999 / 262_142)?,
        }
        match self {
            _ if quota <= 0 => Ok(()),
            Self::V1(_) => {
                self.set("cpu", "cpu.cfs_period_us", period).and_then(|()| self.set("cpu", "cpu.cfs_quota_us", quota))
            }
            Self::V2(_) => self.set("cpu", "cpu.max", format!("{quota} {period}")),
        }
    }

    fn limit_memory(&self, resources: &v1::LinuxContainerResources) -> Result<()> {
        let memory = resources.memory_limit_in_bytes;
        if memory <= 0 {
            // Version 1 can limit swap only together with memory.
            let has_swap = self.has("memory", "memory.swap.max");
            return if has_swap { self.set("memory", "memory.swap.max", 0) } else { Ok(()) };
        }
        // CRI's swap limit includes memory. Without one, a container does not swap.
        let total = resources.memory_swap_limit_in_bytes.max(memory);
        let (file, swap_file, swap) = match self {
            Self::V1(_) => ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", total),
            Self::V2(_) => ("memory.max", "memory.swap.max", total - memory),
        };
        self.set("memory", file, memory)?;
        if self.has("memory", swap_file) { self.set("memory", swap_file, swap) } else { Ok(()) }
    }

    /// Takes back libcontainer's rule that lets every container open the node's console.
    pub(crate) fn deny_console(&self) -> Result<()> {
        match self {
            Self::V1(_) => self.set("devices", "devices.deny", "c 5:1 rwm"),
            Self::V2(directory) => device_filter::deny(directory, 5, 1).context("failed to attach the device filter"),
        }
    }

    pub(crate) fn add(&self, pid: u32) -> Result<()> {
        self.directories().into_iter().try_for_each(|directory| write(directory, "cgroup.procs", pid))
    }

    /// Sends SIGKILL to every process, and returns whether there was one.
    pub(crate) fn kill(&self) -> bool {
        let mut found = false;
        for directory in self.directory("memory").map(subtree).unwrap_or_default() {
            let processes = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
            for pid in processes.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)) {
                found |= kill_process(pid, Signal::KILL).is_ok();
            }
        }
        found
    }

    /// Kills every process, and removes the cgroup with those below it.
    pub(crate) fn destroy(&self) -> Result<()> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        loop {
            self.kill();
            let mut directories = self.directories().into_iter().flat_map(subtree);
            let busy = directories.find_map(|path| {
                Some((fs::remove_dir(&path).err().filter(|e| e.kind() != io::ErrorKind::NotFound)?, path))
            });
            match busy {
                None => return Ok(()),
                Some((error, path)) if Instant::now() > deadline => {
                    return failed(format!("failed to remove the cgroup {}: {error}", path.display()));
                }
                Some(_) => std::thread::sleep(Duration::from_millis(5)),
            }
        }
    }

    /// Removes the cgroup unless it has processes or children.
    pub(crate) fn remove_if_empty(&self) {
        for directory in self.directories() {
            drop(fs::remove_dir(directory));
        }
    }

    pub(crate) fn was_oom_killed(&self) -> bool {
        let file = if matches!(self, Self::V2(_)) { "memory.events" } else { "memory.oom_control" };
        field(&self.read("memory", file), "oom_kill").is_some_and(|count| count > 0)
    }

    /// `None` if the cgroup is gone.
    pub(crate) fn usage(&self) -> Option<(v1::CpuUsage, v1::MemoryUsage)> {
        let number = |controller, file| self.read(controller, file).trim().parse::<u64>().ok();
        let (cpu, usage, limit, [inactive, rss, faults, major_faults]) = match self {
            Self::V1(_) => (
                number("cpuacct", "cpuacct.usage")?,
                number("memory", "memory.usage_in_bytes")?,
                number("memory", "memory.limit_in_bytes").filter(|limit| *limit < 1 << 62),
                ["total_inactive_file", "total_rss", "total_pgfault", "total_pgmajfault"],
            ),
            Self::V2(_) => (
                field(&self.read("cpu", "cpu.stat"), "usage_usec")?.saturating_mul(1000),
                number("memory", "memory.current")?,
                number("memory", "memory.max"),
                ["inactive_file", "anon", "pgfault", "pgmajfault"],
            ),
        };
        let (stat, timestamp) = (self.read("memory", "memory.stat"), now());
        let working_set = usage.saturating_sub(field(&stat, inactive).unwrap_or(0));
        let value = |value: Option<u64>| value.map(|value| v1::UInt64Value { value });
        let memory = v1::MemoryUsage {
            timestamp,
            working_set_bytes: value(Some(working_set)),
            available_bytes: value(limit.map(|limit| limit.saturating_sub(working_set))),
            usage_bytes: value(Some(usage)),
            rss_bytes: value(field(&stat, rss)),
            page_faults: value(field(&stat, faults)),
            major_page_faults: value(field(&stat, major_faults)),
        };
        Some((v1::CpuUsage { timestamp, usage_core_nano_seconds: value(Some(cpu)), usage_nano_cores: None }, memory))
    }
}

/// A directory and those below it, children first. Only a privileged container can create any.
fn subtree(directory: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    children.flat_map(|entry| subtree(&entry.path())).chain([directory.to_owned()]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resize_on_version_2_sets_no_limit_below_the_working_set() {
        let directory = tempfile::tempdir().unwrap();
        for (file, content) in [
            ("cpu.stat", "usage_usec 1"),
            ("memory.current", "800"),
            ("memory.stat", "inactive_file 300"),
            ("memory.max", "900"),
        ] {
            fs::write(directory.path().join(file), content).unwrap();
        }
        let cgroup = Cgroup::V2(directory.path().to_owned());
        for (memory_limit_in_bytes, is_applied, expected) in [(400, false, "900"), (600, true, "600"), (0, true, "max")]
        {
            let resources = v1::LinuxContainerResources { memory_limit_in_bytes, ..Default::default() };
            assert_eq!(cgroup.resize(&resources).is_ok(), is_applied);
            assert_eq!(cgroup.read("memory", "memory.max"), expected);
        }
    }
}
