//! What a pod manager is built from.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::clock::Clock;
use fairlead_client::events::Recorder;
use fairlead_client::rest::Client;
use fairlead_cri::Runtime;
use fairlead_typed::core_v1::{Node, Pod};
use tokio::sync::watch;

pub(crate) const DEFAULT_POD_LOGS: &str = "/var/log/pods";

/// Settings of a [`PodManager`](crate::PodManager). The defaults are the kubelet's.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The name of the Node.
    pub node_name: String,
    /// Holds each pod's volumes and generated files. No other node may use it.
    pub root_dir: PathBuf,
    /// Holds container logs.
    pub pod_logs_dir: PathBuf,
    /// A manifest of a static pod, or a directory of them.
    pub static_pod_path: Option<PathBuf>,
    /// How often static pods are read when no change is announced.
    pub file_check_frequency: Duration,
    /// The addresses of the cluster's DNS servers.
    pub cluster_dns: Vec<String>,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// The resolver configuration that pods inherit.
    pub resolv_conf: Option<PathBuf>,
    /// The cgroup that holds `kubepods`. Without one, the runtime chooses where containers go.
    pub cgroup_root: Option<String>,
    /// Whether the runtime uses the systemd cgroup driver, which names cgroups as slices.
    pub systemd_cgroups: bool,
    /// The cgroup v2 files that are set for every container, with their values.
    pub container_cgroup_files: BTreeMap<String, String>,
    /// The node's addresses, for static pods while there is no Node.
    pub node_ips: Vec<String>,
    /// The runtime takes pods' addresses from the Node's pod CIDRs, so a sandbox outside them is replaced.
    pub addresses_from_pod_cidrs: bool,
    /// Whether CPU limits are enforced.
    pub cpu_cfs_quota: bool,
    /// The size in bytes at which a log is rotated.
    pub container_log_max_size: u64,
    /// The most log files of a container, the current one included.
    pub container_log_max_files: usize,
    /// Sysctls, or prefixes ending in `*`, that pods may set besides the safe ones.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers without a seccomp profile get the runtime's default.
    pub seccomp_default: bool,
    /// The longest back-off before a container restarts.
    pub max_container_restart_period: Duration,
    /// There is no API server: only static pods run.
    pub standalone: bool,
    /// For simulated nodes: no file is written, nothing is mounted, and network probes and hooks succeed without connecting.
    pub fake: bool,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            node_name: String::new(),
            root_dir: "/var/lib/kubelet".into(),
            pod_logs_dir: DEFAULT_POD_LOGS.into(),
            static_pod_path: None,
            file_check_frequency: Duration::from_secs(20),
            cluster_dns: Vec::new(),
            cluster_domain: String::new(),
            resolv_conf: Some("/etc/resolv.conf".into()),
            cgroup_root: None,
            systemd_cgroups: false,
            container_cgroup_files: BTreeMap::new(),
            node_ips: Vec::new(),
            addresses_from_pod_cidrs: false,
            cpu_cfs_quota: true,
            container_log_max_size: 10 << 20,
            container_log_max_files: 5,
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            max_container_restart_period: Duration::from_secs(300),
            standalone: false,
            fake: false,
        }
    }
}

impl Settings {
    /// The directory of a pod's volumes and generated files.
    pub fn pod_directory(&self, uid: &str) -> PathBuf {
        self.root_dir.join("pods").join(uid)
    }

    /// The directory of a pod's logs.
    pub(crate) fn pod_log_directory(&self, pod: &Pod) -> PathBuf {
        // A file name has at most 255 bytes.
        let room = 253_usize.saturating_sub(pod.namespace().len() + pod.uid().len());
        let name = pod.name().get(..room).unwrap_or(pod.name());
        self.pod_logs_dir.join(format!("{}_{name}_{}", pod.namespace(), pod.uid()))
    }
}

/// What a [`PodManager`](crate::PodManager) works with.
#[derive(Clone, Debug)]
pub struct Dependencies {
    /// A client with the node's identity.
    pub client: Client,
    /// Records events.
    pub recorder: Recorder,
    /// The time for statuses; it must agree with the runtime's timestamps.
    pub clock: Clock,
    /// Runs containers.
    pub runtime: Arc<dyn Runtime>,
    /// The latest Node. Nothing is requested from the API before the first one; static pods do not wait for it.
    pub node: watch::Receiver<Option<Arc<Node>>>,
}
