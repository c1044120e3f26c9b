//! A node with the pods on it.

use std::sync::Arc;

use fairlead_typed::core_v1::{Node, PodSpec};

use super::pod::PodInfo;
use super::resources::Amounts;

/// What is kept of a Node object.
#[derive(Debug, PartialEq)]
pub(super) struct NodeFacts {
    /// Only the name, labels, annotations and spec.
    object: Node,
    allocatable: Amounts,
}

impl NodeFacts {
    pub(super) fn of(node: &Node) -> NodeFacts {
        let mut object = Node::named("", node.name()).with_spec(node.spec().clone());
        object.metadata_mut().set_labels(node.labels());
        object.metadata_mut().set_annotations(node.annotations());
        NodeFacts { object, allocatable: Amounts::of(node.status().allocatable().iter()) }
    }
}

/// A node with its bound and assumed pods. A clone can be changed to try out what a filter would say.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// Its index in the snapshot.
    pub(crate) slot: usize,
    /// Unique among all states of all nodes.
    pub(crate) generation: u64,
    /// False while pods name a node that does not exist.
    pub(crate) exists: bool,
    pub(super) facts: Arc<NodeFacts>,
    pods: Vec<Arc<PodInfo>>,
    requested: Amounts,
    pub(crate) scoring_requested: Amounts,
    /// Pods that wait for a preemption on this node to complete.
    pub(crate) nominated: Vec<Arc<PodInfo>>,
    /// How a clone differs from the snapshot: 1 for an added pod, -1 for a removed one.
    differences: Vec<(Arc<PodInfo>, i32)>,
}

impl NodeInfo {
    pub(super) fn absent(slot: usize, name: &str) -> NodeInfo {
        NodeInfo {
            slot,
            generation: 0,
            exists: false,
            facts: Arc::new(NodeFacts::of(&Node::named("", name))),
            pods: Vec::new(),
            requested: Amounts::default(),
            scoring_requested: Amounts::default(),
            nominated: Vec::new(),
            differences: Vec::new(),
        }
    }

    /// The Node with its name, labels, annotations and spec, but without a status.
    pub fn node(&self) -> &Node {
        &self.facts.object
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        self.node().name()
    }

    /// What the node offers to pods.
    pub fn allocatable(&self) -> &Amounts {
        &self.facts.allocatable
    }

    /// The sum of its pods' requests.
    pub fn requested(&self) -> &Amounts {
        &self.requested
    }

    /// Its pods.
    pub fn pods(&self) -> &[Arc<PodInfo>] {
        &self.pods
    }

    /// Adds a pod to a clone.
    pub fn try_with(&mut self, pod: &Arc<PodInfo>) {
        self.add(pod);
        self.note_difference(pod, 1);
    }

    /// Removes a pod from a clone.
    pub(crate) fn try_without(&mut self, pod: &Arc<PodInfo>) {
        if self.remove(pod) {
            self.note_difference(pod, -1);
        }
    }

    fn note_difference(&mut self, pod: &Arc<PodInfo>, sign: i32) {
        match self.differences.iter().position(|(each, other)| Arc::ptr_eq(each, pod) && *other == -sign) {
            Some(at) => drop(self.differences.swap_remove(at)),
            None => self.differences.push((Arc::clone(pod), sign)),
        }
    }

    /// By how much a cluster-wide sum of `weigh` over pods differs with this clone in place of the real node.
    #[inline]
    pub(crate) fn difference(&self, weigh: impl Fn(&PodInfo) -> i32) -> i32 {
        self.differences.iter().map(|(pod, sign)| weigh(pod) * sign).sum()
    }

    /// Whether a pod tolerates every taint that keeps pods off the node.
    pub(crate) fn is_tolerated_by(&self, spec: &PodSpec) -> bool {
        let mut taints = self.node().spec().taints().iter();
        taints.all(|taint| !matches!(taint.effect(), "NoSchedule" | "NoExecute") || spec.tolerates(taint))
    }

    pub(super) fn add(&mut self, pod: &Arc<PodInfo>) {
        self.pods.push(Arc::clone(pod));
        self.account(pod, 1);
    }

    pub(super) fn remove(&mut self, pod: &Arc<PodInfo>) -> bool {
        let Some(at) = self.pods.iter().position(|each| Arc::ptr_eq(each, pod)) else { return false };
        self.pods.swap_remove(at);
        self.account(pod, -1);
        true
    }

    fn account(&mut self, pod: &PodInfo, sign: i32) {
        self.requested.add(&pod.shape.requests, sign);
        self.scoring_requested.add(&pod.shape.scoring_requests, sign);
    }
}
