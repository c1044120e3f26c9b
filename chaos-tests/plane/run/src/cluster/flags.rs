//! The command lines of the components. Ours and upstream's get the same flags.

use std::net::SocketAddr;
use std::path::Path;

use fairlead_assembly::{ApiserverFlags, ManagerFlags, NodeFlags};
use fairlead_plane_history::Election;
use serde_json::json;

use super::Layout;
use super::pki::Pki;
use crate::Error;
use crate::error::During as _;

/// The directory of a node's static pods, within its own.
pub(crate) const MANIFESTS: &str = "manifests";

/// `store` has the URLs of the members.
pub fn apiserver(layout: &Layout, pki: &Pki, name: &str, address: SocketAddr, store: &[String]) -> Vec<String> {
    let toleration = layout.timing.toleration_seconds.to_string();
    ApiserverFlags::default()
        .tls(&pki.serving_files(), &pki.file("ca.crt"))
        .cert_dir(&pki.file(name))
        .service_accounts("https://kubernetes.default.svc", &pki.directory)
        .store(store)
        .listen(address)
        .advertise(address.ip())
        .without_endpoint()
        .service_cidr("10.96.0.0/16")
        .authorization()
        .set("default-not-ready-toleration-seconds", &toleration)
        .set("default-unreachable-toleration-seconds", &toleration)
        .set("disable-admission-plugins", "ServiceAccount")
        // The store's history has to know of every compaction, so only faults compact.
        .set("etcd-compaction-interval", "0")
        .set("shutdown-watch-termination-grace-period", "1s")
        .strings()
}

fn candidate(kubeconfig: &Path, election: &Election) -> ManagerFlags {
    ManagerFlags::default()
        .kubeconfig(kubeconfig)
        .set("leader-elect-lease-duration", &format!("{}ms", election.lease_duration_ms))
        .set("leader-elect-renew-deadline", &format!("{}ms", election.renew_deadline_ms))
        .set("leader-elect-retry-period", &format!("{}ms", election.retry_period_ms))
        .without_port()
        .set("kube-api-qps", "200")
        .set("kube-api-burst", "400")
        .clone()
}

/// The flags of a controller manager.
pub fn controllers(layout: &Layout, pki: &Pki, kubeconfig: &Path, election: &Election) -> Vec<String> {
    let mut flags = candidate(kubeconfig, election)
        .root_ca(&pki.directory)
        .file("flex-volume-plugin-dir", &pki.file("volumes"))
        .set("node-monitor-grace-period", &format!("{}ms", layout.timing.node_grace_ms))
        .set("node-monitor-period", "1s")
        .set("node-eviction-rate", "1")
        .strings();
    flags.extend(layout.controller_flags.iter().cloned());
    flags
}

/// The flags of a scheduler.
pub fn scheduler(kubeconfig: &Path, election: &Election) -> Vec<String> {
    candidate(kubeconfig, election).strings()
}

/// `journals` is where the fake runtime keeps its state, if the program can.
pub fn node(
    layout: &Layout,
    pki: &Pki,
    name: &str,
    kubeconfig: &Path,
    directory: &Path,
    journals: Option<&Path>,
) -> Result<Vec<String>, Error> {
    let manifests = directory.join(MANIFESTS);
    std::fs::create_dir_all(&manifests).during(format_args!("create {}", manifests.display()))?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        // A renewal is due, and times out, after a quarter of this.
        "nodeLeaseDurationSeconds": layout.timing.node_grace_ms.div_ceil(2_000),
        "nodeStatusReportFrequency": "1m",
        "staticPodPath": manifests.to_string_lossy(),
        "fileCheckFrequency": "1s",
    });
    let mut flags = NodeFlags::default();
    flags
        .name(name)
        .tls(&pki.serving_files(), &pki.file("ca.crt"))
        .config(&pki.write(&format!("{name}.json"), config.to_string().as_bytes())?)
        .kubeconfig(kubeconfig)
        .sharing_machine(directory)
        .fake_runtime()
        .set("node-status-update-frequency", "2s");
    if let Some(journals) = journals {
        flags.file("fake-state-dir", journals);
    }
    Ok(flags.strings())
}
