//! A real node in an isolated sandbox: containerd, and the settings that the kubelet and our agent both take.

use std::path::Path;

use fairlead_assembly::{Component, NodeFlags};
use fairlead_bench_common::control_plane::{KUBECONFIG, until};
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_client::rest::{Client, ListOptions};
use fairlead_typed::core_v1::Node;
use serde_json::json;

use crate::control_plane::api;
use crate::image;
use crate::programs::cni_plugins;

/// The sandbox's host name.
pub(crate) const NAME: &str = "bench";
/// On the sandbox's loopback interface.
pub(crate) const ADDRESS: &str = "192.0.2.1";
pub(crate) const POD_CIDR: &str = "10.244.0.0/24";
pub(crate) const CONTAINERD_SOCKET: &str = "/run/containerd/containerd.sock";
pub(crate) const CONTAINERD_FLAG: &str = "--container-runtime-endpoint=unix:///run/containerd/containerd.sock";

/// Its pods are on a bridge, as are those of the embedded runtime.
pub(crate) fn start_containerd(sandbox: &Sandbox) -> Result<()> {
    // A JSON string is a TOML string.
    let path = |name: &str| json!(sandbox.directory().join(name).to_string_lossy());
    let (data, networks, plugins, image) = (path("containerd"), path("cni"), cni_plugins()?, image::NAME);
    let config = format!(
        r#"version = 2
root = {data}
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{image}"
# Lowering the score needs CAP_SYS_RESOURCE, which root lacks on some machines.
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
conf_dir = {networks}
bin_dir = "{plugins}"
"#
    );
    let ipam = json!({"type": "host-local", "subnet": POD_CIDR});
    let bridge = json!({"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipam": ipam});
    sandbox
        .write("cni/pods.conflist", json!({"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]}).to_string())?;
    sandbox.write("containerd.toml", config)?;
    sandbox.start("containerd", &Program::plain("containerd"), &["--config=containerd.toml"], Stop::Kill).map(drop)
}

pub(crate) async fn wait_for_containerd(sandbox: &Sandbox) -> Result<()> {
    sandbox.step("starting containerd");
    until(async || Ok(sandbox.inside(CONTAINERD_SOCKET).exists())).await
}

/// `more` selects the runtime.
pub(crate) fn start_agent(sandbox: &Sandbox, program: &Program, more: &[&str]) -> Result<()> {
    let path = |name: &str| sandbox.directory().join(name).to_string_lossy().into_owned();
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": sandbox.cgroup(),
        "enforceNodeAllocatable": [],
        "failCgroupV1": false,
        "failSwapOn": false,
        // The machine's own memory and disk must not matter.
        "evictionHard": {"memory.available": "1Mi"},
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
        "makeIPTablesUtilChains": false,
        "protectKernelDefaults": true,
        "resolvConf": "",
        "podLogsDir": path("pod-logs"),
        "volumePluginDir": path("volume-plugins"),
    });
    sandbox.write("kubelet.json", config.to_string())?;
    let root = sandbox.directory().join("kubelet");
    let flags = NodeFlags::default()
        .config(Path::new("kubelet.json"))
        .kubeconfig(Path::new(KUBECONFIG))
        .root_dir(&root)
        .cert_dir(&root.join("pki"))
        .node_ip(ADDRESS.parse().expect("the constant is an address"))
        .strings();
    sandbox.start_component(Component::NodeAgent, program, &flags, more).map(drop)
}

/// Whether the cluster has one node, and that is Ready.
pub(crate) async fn is_ready(client: &Client) -> Result<bool> {
    let nodes = api::<Node>(client).list(&ListOptions::default()).await.during("list nodes")?;
    Ok(matches!(&nodes[..], [node] if node.is_ready()))
}
