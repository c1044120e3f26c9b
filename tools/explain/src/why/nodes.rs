//! Nodes, the budgets that hold up their drain, and components of the control plane that have stopped.

use fairlead_typed::Kind as _;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Node, Pod};
use fairlead_typed::policy_v1::PodDisruptionBudget;

use super::workloads::{of_pods, selector_text};
use super::{Context, Fix, Report, Risk, id, problem, suspect};
use crate::text::shell_word;

/// The labels of the Node of a `fairlead server`, and of one that runs a member of the store.
const SERVER: &str = "fairlead.io/server";
const STORE_ROLE: &str = "node-role.kubernetes.io/etcd";
/// This cluster's API cannot show it, because such an agent reports to the other store.
const FORMER_SERVER: &str = "If its agent runs, it may report to a former server, such as one that was replaced: \
    switch that off, and restart the agent with a current --server";

pub(super) fn node(cx: &Context, node: &Node) -> Option<Report> {
    not_ready(cx, node).or_else(|| pressure(cx, node)).or_else(|| {
        let cordoned = || {
            suspect("NodeCordoned", format!("{} is cordoned, and takes no new pods", id(node))).fix(uncordon(cx, node))
        };
        let cordon = node.spec().unschedulable().then(|| drain(cx, node).unwrap_or_else(cordoned));
        super::best(cordon.into_iter().chain(super::reachability::node(cx, node)))
    })
}

pub(super) fn uncordon(cx: &Context, node: &Node) -> Fix {
    cx.on("uncordon", node, &[])
        .effect(node, &serde_json::json!({"spec": {"unschedulable": null}}))
        .advice("once its maintenance is over")
}

pub(super) fn not_ready(cx: &Context, node: &Node) -> Option<Report> {
    match node.status().condition("Ready") {
        Some(ready) if ready.status() == "True" => None,
        Some(ready) if ready.status() == "False" => Some(
            problem("NodeNotReady", format!("{} is not Ready: {}", id(node), ready.message()))
                .evidence([format!(
                    "Ready has been False for {}, with {}",
                    cx.age(ready.last_transition_time()),
                    ready.reason()
                )])
                .fix(cx.on("describe", node, &[]).advice("then repair that on the machine")),
        ),
        ready => {
            let lease =
                cx.get::<Lease>("kube-node-lease", node.name()).found().and_then(|lease| lease.spec().renew_time());
            let last = lease.max(ready.and_then(|ready| ready.last_heartbeat_time())).or(node.creation_timestamp());
            Some(
                problem(
                    "NodeUnreachable",
                    format!("{} is not Ready: its kubelet has sent no heartbeat for {}", id(node), cx.age(last)),
                )
                .evidence(ready.map(|ready| format!("Ready is Unknown: {}", ready.message())))
                .fix(Fix {
                    command: "systemctl status fairlead-agent fairlead-server kubelet".to_owned(),
                    ..cx.on("describe", node, &[]).advice("on the machine")
                })
                .evidence(node.label(STORE_ROLE).and(node.label(SERVER)).map(|_| {
                    "It is a server: while its member of the store is down, no other server can join".to_owned()
                }))
                .evidence(node.label(SERVER).is_none().then(|| FORMER_SERVER.to_owned()))
                .fix(removal(cx, node)),
            )
        }
    }
}

/// Deleting a server's Node would leave its member in the store.
fn removal(cx: &Context, node: &Node) -> Fix {
    let delete = cx.on("delete", node, &[]).risk(Risk::DeletesData);
    match node.label(SERVER) {
        Some(_) => Fix {
            command: format!("fairlead remove-server {}", shell_word(node.name())),
            ..delete.advice("on another server, and only if the machine is off for good")
        },
        None => delete.advice("only if the machine is off for good"),
    }
}

pub(super) fn pressure(cx: &Context, node: &Node) -> Option<Report> {
    let kinds = ["DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable"];
    let condition =
        node.status().conditions().iter().find(|each| each.status() == "True" && kinds.contains(&each.type_()))?;
    Some(
        problem(condition.type_(), format!("{} has {}: {}", id(node), condition.type_(), condition.message()))
            .evidence(cx.warnings(node))
            .fix(cx.on("describe", node, &[]).advice("then repair that on the machine")),
    )
}

