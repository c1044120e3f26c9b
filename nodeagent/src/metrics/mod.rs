//! `/metrics`, under the kubelet's names. Counters are those of the process; the rest is read at each scrape.

pub(crate) mod cadvisor;
mod runtime;

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fairlead_metrics::{exponential, families};
use fairlead_server::Exposition;
use prometheus::{DEFAULT_BUCKETS, HistogramVec, IntCounter, IntCounterVec, TextEncoder};

pub(crate) use self::runtime::Measured;
use crate::certificate::serving::ServingSource;
use crate::host::NodeHost;
use crate::machine::{field, read};

families! {
    /// What the agent counts outside of pod workers.
    Counters {
        requests: IntCounterVec = "rest_client_requests_total", "Requests to the API.", labels ["code", "host", "method"];
        request_duration: HistogramVec = "rest_client_request_duration_seconds", "Seconds that a request to the API took.",
            labels ["host", "verb"], buckets DEFAULT_BUCKETS;
        operations: IntCounterVec = "kubelet_runtime_operations_total", "Calls of the runtime.", labels ["operation_type"];
        operation_errors: IntCounterVec = "kubelet_runtime_operations_errors_total", "Failed calls of the runtime.",
            labels ["operation_type"];
        operation_duration: HistogramVec = "kubelet_runtime_operations_duration_seconds", "Seconds that a call of the runtime took.",
            labels ["operation_type"], buckets exponential(0.005, 2.5, 14);
        cgroup_duration: HistogramVec = "kubelet_cgroup_manager_duration_seconds", "Seconds that setting the CPU weights took.",
            labels ["operation_type"], buckets DEFAULT_BUCKETS;
        evictions: IntCounterVec = "kubelet_evictions", "Pods evicted for a shortage.", labels ["eviction_signal"];
        client_renew_errors: IntCounter = "kubelet_certificate_manager_client_expiration_renew_errors",
            "Failures to obtain a client certificate.";
        server_renew_errors: IntCounter = "kubelet_server_expiration_renew_errors", "Failures to obtain a serving certificate.";
    }
}

pub(crate) static AGENT: LazyLock<Counters> =
    LazyLock::new(|| Counters::register(prometheus::default_registry()).expect("the names are unique"));

/// In the order of [`fairlead_csi::VolumeStats`].
const CLAIM_FAMILIES: [(&str, &str); 6] = [
    ("kubelet_volume_stats_capacity_bytes", "Size of the volume"),
    ("kubelet_volume_stats_available_bytes", "Free space of the volume"),
    ("kubelet_volume_stats_used_bytes", "Used space of the volume"),
    ("kubelet_volume_stats_inodes", "Inodes of the volume"),
    ("kubelet_volume_stats_inodes_free", "Free inodes of the volume"),
    ("kubelet_volume_stats_inodes_used", "Used inodes of the volume"),
];

/// Counts a client's requests.
pub(crate) struct Requests;

impl fairlead_client::rest::Observer for Requests {
    fn answered(&self, method: &http::Method, host: &str, code: &str, took: Duration) {
        AGENT.requests.with_label_values(&[code, host, method.as_str()]).inc();
        AGENT.request_duration.with_label_values(&[host, method.as_str()]).observe(took.as_secs_f64());
    }
}

fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as f64
}

fn add_process(host: &NodeHost, out: &mut Exposition) {
    let cpu =
        Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)).unwrap_or_default();
    let resident = field(&read("/proc/self/status"), "VmRSS").unwrap_or(0) * 1024;
    out.set("process_cpu_seconds_total", "CPU time of the agent", &[], cpu.as_secs_f64());
    out.set("process_resident_memory_bytes", "Resident memory of the agent", &[], resident as f64);
    out.set("process_start_time_seconds", "Start of the agent, in Unix time", &[], unix_seconds(host.started));
    let version = [("git_version", host.profile.machine.info.kubelet_version())];
    out.set("kubernetes_build_info", "The version, as a label", &version, 1.0);
}

fn add_certificates(host: &NodeHost, out: &mut Exposition) {
    let config = &host.config;
    let client = config.identity.as_ref().and_then(|identity| identity.managed_certificate(&config.cert_dir));
    let server = match &config.serving {
        ServingSource::Files { certificate, .. } => Some(certificate.clone()),
        ServingSource::Cluster => Some(config.cert_dir.join("kubelet-server-current.pem")),
        ServingSource::SelfSigned => None,
    };
    for (name, path) in [
        ("kubelet_certificate_manager_client_ttl_seconds", client),
        ("kubelet_certificate_manager_server_ttl_seconds", server),
    ] {
        if let Some(Ok(certificate)) = path.map(|path| fairlead_tls::Certificate::from_pem(read(path).as_bytes())) {
            out.set(
                name,
                "Time until the certificate expires",
                &[],
                certificate.not_after() as f64 - unix_seconds(SystemTime::now()),
            );
        }
    }
}

fn add_pods(host: &NodeHost, out: &mut Exposition) {
    let (mut running, mut exited) = (0, 0);
    for pod in host.pods.pods() {
        for status in pod.status().container_statuses().iter().chain(pod.status().init_container_statuses()) {
            running += u32::from(status.state().running().is_some());
            exited += u32::from(status.state().terminated().is_some())
                + u32::from(status.last_state().terminated().is_some());
        }
        for (claim, stats) in host.pods.claim_usage(pod.uid()).values() {
            for ((name, help), value) in CLAIM_FAMILIES.into_iter().zip([stats.bytes, stats.inodes].concat()) {
                out.set(name, help, &[("namespace", pod.namespace()), ("persistentvolumeclaim", claim)], value as f64);
            }
        }
    }
    for (state, count) in [("running", running), ("exited", exited)] {
        out.set("kubelet_running_containers", "Containers by state", &[("container_state", state)], count.into());
    }
    for (plugin, counts) in host.pods.volume_counts() {
        for (state, count) in ["desired_state_of_world", "actual_state_of_world"].into_iter().zip(counts) {
            out.set(
                "volume_manager_total_volumes",
                "Volumes of pods",
                &[("plugin_name", &plugin), ("state", state)],
                count as f64,
            );
        }
    }
}

pub(crate) fn text(host: &NodeHost) -> String {
    let mut out = Exposition::default();
    add_process(host, &mut out);
    add_certificates(host, &mut out);
    add_pods(host, &mut out);
    if let Some(archive) = &host.logs {
        archive.metrics(&mut |name, help, labels, value| out.set(name, help, labels, value));
    }
    TextEncoder::new().encode_to_string(&prometheus::gather()).unwrap_or_default()
        + &out.to_string()
        + &fairlead_client::events::dropped_metric()
        + &fairlead_client::cache::staleness_metric()
}
