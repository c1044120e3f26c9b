//! Reads cgroups of either version, and limits those above pods.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{field, read};

/// Memory in use, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    pub(crate) usage: u64,
    /// The usage without inactive page cache.
    pub(crate) working_set: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Cgroups {
    mount: PathBuf,
    pub(crate) is_v2: bool,
}

impl Cgroups {
    pub(crate) fn at(mount: impl Into<PathBuf>) -> Cgroups {
        let mount = mount.into();
        Cgroups { is_v2: mount.join("cgroup.controllers").exists(), mount }
    }

    pub(crate) fn directory(&self, controller: &str, cgroup: &str) -> PathBuf {
        self.mount.join(if self.is_v2 { "" } else { controller }).join(cgroup.trim_start_matches('/'))
    }

    pub(crate) fn memory(&self, cgroup: &str) -> Option<Memory> {
        let directory = self.directory("memory", cgroup);
        let stat = read(directory.join("memory.stat"));
        let (usage, inactive) = if self.is_v2 {
            // The root cgroup has no memory.current.
            let current = read(directory.join("memory.current")).parse().ok();
            (current.or_else(|| Some(field(&stat, "anon")? + field(&stat, "file")?))?, field(&stat, "inactive_file")?)
        } else {
            (read(directory.join("memory.usage_in_bytes")).parse().ok()?, field(&stat, "total_inactive_file")?)
        };
        Some(Memory { usage, working_set: u64::saturating_sub(usage, inactive) })
    }

    pub(crate) fn processes(&self, cgroup: &str) -> Option<u64> {
        read(self.directory("pids", cgroup).join("pids.current")).parse().ok()
    }

    /// Limits a cgroup, if the runtime has created it.
    pub(crate) fn limit(&self, cgroup: &str, memory: u64, pids: Option<u64>, millicores: u64) -> std::io::Result<()> {
        if !self.directory("memory", cgroup).exists() {
            return Ok(());
        }
        let memory_file = if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
        write_if_different(&self.directory("memory", cgroup).join(memory_file), memory)?;
        self.weigh(cgroup, millicores)?;
        pids.map_or(Ok(()), |pids| write_if_different(&self.directory("pids", cgroup).join("pids.max"), pids))
    }

    /// Sets a cgroup's share of a busy CPU, if the runtime has created it.
    pub(crate) fn weigh(&self, cgroup: &str, millicores: u64) -> std::io::Result<()> {
        let shares = (millicores.saturating_mul(1024) / 1000).clamp(2, 262_144);
        let (file, value) =
            if self.is_v2 { ("cpu.weight", 1 + (shares - 2) * 9999 / 262_142) } else { ("cpu.shares", shares) };
        match write_if_different(&self.directory("cpu", cgroup).join(file), value) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// The cgroup v2 settings of every container: it does not swap, and runs out of memory as a whole.
    pub(crate) fn container_files(&self, single_process_oom_kill: bool) -> BTreeMap<String, String> {
        // Some kernels, such as Raspberry Pi's, boot with the memory controller off.
        if !read(self.mount.join("cgroup.controllers")).split_whitespace().any(|name| name == "memory") {
            return BTreeMap::new();
        }
        // The root has no such file, and no cgroup has one if the kernel does not account for swap.
        let mut children = std::fs::read_dir(&self.mount).into_iter().flatten().flatten();
        let has_swap = children.any(|child| child.path().join("memory.swap.max").exists());
        let files = [("memory.oom.group", "1", !single_process_oom_kill), ("memory.swap.max", "0", has_swap)];
        let wanted = files.into_iter().filter(|(_, _, applies)| *applies);
        wanted.map(|(file, value, _)| (file.into(), value.into())).collect()
    }
}

fn write_if_different(path: &Path, value: u64) -> std::io::Result<()> {
    let value = value.to_string();
    if read(path) == value { Ok(()) } else { std::fs::write(path, value) }
}

/// The cgroup of all pods, of a QoS class, or of a pod, from the names below the root.
pub(crate) fn path(root: &str, names: &[&str], is_systemd: bool) -> String {
    let names = root.split('/').chain(names.iter().copied()).filter(|name| !name.is_empty());
    let (mut path, mut slice) = (String::new(), String::new());
    for name in names {
        path.push('/');
        if is_systemd {
            slice += &name.trim_end_matches(".slice").replace('-', "_");
            path.extend([slice.as_str(), ".slice"]);
            slice.push('-');
        } else {
            path += name;
        }
    }
    path
}
