//! Measures the machine's memory, CPU, process IDs and file systems. Every function may block.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use fairlead_server::FilesystemUsage;

use super::cgroup::{Cgroups, Memory};
use super::{field, read};
use crate::eviction::thresholds::Level;

pub(crate) fn memory(cgroups: &Cgroups) -> Option<Memory> {
    cgroups.memory("/").or_else(|| {
        let meminfo = read("/proc/meminfo");
        let usage = field(&meminfo, "MemTotal")?.saturating_sub(field(&meminfo, "MemFree")?) * 1024;
        Some(Memory { usage, working_set: usage.saturating_sub(field(&meminfo, "Inactive(file)")? * 1024) })
    })
}

/// The CPU time used since boot.
pub(crate) fn cpu_nanos() -> u64 {
    const BUSY_COLUMNS: [usize; 5] = [1, 2, 3, 6, 7];
    let stat = read("/proc/stat");
    let columns: Vec<&str> = stat.lines().next().unwrap_or_default().split_whitespace().collect();
    let ticks: u64 = BUSY_COLUMNS.iter().filter_map(|at| columns.get(*at)?.parse::<u64>().ok()).sum();
    ticks.saturating_mul(1_000_000_000 / rustix::param::clock_ticks_per_second().max(1))
}

pub(crate) fn pids() -> Option<Level> {
    let limits = ["/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"];
    let capacity: u64 = limits.iter().filter_map(|path| read(path).parse().ok()).min()?;
    let used: u64 = read("/proc/loadavg").split_whitespace().nth(3)?.split_once('/')?.1.parse().ok()?;
    Some(Level { available: capacity.saturating_sub(used), capacity })
}

pub(crate) fn filesystem(path: &Path) -> Option<FilesystemUsage> {
    let stat = rustix::fs::statvfs(path).ok()?;
    Some(FilesystemUsage {
        capacity_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        used_bytes: stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize),
        inodes: stat.f_files,
        inodes_free: stat.f_ffree,
        inodes_used: stat.f_files.saturating_sub(stat.f_ffree),
    })
}

pub(crate) fn device(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|metadata| metadata.dev())
}
