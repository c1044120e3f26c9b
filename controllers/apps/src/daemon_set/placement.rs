//! Which nodes a DaemonSet runs on, and how a pod is tied to its node.

use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::DaemonSet;
use fairlead_typed::core_v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Toleration,
};

use crate::revision::POD_LABEL;

pub(super) const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
pub(super) const GENERATION_LABEL: &str = "pod-template-generation";

const NODE_NAME_FIELD: &str = "metadata.name";

/// The keys and effects of taints that daemon pods tolerate. The last is only for pods on the host's network.
const TOLERATED: [(&str, &str); 7] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
    ("node.kubernetes.io/network-unavailable", "NoSchedule"),
];

fn tolerated(spec: &PodSpec) -> &'static [(&'static str, &'static str)] {
    &TOLERATED[..TOLERATED.len() - usize::from(!spec.host_network())]
}

/// What a node allows a DaemonSet, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    Evict,
    /// A pod that is there may stay, but none is created.
    Keep,
    Run,
}

pub(super) fn fit(spec: &PodSpec, node: &Node) -> Fit {
    if !["", node.name()].contains(&spec.node_name()) || !spec.selects_node(node) {
        return Fit::Evict;
    }
    let taints = node.spec().taints().iter();
    let untolerated =
        taints.filter(|taint| !tolerated(spec).contains(&(taint.key(), taint.effect())) && !spec.tolerates(taint));
    let fits = untolerated.map(|taint| match taint.effect() {
        "NoExecute" => Fit::Evict,
        "NoSchedule" => Fit::Keep,
        _ => Fit::Run,
    });
    fits.min().unwrap_or(Fit::Run)
}

/// The node that a pod is bound to or was created for; empty if there is none.
pub(super) fn node_of(pod: &Pod) -> &str {
    let spec = pod.spec();
    if !spec.node_name().is_empty() {
        return spec.node_name();
    }
    let terms = spec.required_node_affinity().into_iter().flat_map(|selector| selector.node_selector_terms());
    let mut fields = terms.flat_map(|term| term.match_fields());
    let pin = fields.find(|field| field.key() == NODE_NAME_FIELD && field.operator() == "In");
    pin.filter(|pin| pin.values().len() == 1).and_then(|pin| pin.values().first()).unwrap_or("")
}

/// A pod that the scheduler can bind to `node` only.
pub(super) fn new_pod(set: &DaemonSet, hash: &str, node: &str) -> Pod {
    let mut pod = Pod::from_template(set.spec().template(), set);
    pod.metadata_mut().labels_mut().insert(POD_LABEL, hash);
    if let Some(generation) = set.annotation(GENERATION_ANNOTATION) {
        pod.metadata_mut().labels_mut().insert(GENERATION_LABEL, generation);
    }
    let spec = pod.spec_mut();
    for &(key, effect) in tolerated(spec) {
        let is_same = |each: &Toleration| (each.key(), each.operator(), each.effect()) == (key, "Exists", effect);
        if spec.tolerations().iter().any(is_same) {
            spec.tolerations_mut()
                .iter_mut()
                .filter(|each| is_same(each))
                .for_each(Toleration::clear_toleration_seconds);
        } else {
            spec.tolerations_mut()
                .push(Toleration::default().with_key(key).with_operator("Exists").with_effect(effect));
        }
    }
    let pin = NodeSelectorRequirement::default().with_key(NODE_NAME_FIELD).with_operator("In").with_values([node]);
    let selector =
        NodeSelector::default().with_node_selector_terms([NodeSelectorTerm::default().with_match_fields([pin])]);
    spec.affinity_mut().node_affinity_mut().set_required_during_scheduling_ignored_during_execution(selector);
    pod
}
