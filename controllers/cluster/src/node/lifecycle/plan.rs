//! The conditions, taints and labels that a node should have.

use fairlead_typed::core_v1::{Node, NodeCondition, Pod, Taint};
use fairlead_typed::{Instant, Kind as _};

use crate::node::NO_EXECUTE;

const NO_SCHEDULE: &str = "NoSchedule";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

/// A condition, a status of it, and the key of the `NoSchedule` taint for that.
const CONDITION_TAINTS: [(&str, &str, &str); 6] = [
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
];

/// The conditions that the kubelet owns.
const KUBELET_CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

const BETA_LABELS: [(&str, &str); 2] =
    [("kubernetes.io/os", "beta.kubernetes.io/os"), ("kubernetes.io/arch", "beta.kubernetes.io/arch")];

/// Whether a node that is not ready may have a `NoExecute` taint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// It keeps one that it has.
    Waiting,
    Admitted,
    /// No node is ready, so the fault is probably on the control plane's side.
    Suspended,
}

fn has_status(node: &Node, condition: &str, status: &str) -> bool {
    node.status().condition(condition).is_some_and(|each| each.status() == status)
}

/// The status of the `Ready` condition, if there is one and it is not `True`.
pub(super) fn unready_status(node: &Node) -> Option<&str> {
    node.status().condition("Ready").map(NodeCondition::status).filter(|status| *status != "True")
}

pub(super) fn is_unknown(node: &Node) -> bool {
    KUBELET_CONDITIONS.iter().all(|condition| has_status(node, condition, "Unknown"))
}

fn is_eviction_taint(taint: &Taint) -> bool {
    taint.effect() == NO_EXECUTE && [NOT_READY, UNREACHABLE].contains(&taint.key())
}

pub(super) fn has_eviction_taint(node: &Node) -> bool {
    node.spec().taints().iter().any(is_eviction_taint)
}

fn is_managed(taint: &Taint) -> bool {
    let is_known = taint.key() == UNSCHEDULABLE || CONDITION_TAINTS.iter().any(|(.., key)| *key == taint.key());
    is_eviction_taint(taint) || (taint.effect() == NO_SCHEDULE && is_known)
}

/// Whether an update changed nothing that taints and labels depend on, as is the case for a heartbeat.
pub(super) fn is_same_state(old: &Node, new: &Node) -> bool {
    fn statuses(node: &Node) -> impl Iterator<Item = (&str, &str)> {
        node.status().conditions().iter().map(|condition| (condition.type_(), condition.status()))
    }
    old.spec() == new.spec() && old.metadata().labels() == new.metadata().labels() && statuses(old).eq(statuses(new))
}

pub(super) fn with_unknown_conditions(mut node: Node, now: Instant) -> Node {
    for name in KUBELET_CONDITIONS {
        let condition = match node.status().condition(name) {
            Some(old) if old.status() == "Unknown" => continue,
            Some(old) => {
                old.clone().with_reason("NodeStatusUnknown").with_message("Kubelet stopped posting node status.")
            }
            None => NodeCondition::default()
                .with_type(name)
                .with_reason("NodeStatusNeverUpdated")
                .with_message("Kubelet never posted node status.")
                .with_last_heartbeat_time(node.creation_timestamp().unwrap_or(now)),
        };
        node.status_mut().set_condition(condition.with_status("Unknown").with_last_transition_time(now));
    }
    node
}

/// `None` if the node needs no change.
pub(super) fn with_taints_and_labels(node: &Node, eviction: Eviction, now: Instant) -> Option<Node> {
    let by_condition = CONDITION_TAINTS.iter().filter(|(condition, status, _)| has_status(node, condition, status));
    let mut wanted: Vec<(&str, &str)> = by_condition.map(|(.., key)| (*key, NO_SCHEDULE)).collect();
    wanted.extend(node.spec().unschedulable().then_some((UNSCHEDULABLE, NO_SCHEDULE)));
    let evicts = eviction == Eviction::Admitted || (eviction == Eviction::Waiting && has_eviction_taint(node));
    if let Some(status) = unready_status(node).filter(|_| evicts) {
        wanted.push((if status == "False" { NOT_READY } else { UNREACHABLE }, NO_EXECUTE));
    }

    let mut new = node.clone();
    if !node.spec().taints().is_empty() {
        new.spec_mut()
            .taints_mut()
            .retain(|taint| !is_managed(taint) || wanted.contains(&(taint.key(), taint.effect())));
    }
    for (key, effect) in wanted {
        if !node.spec().taints().iter().any(|taint| (taint.key(), taint.effect()) == (key, effect)) {
            new.spec_mut().taints_mut().push(Taint::default().with_key(key).with_effect(effect).with_time_added(now));
        }
    }
    for (stable, beta) in BETA_LABELS {
        if let Some(value) = node.label(stable) {
            new.metadata_mut().labels_mut().insert(beta, value);
        }
    }
    (new != *node).then_some(new)
}

pub(super) fn not_ready(pod: &Pod, now: Instant) -> Pod {
    let ready = pod.status().condition("Ready").cloned().unwrap_or_default();
    let mut pod = pod.clone();
    pod.status_mut().set_condition(ready.with_status("False").with_last_transition_time(now));
    pod
}
