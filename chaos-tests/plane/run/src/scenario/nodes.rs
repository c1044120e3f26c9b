//! Scenarios for node agents, and for the controllers that decide that a node is dead.

use fairlead_plane_proxy::{Action, Rule};
use fairlead_plane_workload::{Kind, Workload};

use super::build::{CONTROLLERS, busy_replica_set, cluster, crash_after, partition, plan, proxy, withhold, workloads};
use crate::{Fault, Layout, Plan, Step, Timing, Who};

const NODE: &str = "node-1";

/// Longer than the grace period and the toleration together.
fn until_eviction_ms() -> u64 {
    let timing = Timing::default();
    timing.node_grace_ms + timing.toleration_seconds * 1_000 + 5_000
}

fn stateful_set() -> Workload {
    Workload::new(Kind::StatefulSet).period_ms(1_000)
}

fn restart() -> Step {
    Step::new(Fault::Kill, Who::Same, 0)
}

pub(super) fn node_restart_stale_cache() -> Plan {
    let moved = Step::new(Fault::Move("apiserver-2".to_owned()), NODE, 3_000).during([restart()]).after(3_000);
    let steps = [
        Step::new(Fault::StaleCache(4_000), NODE, 3_000).during([restart()]),
        Step::new(Fault::FreezeCache, "apiserver-2", 0).during([moved]).after(1_000),
    ];
    let layout = Layout { apiservers: 2, ..cluster(1, 1, 2) };
    let all = vec![stateful_set(), busy_replica_set()];
    let mut plan = plan(layout, all, steps, &["no-pod-runs-twice", "deleted-pods-never-start"]);
    // The agent stops these pods before it restarts, and the stale list then has them again.
    plan.beside(vec![Step::new(Fault::ForceDeletePods, NODE, 0).after(500)]);
    plan
}

pub(super) fn node_restart_without_api() -> Plan {
    let removal = Step::new(Fault::ForceDeletePods, Who::Same, 0);
    let down = Step::new(Fault::Kill, NODE, 3_000).after(2_000).during([removal]);
    let steps = [partition(NODE, 4_000).during([restart()]), down];
    plan(cluster(1, 1, 1), vec![stateful_set().period_ms(4_000), busy_replica_set()], steps, &["containers-start-once"])
}

pub(super) fn static_pod_changed() -> Plan {
    let change = Step::new(Fault::ChangeStaticPod, NODE, 500);
    let steps = [change.clone(), partition(NODE, 0).during([change])];
    let mut plan = plan(cluster(1, 1, 1), workloads([Kind::ReplicaSet]), steps, &["containers-start-once"]);
    plan.set_timing(Timing::patient());
    plan
}

pub(super) fn node_readded() -> Plan {
    let readd = |node| Step::new(Fault::DeleteNode, node, 1_000).after(2_000);
    plan(
        cluster(1, 1, 2),
        workloads([Kind::Packing]),
        [NODE, "node-2", NODE].map(readd),
        &["nodes-not-overcommitted", "pods-get-scheduled"],
    )
}

pub(super) fn all_nodes_cut_off() -> Plan {
    let steps = [partition("node-*", until_eviction_ms())];
    plan(cluster(1, 1, 3), vec![Workload::new(Kind::ReplicaSet).period_ms(5_000)], steps, &["evictions-are-due"])
}

pub(super) fn stuck_lease_cache() -> Plan {
    let steps = [proxy(withhold("leases").name(NODE), "controllers-1", until_eviction_ms())];
    plan(cluster(1, 1, 3), workloads([Kind::ReplicaSet]), steps, &["workloads-converge"])
}

pub(super) fn crash_while_node_fails() -> Plan {
    let verdict = Rule::new(Action::HangAfterEffect).writes().resource("nodes").subresource("status");
    let crash = crash_after(verdict, CONTROLLERS);
    let steps = [partition(NODE, until_eviction_ms() + 8_000).during([crash])];
    plan(cluster(1, 1, 3), workloads([Kind::ReplicaSet, Kind::DaemonSet]), steps, &["workloads-converge"])
}

pub(super) fn force_delete() -> Plan {
    let delete = Step::new(Fault::ForceDeletePods, Who::Same, 3_000).after(until_eviction_ms() - 3_000);
    let all = workloads([Kind::StatefulSet, Kind::DaemonSet]);
    plan(cluster(1, 1, 3), all, [partition(NODE, 0).during([delete])], &["no-pod-runs-twice"])
}

pub(super) fn hanging_runtime() -> Plan {
    let hang = |for_ms| Step::new(Fault::HangRuntime, NODE, for_ms).after(1_000);
    let steps = [hang(4_000), hang(3_000).during([restart().after(1_000)])];
    plan(cluster(1, 1, 2), vec![busy_replica_set(), stateful_set()], steps, &["containers-start-once"])
}

pub(super) fn drain_and_flap() -> Plan {
    let all = workloads([Kind::Drain, Kind::FlappingNode, Kind::Deployment, Kind::StatefulSet]);
    let steps = [Step::new(Fault::Pause, "node-2", 4_000).after(3_000), partition("node-3", 4_000).after(1_000)];
    plan(cluster(1, 1, 3), all, steps, &["workloads-converge", "no-pod-runs-twice"])
}

fn with_containers(nodes: usize, steps: impl Into<Vec<Step>>) -> Plan {
    let all =
        [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet].map(|kind| Workload::new(kind).size(3).period_ms(5_000));
    plan(
        cluster(1, 1, nodes),
        all.into(),
        steps,
        &["containers-match-pods", "containers-start-once", "deleted-pods-stop"],
    )
}

pub(super) fn containers_agent_crash() -> Plan {
    let while_down = |fault| Step::new(Fault::Kill, NODE, 1_000).after(2_000).during([Step::new(fault, Who::Same, 0)]);
    let kill = Step::new(Fault::KillContainer, NODE, 0);
    let mut plan =
        with_containers(1, [kill, while_down(Fault::ForceDeletePods), while_down(Fault::KillContainer).after(5_000)]);
    plan.set_timing(Timing::patient());
    plan
}

pub(super) fn containers_node_lost() -> Plan {
    with_containers(
        3,
        [partition(NODE, until_eviction_ms()), Step::new(Fault::StaleCache(4_000), NODE, 3_000).during([restart()])],
    )
}
