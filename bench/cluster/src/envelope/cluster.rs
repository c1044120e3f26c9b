//! The processes of one run. Leaders are elected, and no client has a rate limit.
//!
//! Each component has all rights, but its usual name, so that API Priority and Fairness treats it as in a real cluster.

use std::net::Ipv4Addr;
use std::path::Path;

use fairlead_assembly::{Component, ManagerFlags, NodeFlags};
use fairlead_bench_common::control_plane::{ControlPlane, KUBECONFIG};
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::rest::Client;
use fairlead_typed::rbac_v1::{ClusterRoleBinding, RoleRef, Subject};

use crate::control_plane::{api, create_all};

const GROUP: &str = "components";

/// In the order of their start. All but the last are the control plane.
pub(super) const COMPONENTS: [Component; 5] =
    [Component::Store, Component::Apiserver, Component::Controllers, Component::Scheduler, Component::NodeAgent];

pub(super) async fn start(sandbox: &Sandbox, programs: &[Program], nodes: usize) -> Result<Client> {
    let plane = ControlPlane::prepare(sandbox, Ipv4Addr::LOCALHOST)?;
    plane.start_store(&programs[0], &["--quota-backend-bytes=8589934592"]).await?;
    add_users(sandbox)?;
    let client = plane.start_apiserver(&programs[1], &[]).await?;
    let role = RoleRef::default().with_kind("ClusterRole").with_name("cluster-admin");
    let group = Subject::default().with_kind("Group").with_name(GROUP);
    create_all(&api(&client), [ClusterRoleBinding::named("", GROUP).with_role_ref(role).with_subjects([group])])
        .await?;
    let flags = |user: &str| {
        ManagerFlags::default().kubeconfig(Path::new(user)).set("kube-api-qps", "-1").without_port().strings()
    };
    sandbox.start_component(Component::Controllers, &programs[2], &flags("kube-controller-manager"), &[])?;
    sandbox.start_component(Component::Scheduler, &programs[3], &flags("kube-scheduler"), &[])?;
    let mut flags = NodeFlags::default();
    flags
        .name("node")
        .node_ip(Ipv4Addr::LOCALHOST.into())
        .kubeconfig(Path::new("fake-nodes"))
        .fake_runtime()
        .unthrottled();
    flags.root_dir(&sandbox.directory().join("nodes")).set("enable-server", "false").set("healthz-port", "0");
    sandbox.start_component(
        Component::NodeAgent,
        &programs[4],
        &flags.strings(),
        &[&format!("--fake-nodes={nodes}")],
    )?;
    Ok(client)
}

/// Writes a token and a kubeconfig, named as the user, for each component.
fn add_users(sandbox: &Sandbox) -> Result<()> {
    let read = |name| std::fs::read_to_string(sandbox.directory().join(name)).during("read the credentials");
    let (kubeconfig, mut tokens) = (read(KUBECONFIG)?, read("tokens.csv")?);
    let secret = tokens.split(',').next().unwrap_or_default().to_owned();
    for (user, groups) in [("kube-controller-manager", ""), ("kube-scheduler", ""), ("fake-nodes", ",system:nodes")] {
        tokens += &format!("{secret}{user},system:{user},{user},\"{GROUP}{groups}\"\n");
        sandbox.write(user, kubeconfig.replace(&secret, &format!("{secret}{user}")))?;
    }
    sandbox.write("tokens.csv", tokens)
}
