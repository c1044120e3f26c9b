//! Weighs the cgroups of the QoS classes, so that pods share a busy CPU in proportion to their requests.
//!
//! Guaranteed pods compete with the cgroups `burstable` and `besteffort` as wholes. The first gets the sum of its pods'
//! requests, and the second the least weight.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};

use crate::config::RuntimeChoice;
use crate::host::NodeHost;
use crate::housekeeping::{cgroup_of, pod_cgroup};
use crate::machine::cgroup::Cgroups;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Millicores by cgroup.
fn requests(host: &NodeHost) -> BTreeMap<String, u64> {
    let (mut requests, mut burstable) = (BTreeMap::new(), 0u64);
    for pod in host.pods.pods().iter().filter(|pod| !pod.is_finished()) {
        let millicores = pod.spec().requests().get("cpu").map_or(0, |cpu| cpu.milli_value().max(0).unsigned_abs());
        if pod.spec().qos_class() == "Burstable" {
            burstable = burstable.saturating_add(millicores);
        }
        // The embedded runtime weighs a pod's cgroup itself.
        if matches!(host.config.runtime, RuntimeChoice::Cri { .. }) {
            requests.insert(pod_cgroup(host, pod), millicores);
        }
    }
    requests.insert(cgroup_of(host, &["kubepods", "burstable"]), burstable);
    requests.insert(cgroup_of(host, &["kubepods", "besteffort"]), 0);
    requests
}

fn apply(host: &NodeHost, cgroups: &Cgroups) {
    let _timer = crate::metrics::AGENT.cgroup_duration.with_label_values(&["update"]).start_timer();
    for (cgroup, millicores) in requests(host) {
        if let Err(error) = cgroups.weigh(&cgroup, millicores) {
            tracing::warn!(cgroup, %error, "cannot set a CPU weight");
        }
    }
}

/// Never returns. The runtime creates the cgroups, so its events are the time to look.
pub(crate) async fn maintain(host: &NodeHost, cgroups: &Cgroups) {
    loop {
        let (mut events, cgroups) = (host.runtime.events(), cgroups.clone());
        host.blocking(move |host| apply(host, &cgroups)).await;
        sleep(INTERVAL_MIN).await;
        if let Ok(Err(RecvError::Closed)) = timeout(INTERVAL_MAX - INTERVAL_MIN, events.recv()).await {
            sleep(INTERVAL_MAX - INTERVAL_MIN).await;
        }
    }
}
