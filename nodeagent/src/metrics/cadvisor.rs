//! `/metrics/cadvisor`: the cgroups of the machine, of pods and of containers, read from their files at each scrape.
//!
//! As with cAdvisor, only a container's series have the labels `container` and `image`; queries rely on that to count nothing twice.

use std::collections::HashMap;
use std::time::SystemTime;

use fairlead_cri::{Error, Labels, label, v1};
use fairlead_server::Exposition;
use fairlead_typed::core_v1::Pod;

use crate::host::NodeHost;
use crate::housekeeping::{cgroup_of, pod_cgroup};
use crate::machine::cgroup::Cgroups;
use crate::machine::{field, read};

/// A name, a help text, and for cgroup v1 and v2 the source and its divisor. A source is a file with a key or a word's position.
type Family = (&'static str, &'static str, [(&'static str, f64); 2]);

const FAMILIES: &[Family] = &[
    ("container_cpu_usage_seconds_total", "CPU time", [("cpuacct.usage 0", 1e9), ("cpu.stat usage_usec", 1e6)]),
    ("container_cpu_user_seconds_total", "User time", [("cpuacct.stat user", 1e2), ("cpu.stat user_usec", 1e6)]),
    (
        "container_cpu_system_seconds_total",
        "System time",
        [("cpuacct.stat system", 1e2), ("cpu.stat system_usec", 1e6)],
    ),
    (
        "container_spec_cpu_quota",
        "CPU limit, in microseconds of a period",
        [("cpu.cfs_quota_us 0", 1.0), ("cpu.max 0", 1.0)],
    ),
    ("container_spec_cpu_period", "Period of the CPU limit", [("cpu.cfs_period_us 0", 1.0), ("cpu.max 1", 1.0)]),
    ("container_memory_rss", "Anonymous memory", [("memory.stat total_rss", 1.0), ("memory.stat anon", 1.0)]),
    ("container_memory_cache", "Page cache", [("memory.stat total_cache", 1.0), ("memory.stat file", 1.0)]),
    (
        "container_memory_mapped_file",
        "Mapped files",
        [("memory.stat total_mapped_file", 1.0), ("memory.stat file_mapped", 1.0)],
    ),
    ("container_memory_max_usage_bytes", "Peak memory", [("memory.max_usage_in_bytes 0", 1.0), ("memory.peak 0", 1.0)]),
    ("container_memory_failcnt", "Hits of the limit", [("memory.failcnt 0", 1.0), ("memory.events max", 1.0)]),
    (
        "container_oom_events_total",
        "OOM kills",
        [("memory.oom_control oom_kill", 1.0), ("memory.events oom_kill", 1.0)],
    ),
    ("container_threads", "Threads", [("pids.current 0", 1.0), ("pids.current 0", 1.0)]),
];
/// Only for cgroups with a CPU limit.
const THROTTLING: &[Family] = &[
    (
        "container_cpu_cfs_periods_total",
        "Periods of the CPU limit",
        [("cpu.stat nr_periods", 1.0), ("cpu.stat nr_periods", 1.0)],
    ),
    (
        "container_cpu_cfs_throttled_periods_total",
        "Throttled periods",
        [("cpu.stat nr_throttled", 1.0), ("cpu.stat nr_throttled", 1.0)],
    ),
    (
        "container_cpu_cfs_throttled_seconds_total",
        "Throttled time",
        [("cpu.stat throttled_time", 1e9), ("cpu.stat throttled_usec", 1e6)],
    ),
];
/// Zero if the kernel has no value.
const OR_ZERO: &[Family] = &[
    ("container_memory_swap", "Swap in use", [("memory.stat total_swap", 1.0), ("memory.swap.current 0", 1.0)]),
    ("container_spec_memory_limit_bytes", "Memory limit", [("memory.limit_in_bytes 0", 1.0), ("memory.max 0", 1.0)]),
];
/// With the file and the operation of cgroup v1, and the key in `io.stat` of v2.
const DISK: [(&str, &str, &str, &str, &str); 4] = [
    ("container_fs_reads_bytes_total", "Bytes read", "blkio.throttle.io_service_bytes_recursive", "Read ", "rbytes="),
    (
        "container_fs_writes_bytes_total",
        "Bytes written",
        "blkio.throttle.io_service_bytes_recursive",
        "Write ",
        "wbytes=",
    ),
    ("container_fs_reads_total", "Reads", "blkio.throttle.io_serviced_recursive", "Read ", "rios="),
    ("container_fs_writes_total", "Writes", "blkio.throttle.io_serviced_recursive", "Write ", "wios="),
];
/// With the column in `/proc/net/dev`.
const NETWORK: [(&str, &str, usize); 8] = [
    ("container_network_receive_bytes_total", "Bytes received", 0),
    ("container_network_receive_packets_total", "Packets received", 1),
    ("container_network_receive_errors_total", "Errors in packets received", 2),
    ("container_network_receive_packets_dropped_total", "Drops of packets received", 3),
    ("container_network_transmit_bytes_total", "Bytes sent", 8),
    ("container_network_transmit_packets_total", "Packets sent", 9),
    ("container_network_transmit_errors_total", "Errors in packets sent", 10),
    ("container_network_transmit_packets_dropped_total", "Drops of packets sent", 11),
];

type Pairs<'a> = [(&'a str, &'a str)];

/// The files of one cgroup, each read once.
struct Files<'a> {
    cgroups: &'a Cgroups,
    cgroup: &'a str,
    known: HashMap<&'static str, String>,
}

impl Files<'_> {
    fn text(&mut self, file: &'static str) -> &str {
        let controller = file.split('.').next().unwrap_or(file);
        self.known.entry(file).or_insert_with(|| read(self.cgroups.directory(controller, self.cgroup).join(file)))
    }

    /// `None` also for a limit that is not set.
    fn value(&mut self, sources: [(&'static str, f64); 2]) -> Option<f64> {
        let (source, divisor) = sources[usize::from(self.cgroups.is_v2)];
        let (file, key) = source.split_once(' ')?;
        let text = self.text(file);
        let number = match key.parse() {
            Ok(position) => text.split(' ').nth(position)?.parse().ok()?,
            Err(_) => field(text, key)?,
        };
        (number < 1 << 62).then_some(number as f64 / divisor)
    }
}

fn add_disks(files: &mut Files<'_>, labels: &Pairs<'_>, out: &mut Exposition) {
    for (name, help, v1_file, v1_key, v2_key) in DISK {
        let (file, key) = if files.cgroups.is_v2 { ("io.stat", v2_key) } else { (v1_file, v1_key) };
        for (number, rest) in files.text(file).lines().filter_map(|line| line.split_once(' ')) {
            let Some(value) = rest.split_once(key).and_then(|(_, rest)| rest.split(' ').next()?.parse().ok()) else {
                continue;
            };
            let link = std::fs::read_link(format!("/sys/dev/block/{number}")).unwrap_or_default();
            let device = link.file_name().map_or(number.to_owned(), |name| format!("/dev/{}", name.display()));
            out.set(name, help, &[labels, &[("device", &device)]].concat(), value);
        }
    }
}

fn add_cgroup(cgroups: &Cgroups, cgroup: &str, labels: &Pairs<'_>, out: &mut Exposition) {
    if !cgroups.directory("memory", cgroup).exists() {
        return;
    }
    let (mut files, labels) = (Files { cgroups, cgroup, known: HashMap::new() }, [labels, &[("id", cgroup)]].concat());
    let has_quota = files.value([("cpu.cfs_quota_us 0", 1.0), ("cpu.max 0", 1.0)]).is_some();
    for (name, help, sources) in FAMILIES.iter().chain(THROTTLING.iter().filter(|_| has_quota)) {
        let cpu = (*name == "container_cpu_usage_seconds_total").then_some(("cpu", "total"));
        if let Some(value) = files.value(*sources) {
            out.set(name, help, &[&labels, cpu.as_slice()].concat(), value);
        }
    }
    for (name, help, sources) in OR_ZERO {
        out.set(name, help, &labels, files.value(*sources).unwrap_or(0.0));
    }
    if let Some(memory) = cgroups.memory(cgroup) {
        out.set("container_memory_usage_bytes", "Memory with all caches", &labels, memory.usage as f64);
        out.set(
            "container_memory_working_set_bytes",
            "Memory without inactive files",
            &labels,
            memory.working_set as f64,
        );
    }
    out.set("container_last_seen", "Time of this scrape", &labels, super::unix_seconds(SystemTime::now()));
    add_disks(&mut files, &labels, out);
}

fn add_network(pid: &str, labels: &Pairs<'_>, out: &mut Exposition) {
    let table = read(format!("/proc/{pid}/net/dev"));
    for (interface, counters) in
        table.lines().filter_map(|line| line.trim().split_once(':')).filter(|(name, _)| *name != "lo")
    {
        for (name, help, column) in NETWORK {
            if let Some(Ok(value)) = counters.split_whitespace().nth(column).map(str::parse) {
                out.set(name, help, &[labels, &[("interface", interface)]].concat(), value);
            }
        }
    }
}

fn add_pod(cgroups: &Cgroups, parent: &str, pod: &Pod, containers: &[v1::Container], out: &mut Exposition) {
    let of_pod = [("namespace", pod.namespace()), ("pod", pod.name())];
    add_cgroup(cgroups, parent, &of_pod, out);
    let entries = std::fs::read_dir(cgroups.directory("memory", parent)).into_iter().flatten().flatten();
    let children: Vec<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    for container in containers.iter().filter(|it| it.labels.get(label::POD_UID).is_some_and(|uid| uid == pod.uid())) {
        // Runtimes add prefixes to the ID. CRI-O's monitor has a cgroup with a longer one.
        let Some(child) = children.iter().filter(|name| name.contains(&container.id)).min_by_key(|name| name.len())
        else {
            continue;
        };
        let (cgroup, name) = (format!("{parent}/{child}"), container.metadata.as_ref().map_or("", |it| &it.name));
        let image =
            pod.spec().all_containers().find(|it| it.name() == name).map_or(&*container.image_ref, |it| it.image());
        let labels = [&of_pod[..], &[("container", name), ("image", image), ("name", &container.id)]].concat();
        add_cgroup(cgroups, &cgroup, &labels, out);
        let started = (container.created_at / 1_000_000_000) as f64;
        out.set(
            "container_start_time_seconds",
            "Start, in Unix time",
            &[&labels[..], &[("id", &cgroup)]].concat(),
            started,
        );
        let processes = read(cgroups.directory("memory", &cgroup).join("cgroup.procs"));
        if let Some(pid) = processes.lines().next().filter(|_| !pod.spec().host_network()) {
            // cAdvisor has these on the pause container, so some queries ask for an image.
            add_network(
                pid,
                &[&of_pod[..], &[("id", parent), ("image", "sandbox"), ("name", &container.pod_sandbox_id)]].concat(),
                out,
            );
        }
    }
}

fn collect(host: &NodeHost, containers: &[v1::Container]) -> String {
    let (mut out, machine) = (Exposition::default(), &host.profile.machine);
    out.set("machine_cpu_cores", "Logical CPUs", &[], machine.cpus as f64);
    out.set("machine_memory_bytes", "Memory of the machine", &[], machine.memory as f64);
    if let Some(cgroups) = &host.cgroups {
        add_cgroup(cgroups, "/", &[], &mut out);
        for class in ["", "burstable", "besteffort"] {
            add_cgroup(cgroups, &cgroup_of(host, &["kubepods", class]), &[], &mut out);
        }
        for pod in host.pods.pods() {
            add_pod(cgroups, &pod_cgroup(host, &pod), &pod, containers, &mut out);
        }
    }
    out.to_string()
}

pub(crate) async fn text(host: &NodeHost) -> Result<String, Error> {
    let mut containers = host.runtime.list_containers(&Labels::new()).await?;
    containers.retain(|container| container.state() == v1::ContainerState::ContainerRunning);
    Ok(host.blocking(move |host| collect(host, &containers)).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_of_cgroups_give_the_same_series() {
        let v1 = [
            ("cpuacct/c/cpuacct.usage", "1500000000"),
            ("cpu/c/cpu.cfs_quota_us", "50000"),
            ("cpu/c/cpu.stat", "throttled_time 2000000000"),
            ("memory/c/memory.usage_in_bytes", "900"),
            ("memory/c/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/c/memory.stat", "rss 1\ntotal_rss 500\ntotal_inactive_file 200"),
            ("blkio/c/blkio.throttle.io_service_bytes_recursive", "0:1 Read 3\n0:1 Write 4\nTotal 7"),
        ];
        let v2 = [
            ("cgroup.controllers", ""),
            ("c/cpu.max", "50000 100000"),
            ("c/cpu.stat", "usage_usec 1500000\nthrottled_usec 2000000"),
            ("c/memory.current", "900"),
            ("c/memory.max", "max"),
            ("c/memory.stat", "anon 500\ninactive_file 200"),
            ("c/io.stat", "0:1 rbytes=3 wbytes=4 rios=1"),
        ];
        for files in [v1, v2] {
            let (root, mut out) = (tempfile::tempdir().unwrap(), Exposition::default());
            for (name, content) in files {
                let path = root.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).and_then(|()| std::fs::write(&path, content)).unwrap();
            }
            add_cgroup(&Cgroups::at(root.path()), "/c", &[], &mut out);
            for series in [
                r#"cpu_usage_seconds_total{id="/c",cpu="total"} 1.5"#,
                r#"cpu_cfs_throttled_seconds_total{id="/c"} 2"#,
                r#"memory_working_set_bytes{id="/c"} 700"#,
                r#"memory_rss{id="/c"} 500"#,
                r#"spec_memory_limit_bytes{id="/c"} 0"#,
                r#"fs_writes_bytes_total{id="/c",device="0:1"} 4"#,
            ] {
                assert!(out.to_string().contains(&format!("\ncontainer_{series}\n")), "{series} is not in\n{out}");
            }
        }
    }
}