fn drain(cx: &Context, node: &Node) -> Option<Report> {
    let mut pods = cx.pods_on(node.name())?;
    pods.retain(|pod| !pod.is_mirror() && pod.controller().is_none_or(|owner| owner.kind() != "DaemonSet"));
    let budgets = cx.all::<PodDisruptionBudget>("")?;
    pods.iter().find_map(|pod| {
        let covers = |each: &&&PodDisruptionBudget| {
            each.namespace() == pod.namespace()
                && each.spec().selector().is_some_and(|selector| selector.matches(pod.meta().labels()))
        };
        let report = match budgets.iter().filter(covers).collect::<Vec<_>>()[..] {
            _ if pod.is_terminating() => super::examine(cx, pod).filter(|report| report.verdict.is_lead())?,
            _ if pod.status().phase() == "Pending" => return None,
            [] => return None,
            [only] if !pod.is_ready() && lets_unready_pods_go(only) => return None,
            [only] => budget(cx, only)?,
            [one, other, ..] => problem(
                "BudgetsOverlap",
                format!("both {} and {} select {}, which forbids its eviction", id(one), id(other), id(pod)),
            )
            .fix(cx.edit(other, "narrow the selector")),
        };
        Some(report.via(node, &format!("is cordoned, and cannot be drained of pod {}/{}", pod.namespace(), pod.name())))
    })
}

fn lets_unready_pods_go(budget: &PodDisruptionBudget) -> bool {
    budget.spec().unhealthy_pod_eviction_policy() == Some("AlwaysAllow")
        || (1..=budget.status().current_healthy()).contains(&budget.status().desired_healthy())
}

pub(super) fn budget(cx: &Context, budget: &PodDisruptionBudget) -> Option<Report> {
    let status = budget.status();
    let blocks = format!("{} allows no eviction", id(budget));
    if let Some(failure) = status.condition("DisruptionAllowed").filter(|each| each.reason() == "SyncFailed") {
        return Some(
            problem("BudgetBlocks", format!("{blocks}: {}", failure.message()))
                .fix(cx.edit(budget, "use a number in minAvailable")),
        );
    }
    let selector = selector_text(budget.spec().selector());
    if status.expected_pods() == 0 && cx.list::<Pod>(budget.namespace(), &selector, "")?.is_empty() {
        let summary = format!("the selector {selector} of {} matches no pod, so it protects nothing", id(budget));
        return Some(suspect("SelectorMatchesNothing", summary).fix(cx.edit(budget, "correct the selector")));
    }
    if status.disruptions_allowed() > 0 || status.expected_pods() == 0 {
        return None;
    }
    let blocks = format!(
        "{blocks}: it requires {} healthy pods, and has {}",
        status.desired_healthy(),
        status.current_healthy()
    );
    let unwell = || {
        let mut pods = cx.list::<Pod>(budget.namespace(), &selector, "")?;
        pods.retain(|pod| pod.is_active());
        of_pods(cx, &pods)
    };
    Some(match (status.desired_healthy() < status.expected_pods()).then(unwell).flatten() {
        Some(report) => Report { summary: format!("{blocks}; {}", report.summary), ..report },
        None => problem("BudgetBlocks", blocks).fix(cx.edit(budget, "allow one unavailable pod, or add a replica")),
    })
}

/// A component whose leader's Lease ended over a minute ago, which allows for clocks that differ.
pub(super) fn stopped_component(cx: &Context, name: &str) -> Option<Report> {
    let lease = cx.get::<Lease>("kube-system", name).found()?.spec();
    (cx.seconds_since(lease.renew_time()) > lease.lease_duration_seconds()?.unsigned_abs() + 60).then(|| {
        problem(
            "ComponentDown",
            format!("{name} has no leader: its Lease was last renewed {} ago", cx.age(lease.renew_time())),
        )
        .evidence(lease.holder_identity().map(|holder| format!("last holder: {holder}")))
    })
}

#[cfg(test)]
mod tests {
    use fairlead_typed::Instant;

    use super::super::why_test::object;
    use super::super::{Fact, Facts};
    use super::FORMER_SERVER;

    #[test]
    fn a_silent_agent_may_report_to_a_former_server() {
        let node = object("Node", "a", "", "status: {conditions: [{type: Ready, status: Unknown}]}");
        let mut facts = Facts::new(Instant { seconds: 2_000_000_000, nanos: 0 }, "kubectl");
        let report = loop {
            let query = match facts.explain(&node) {
                Ok(report) => break report,
                Err(query) => *query,
            };
            facts.insert(query, Fact::Objects(Vec::new()));
        };
        assert!(report.evidence.iter().any(|line| line == FORMER_SERVER), "{report}");
    }
}
