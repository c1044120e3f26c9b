//! The nodes, pods and Deployment that both sides get.

use fairlead_client::clock;
use fairlead_typed::Quantity;
use fairlead_typed::apps_v1::Deployment;
use fairlead_typed::core_v1::{
    Container, Node, NodeCondition, Pod, PodAffinityTerm, PodSpec, TopologySpreadConstraint,
};
use fairlead_typed::meta_v1::LabelSelector;

pub(crate) const NAMESPACE: &str = "default";
pub(crate) const GROUP_LABEL: &str = "app";
/// Pods belong to so many groups in turn. Their constraints select their own group.
const GROUPS: usize = 10;
pub(crate) const ZONES: usize = 5;
pub(crate) const PODS_PER_NODE_MAX: usize = 110;
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// What constrains a pod's node besides its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    Plain,
    Spread,
    AntiAffinity,
}

impl Placement {
    pub(crate) fn description(self) -> String {
        match self {
            Placement::Plain => "with requests only".to_owned(),
            Placement::Spread => format!("{GROUPS} groups, each spread over {ZONES} zones"),
            Placement::AntiAffinity => format!("{GROUPS} groups, each with at most one pod on a node"),
        }
    }
}

fn quantities<const N: usize>(pairs: [(&'static str, &str); N]) -> [(&'static str, Quantity); N] {
    pairs.map(|(name, text)| (name, Quantity::parse(text).expect("a literal quantity")))
}

pub(crate) fn node_name(index: usize) -> String {
    format!("node-{index}")
}

pub(crate) fn zone(node: usize) -> usize {
    node % ZONES
}

/// A Ready node with no agent behind it.
pub(crate) fn node(index: usize) -> Node {
    let (name, zone) = (node_name(index), format!("zone-{}", zone(index)));
    let mut node = Node::named("", &name);
    node.metadata_mut().set_labels([(HOSTNAME_LABEL, &*name), (ZONE_LABEL, &*zone), ("kubernetes.io/os", "linux")]);
    let resources = || quantities([("cpu", "32"), ("memory", "128Gi"), ("pods", &PODS_PER_NODE_MAX.to_string())]);
    let ready = NodeCondition::default().with_type("Ready").with_status("True").with_reason("KubeletReady");
    let status = node.status_mut();
    status.set_capacity(resources());
    status.set_allocatable(resources());
    status.set_conditions([ready.with_last_heartbeat_time(clock::now()).with_last_transition_time(clock::now())]);
    node
}

pub(crate) fn pod_spec(image: &str) -> PodSpec {
    let mut container = Container::default().with_name("main").with_image(image);
    container.resources_mut().set_requests(quantities([("cpu", "10m"), ("memory", "32Mi")]));
    PodSpec::default().with_containers([container])
}

/// A pod for the scheduler.
pub(crate) fn pending_pod(index: usize, placement: Placement) -> Pod {
    let labels = [(GROUP_LABEL, format!("group-{}", index % GROUPS))];
    let selector = LabelSelector::default().with_match_labels(labels.clone());
    let mut pod = Pod::named(NAMESPACE, &format!("pod-{index:05}")).with_spec(pod_spec("registry.invalid/app:1"));
    pod.metadata_mut().set_labels(labels);
    match placement {
        Placement::Plain => {}
        Placement::Spread => {
            let constraint = TopologySpreadConstraint::default().with_topology_key(ZONE_LABEL).with_max_skew(1);
            let constraint = constraint.with_when_unsatisfiable("DoNotSchedule").with_label_selector(selector);
            pod.spec_mut().set_topology_spread_constraints([constraint]);
        }
        Placement::AntiAffinity => {
            let term = PodAffinityTerm::default().with_topology_key(HOSTNAME_LABEL).with_label_selector(selector);
            let anti_affinity = pod.spec_mut().affinity_mut().pod_anti_affinity_mut();
            anti_affinity.set_required_during_scheduling_ignored_during_execution([term]);
        }
    }
    pod
}

/// With the default strategy.
pub(crate) fn deployment(replicas: usize, image: &str) -> Deployment {
    let labels = [(GROUP_LABEL, "web")];
    let mut deployment = Deployment::named(NAMESPACE, "web");
    let spec = deployment.spec_mut();
    spec.set_replicas(replicas as i64);
    spec.set_selector(LabelSelector::default().with_match_labels(labels));
    spec.template_mut().metadata_mut().set_labels(labels);
    spec.template_mut().set_spec(pod_spec(image));
    deployment
}
