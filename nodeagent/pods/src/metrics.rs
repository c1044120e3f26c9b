//! The kubelet's metrics of pod workers and of probes. The former are in the process's default registry.

use std::sync::LazyLock;
use std::time::Duration;

use fairlead_metrics::{exponential, families};
use fairlead_typed::core_v1::Pod;
use prometheus::{DEFAULT_BUCKETS, Histogram, HistogramVec, IntCounterVec, Registry, TextEncoder};

families! {
    /// `kubelet_pleg_*`, `kubelet_pod_*`.
    Workers {
        relist_duration: Histogram = "kubelet_pleg_relist_duration_seconds", "Seconds that listing all containers took.",
            buckets DEFAULT_BUCKETS;
        relist_interval: Histogram = "kubelet_pleg_relist_interval_seconds", "Seconds between lists of all containers.",
            buckets [&DEFAULT_BUCKETS[..], &[15.0, 60.0]].concat();
        step_duration: HistogramVec = "kubelet_pod_worker_duration_seconds", "Seconds that one sync of a pod took.",
            labels ["operation_type"], buckets [&DEFAULT_BUCKETS[..], &[60.0, 120.0]].concat();
        start_duration: Histogram = "kubelet_pod_start_duration_seconds", "Seconds from seeing a pod until it ran.",
            buckets exponential(0.25, 2.0, 14);
    }
}

pub(crate) static WORKERS: LazyLock<Workers> =
    LazyLock::new(|| Workers::register(prometheus::default_registry()).expect("the names are unique"));

families! {
    /// `prober_*`.
    ProbeFamilies {
        total: IntCounterVec = "prober_probe_total", "Probes by their result.",
            labels ["container", "namespace", "pod", "probe_type", "pod_uid", "result"];
        duration: HistogramVec = "prober_probe_duration_seconds", "Seconds that a probe took.",
            labels ["container", "namespace", "pod", "probe_type"], buckets DEFAULT_BUCKETS;
    }
}

/// The probes of one node.
#[derive(Debug)]
pub(crate) struct Probes(Registry, ProbeFamilies);

impl Probes {
    pub(crate) fn new() -> Probes {
        let registry = Registry::new();
        let families = ProbeFamilies::register(&registry).expect("the registry is empty");
        Probes(registry, families)
    }

    pub(crate) fn record(&self, pod: &Pod, container: &str, kind: &str, result: &str, took: Duration) {
        let labels = [container, pod.namespace(), pod.name(), kind, pod.uid(), result];
        self.1.total.with_label_values(&labels).inc();
        self.1.duration.with_label_values(&labels[..4]).observe(took.as_secs_f64());
    }

    pub(crate) fn forget(&self, pod: &Pod) {
        for container in pod.spec().all_containers() {
            for kind in ["Liveness", "Readiness", "Startup"] {
                for result in ["failed", "successful", "unknown"] {
                    let labels = [container.name(), pod.namespace(), pod.name(), kind, pod.uid(), result];
                    if self.1.total.remove_label_values(&labels).is_ok() {
                        drop(self.1.duration.remove_label_values(&labels[..4]));
                    }
                }
            }
        }
    }

    pub(crate) fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.0.gather()).unwrap_or_default()
    }
}
