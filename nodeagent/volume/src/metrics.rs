//! The kubelet's metric of volume operations, in the process's default registry.

use std::sync::LazyLock;
use std::time::Duration;

use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::Volume;
use prometheus::HistogramVec;

use crate::Mounted;

fairlead_metrics::families! {
    /// `storage_*`.
    Storage {
        duration: HistogramVec = "storage_operation_duration_seconds", "Seconds that a volume operation took.",
            labels ["operation_name", "status", "volume_plugin"], buckets fairlead_metrics::exponential(0.1, 2.5, 10);
    }
}

static STORAGE: LazyLock<Storage> =
    LazyLock::new(|| Storage::register(prometheus::default_registry()).expect("the name is unique"));

/// The kubelet's name for the plugin of a volume. That of a claim is known only once it is mounted.
pub fn plugin_name(volume: &Volume, mounted: Option<&Mounted>) -> String {
    let name = match volume.as_map().iter().map(|(key, _)| key).find(|key| *key != "name").unwrap_or_default() {
        "configMap" => "configmap",
        "downwardAPI" => "downward-api",
        "emptyDir" => "empty-dir",
        "hostPath" => "host-path",
        "persistentVolumeClaim" | "ephemeral" => mounted.map_or("unknown", |mounted| mounted.claim_plugin),
        other => other,
    };
    format!("kubernetes.io/{name}")
}

/// `mounted` is `None` after a failure.
pub(crate) fn record_mount(volume: &Volume, mounted: Option<&Mounted>, took: Duration) {
    let status = if mounted.is_some() { "success" } else { "fail-unknown" };
    STORAGE
        .duration
        .with_label_values(&["volume_mount", status, &plugin_name(volume, mounted)])
        .observe(took.as_secs_f64());
}
