//! What the machine is and has: facts for the Node, and checks before the agent starts.

pub(crate) mod cgroup;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use fairlead_api::version::architecture;
pub(crate) use fairlead_nft::addresses::lacks;
use fairlead_typed::core_v1::{NodeSwapStatus, NodeSystemInfo};

/// The values that `protectKernelDefaults` demands.
const KERNEL_DEFAULTS: [(&str, &str); 6] = [
    ("vm/overcommit_memory", "1"),
    ("vm/panic_on_oom", "0"),
    ("kernel/panic", "10"),
    ("kernel/panic_on_oops", "1"),
    ("kernel/keys/root_maxkeys", "1000000"),
    ("kernel/keys/root_maxbytes", "25000000"),
];

#[derive(Clone, Debug)]
pub(crate) struct Machine {
    pub(crate) cpus: u64,
    pub(crate) memory: u64,
    pub(crate) storage: u64,
    /// Bytes by page size.
    pub(crate) huge_pages: BTreeMap<u64, u64>,
    pub(crate) info: NodeSystemInfo,
}

/// A kernel file's content; empty if it cannot be read.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// The number after `name` in a file of lines such as `MemTotal: 123 kB` or `inactive_file 123`.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()?.trim_end_matches(':') == name).then(|| words.next()?.parse().ok())?
    })
}

pub(crate) fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn common_info() -> NodeSystemInfo {
    NodeSystemInfo::default()
        .with_operating_system("linux")
        .with_architecture(architecture())
        .with_kernel_version(rustix::system::uname().release().to_string_lossy())
        .with_kubelet_version(format!("v{}.4+fairlead-{}", fairlead_api::version::RELEASE, env!("CARGO_PKG_VERSION")))
}

impl Machine {
    pub(crate) fn detect(root: &Path) -> Result<Machine, String> {
        let meminfo = read("/proc/meminfo");
        let memory = field(&meminfo, "MemTotal").ok_or("cannot read MemTotal in /proc/meminfo")? * 1024;
        let storage = usage::filesystem(root)
            .ok_or_else(|| format!("cannot read the file system capacity of {}", root.display()))?;
        let release = read("/etc/os-release");
        let os_image = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux");
        let machine_id = read("/etc/machine-id");
        let system_uuid = Some(read("/sys/class/dmi/id/product_uuid")).filter(|uuid| !uuid.is_empty());
        let mut info = common_info()
            .with_os_image(os_image.trim_matches('"'))
            .with_boot_id(read("/proc/sys/kernel/random/boot_id"))
            .with_system_uuid(system_uuid.unwrap_or_else(|| machine_id.clone()))
            .with_machine_id(machine_id);
        if let Some(swap) = field(&meminfo, "SwapTotal").filter(|swap| *swap > 0) {
            info.set_swap(NodeSwapStatus::default().with_capacity(i64::try_from(swap * 1024).unwrap_or(i64::MAX)));
        }
        let is_cpu = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let cpus = read("/proc/stat").lines().filter(is_cpu).count().max(1) as u64;
        Ok(Machine { cpus, memory, storage: storage.capacity_bytes, huge_pages: huge_pages(), info })
    }

    /// What a node with the fake runtime reports.
    pub(crate) fn fake() -> Machine {
        let info = common_info().with_os_image("Fairlead fake node");
        Machine { cpus: 32, memory: 128 << 30, storage: 1 << 40, huge_pages: BTreeMap::new(), info }
    }
}

fn huge_pages() -> BTreeMap<u64, u64> {
    let sizes = std::fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    let size_and_total = |entry: std::fs::DirEntry| {
        let kib: u64 = entry.file_name().to_str()?.strip_circumfix("hugepages-", "kB")?.parse().ok()?;
        let pages: u64 = read(entry.path().join("nr_hugepages")).parse().ok()?;
        Some((kib * 1024, kib * 1024 * pages))
    };
    sizes.filter_map(size_and_total).collect()
}

/// What the settings demand of the machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demands {
    pub(crate) no_swap: bool,
    pub(crate) cgroup_v2: bool,
    pub(crate) kernel_defaults: bool,
}

impl Demands {
    /// `proc` is where procfs is mounted.
    pub(crate) fn check(self, proc: &Path, has_cgroup_v2: bool) -> Result<(), String> {
        if self.no_swap && read(proc.join("swaps")).lines().count() > 1 {
            return Err("swap is on; turn it off or set failSwapOn (--fail-swap-on) to false".to_owned());
        }
        if self.cgroup_v2 && !has_cgroup_v2 {
            return Err("the machine uses cgroup v1, and failCgroupV1 (--fail-cgroupv1) is set".to_owned());
        }
        for (name, expected) in KERNEL_DEFAULTS.into_iter().filter(|_| self.kernel_defaults) {
            let actual = read(proc.join("sys").join(name));
            if actual != expected {
                return Err(format!("invalid kernel flag: {name}, expected value: {expected}, actual value: {actual}"));
            }
        }
        Ok(())
    }
}

/// The node's address when none is set: the one that its name resolves to, else the default route's, else loopback.
pub(crate) fn default_address(name: &str, prefer_v6: bool) -> IpAddr {
    if let Ok(address) = name.parse() {
        return address;
    }
    let is_own = |address: &IpAddr| !address.is_loopback() && !lacks(*address);
    let resolved = (name, 0).to_socket_addrs().into_iter().flatten();
    let resolved = resolved.map(|address| address.ip()).filter(is_own).find(|address| address.is_ipv6() == prefer_v6);
    let mut routes = [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")];
    if prefer_v6 {
        routes.reverse();
    }
    // Connecting a UDP socket sends nothing. It only makes the kernel choose a route and a source address.
    let source = |(local, documentation): (&str, &str)| {
        let socket = UdpSocket::bind(local).ok()?;
        socket.connect(documentation).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    resolved.or_else(|| routes.into_iter().find_map(source)).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

#[cfg(test)]
mod machine_test;
