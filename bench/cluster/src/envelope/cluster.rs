//! The processes of one run. Leaders are elected, and no client has a rate limit.

use std::net::Ipv4Addr;
use std::path::Path;

use fairlead_assembly::{Component, ManagerFlags, NodeFlags};
use fairlead_bench_common::control_plane::{ControlPlane, KUBECONFIG};
use fairlead_bench_common::error::Result;
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::rest::Client;

/// In the order of their start. All but the last are the control plane.
pub(super) const COMPONENTS: [Component; 5] =
    [Component::Store, Component::Apiserver, Component::Controllers, Component::Scheduler, Component::NodeAgent];

pub(super) async fn start(sandbox: &Sandbox, programs: &[Program], nodes: usize) -> Result<Client> {
    let plane = ControlPlane::prepare(sandbox, Ipv4Addr::LOCALHOST)?;
    plane.start_store(&programs[0], &["--quota-backend-bytes=8589934592"]).await?;
    let client = plane.start_apiserver(&programs[1], &[]).await?;
    let kubeconfig = Path::new(KUBECONFIG);
    let flags = ManagerFlags::default().kubeconfig(kubeconfig).set("kube-api-qps", "-1").without_port().strings();
    sandbox.start_component(Component::Controllers, &programs[2], &flags, &[])?;
    sandbox.start_component(Component::Scheduler, &programs[3], &flags, &[])?;
    let mut flags = NodeFlags::default();
    flags.name("node").node_ip(Ipv4Addr::LOCALHOST.into()).kubeconfig(kubeconfig).fake_runtime().unthrottled();
    flags.root_dir(&sandbox.directory().join("nodes")).set("enable-server", "false").set("healthz-port", "0");
    sandbox.start_component(
        Component::NodeAgent,
        &programs[4],
        &flags.strings(),
        &[&format!("--fake-nodes={nodes}")],
    )?;
    Ok(client)
}
