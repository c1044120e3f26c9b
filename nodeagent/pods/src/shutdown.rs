//! Stops all pods before the machine shuts down, without an agent or an apiserver.
//!
//! What that takes of a pod's spec is in an annotation of each container. Of preStop hooks, only commands run.

use std::cmp::Reverse;
use std::time::Duration;

use fairlead_cri::{Error, Labels, Runtime, v1};
use fairlead_typed::core_v1::{Container, Pod};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::config::COMPLETES;
use crate::shared::{SOURCE, seconds};

pub(crate) const STOP: &str = "fairlead.io/stop";
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// A container gets this long after its stop signal, however long the steps before took.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// The value of [`STOP`]. A container without it gets the defaults.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Instructions {
    grace_seconds: Option<i64>,
    pre_stop: Vec<String>,
    /// A sidecar's position among the init containers.
    sidecar: Option<usize>,
    critical: bool,
}

/// The order in which pods stop: each group may need the later ones until it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Ordinary,
    Critical,
    /// It mounts for other pods, as a CSI node plugin does.
    Storage,
}

pub(crate) fn annotation(pod: &Pod, container: &Container) -> String {
    let hook = container.lifecycle().and_then(|lifecycle| lifecycle.pre_stop()?.exec());
    let instructions = Instructions {
        critical: crate::admission::is_critical(pod, false),
        grace_seconds: pod.spec().termination_grace_period_seconds(),
        pre_stop: hook.into_iter().flat_map(|hook| hook.command()).map(str::to_owned).collect(),
        sidecar: pod.spec().init_containers().iter().position(|it| it.is_sidecar() && it.name() == container.name()),
    };
    serde_json::to_string(&instructions).expect("strings and numbers have a JSON form")
}

fn instructions(container: &v1::Container) -> Instructions {
    container.annotations.get(STOP).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

async fn group(runtime: &dyn Runtime, sandbox: &v1::PodSandbox, all: &[v1::Container]) -> Group {
    let mut is_critical = sandbox.annotations.get(SOURCE).is_some_and(|source| source == "file");
    for container in all.iter().filter(|it| it.pod_sandbox_id == sandbox.id) {
        let mounts = runtime.container_status(&container.id).await.unwrap_or_default().mounts;
        if mounts.iter().any(|mount| mount.propagation() == v1::MountPropagation::PropagationBidirectional) {
            return Group::Storage;
        }
        is_critical |= instructions(container).critical;
    }
    if is_critical { Group::Critical } else { Group::Ordinary }
}

/// Stops all running pods, each within its grace period, and returns their number. Ordinary pods have until `limit`. Critical
/// pods follow, and then CSI plugins; each of the two groups adds a sixth to that time.
///
/// # Errors
/// The first failure of the runtime. The other pods are stopped all the same.
pub async fn stop_for_shutdown(runtime: &dyn Runtime, limit: Duration) -> Result<usize, Error> {
    let mut sandboxes = runtime.list_sandboxes(&Labels::new()).await?;
    sandboxes.retain(|sandbox| sandbox.state() == v1::PodSandboxState::SandboxReady);
    let mut containers = runtime.list_containers(&Labels::new()).await?;
    containers.retain(|container| container.state() == v1::ContainerState::ContainerRunning);
    let groups = join_all(sandboxes.iter().map(|sandbox| group(runtime, sandbox, &containers))).await;
    let (begun, mut results) = (Instant::now(), Vec::new());
    for current in [Group::Ordinary, Group::Critical, Group::Storage] {
        let left = limit.saturating_add(limit / 6 * current as u32).saturating_sub(begun.elapsed());
        let members = sandboxes.iter().zip(&groups).filter(|(_, group)| **group == current);
        let stops: Vec<_> = members.map(|(sandbox, _)| stop_pod(runtime, &sandbox.id, &containers, left)).collect();
        results.extend(join_all(stops).await);
    }
    results.into_iter().collect::<Result<(), _>>().map(|()| sandboxes.len())
}

async fn stop_pod(runtime: &dyn Runtime, sandbox: &str, all: &[v1::Container], limit: Duration) -> Result<(), Error> {
    let (mut sidecars, others): (Vec<_>, Vec<_>) =
        all.iter().filter(|it| it.pod_sandbox_id == sandbox).partition(|it| instructions(it).sidecar.is_some());
    sidecars.sort_by_key(|sidecar| Reverse(instructions(sidecar).sidecar));
    let begun = Instant::now();
    let mut results = join_all(others.into_iter().map(|it| stop_container(runtime, it, begun, limit))).await;
    for sidecar in sidecars {
        results.push(stop_container(runtime, sidecar, begun, limit).await);
    }
    results.push(runtime.stop_sandbox(sandbox).await);
    results.into_iter().collect()
}

async fn stop_container(
    runtime: &dyn Runtime,
    container: &v1::Container,
    begun: Instant,
    limit: Duration,
) -> Result<(), Error> {
    let Instructions { grace_seconds, pre_stop, .. } = instructions(container);
    let grace = seconds(grace_seconds.unwrap_or(DEFAULT_GRACE_SECONDS)).min(limit);
    let left = || grace.saturating_sub(begun.elapsed()).max(GRACE_MIN);
    if !pre_stop.is_empty() {
        // A hook's failure does not prevent the stop.
        drop(runtime.exec_sync(&container.id, &pre_stop, left()).await);
    }
    runtime.stop_container(&container.id, left()).await?;
    // A job that exits with 0 on its stop signal has not done its work. Without the record it counts as lost.
    if container.annotations.contains_key(COMPLETES) && runtime.container_status(&container.id).await?.exit_code == 0 {
        runtime.remove_container(&container.id).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    #[tokio::test(start_paused = true)]
    async fn critical_pods_and_csi_plugins_outlast_their_users() {
        let node = TestNode::fake();
        let plugin = "volumes: [{name: v, hostPath: {path: /v}}], containers: [{name: c, image: i, \
            securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]}]";
        node.run("csi", plugin).await;
        node.run("critical", "priority: 2000000000, containers: [{name: c, image: i}]").await;
        node.run("app", "containers: [{name: c, image: i}]").await;
        node.stop().await;
        let mut events = node.runtime.events();
        stop_for_shutdown(&node.runtime, Duration::from_secs(60)).await.unwrap();
        let mut order: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.pod_uid).collect();
        order.dedup();
        assert_eq!(order, ["app", "critical", "csi"].map(|name| node.pod(name).uid().to_owned()));
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_pods_restart_and_an_interrupted_job_does_not_succeed() {
        const APP: &str = "containers: [{name: c, image: i}]";
        let mut node = TestNode::fake();
        node.run("p", &format!("initContainers: [{{name: s, image: i, restartPolicy: Always}}], {APP}")).await;
        node.run_annotated("job", "fake.fairlead.io/exit-after: never", &format!("restartPolicy: Never, {APP}")).await;
        node.stop().await;
        for running in [2, 0] {
            assert_eq!(stop_for_shutdown(&node.runtime, Duration::from_secs(60)).await.unwrap(), running);
        }
        node.start();
        node.cluster.advance(5).await;
        assert!(node.pod("p").is_ready());
        assert_eq!(["s", "c"].map(|name| node.container("p", name).restart_count()), [1, 1]);
        assert_eq!(node.outcome("job"), "Failed");
    }
}
