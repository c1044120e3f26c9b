//! The scheduler's view of the cluster, updated between scheduling cycles and never during one.
//!
//! It holds bound and assumed pods alike, and has no clock: nothing in it expires.

mod images;
mod intern;
mod node;
mod pod;
mod resources;
mod shape;
mod store;
mod topology;

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_client::cache::{Change, Key};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::{ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, ReplicationController, Service,
};
use fairlead_typed::policy_v1::PodDisruptionBudget;
use fairlead_typed::storage_v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use rustc_hash::{FxHashMap, FxHashSet};

use images::Images;
use node::NodeFacts;
pub use node::NodeInfo;
pub(crate) use pod::{Interner, PREEMPTED_REASON};
pub use pod::{PendingPod, PodInfo};
pub use resources::Amounts;
pub(crate) use shape::{Force, Shape, Term};
pub(crate) use store::Store;
use topology::Topology;
pub(crate) use topology::{PodSelector, Query, Scope, Subject, Tally};

pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Objects other than pods, nodes and namespaces.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    pub(crate) services: Store<Service>,
    pub(crate) replication_controllers: Store<ReplicationController>,
    pub(crate) replica_sets: Store<ReplicaSet>,
    pub(crate) stateful_sets: Store<StatefulSet>,
    pub(crate) budgets: Store<PodDisruptionBudget>,
    pub(crate) claims: Store<PersistentVolumeClaim>,
    pub(crate) volumes: Store<PersistentVolume>,
    pub(crate) classes: Store<StorageClass>,
    pub(crate) csi_nodes: Store<CSINode>,
    pub(crate) csi_drivers: Store<CSIDriver>,
    pub(crate) capacities: Store<CSIStorageCapacity>,
    pub(crate) attachments: Store<VolumeAttachment>,
}

/// The cluster as the scheduler sees it.
#[derive(Debug, Default)]
pub struct Snapshot {
    slots: Vec<NodeInfo>,
    free_slots: Vec<usize>,
    slot_by_name: FxHashMap<String, usize>,
    /// The slots of existing nodes, alternating between zones so that any stretch of it covers them all.
    order: OnceCell<Vec<usize>>,
    generation: u64,
    pods: FxHashMap<Key, (usize, Arc<PodInfo>)>,
    nominations: FxHashMap<Key, usize>,
    /// The distinct affinity terms of pods on nodes, and how often each occurs.
    terms: Vec<(Arc<Term>, i32)>,
    claim_users: FxHashMap<Key, i32>,
    topology: RefCell<Topology>,
    namespaces: Store<Namespace>,
    /// The UIDs of victims whose deletion was decided, although the watch may not show it yet.
    pub(crate) evicting: FxHashSet<Box<str>>,
    pub(crate) images: Images,
    pub(crate) objects: Objects,
}

impl Snapshot {
    /// All nodes.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeInfo> {
        self.order().iter().map(|slot| &self.slots[*slot])
    }

    /// The node with this name.
    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        Some(&self.slots[*self.slot_by_name.get(name)?]).filter(|node| node.exists)
    }

    pub(crate) fn slots(&self) -> &[NodeInfo] {
        &self.slots
    }

    pub(crate) fn order(&self) -> &[usize] {
        self.order.get_or_init(|| {
            let mut seen = BTreeMap::<Option<&str>, usize>::new();
            let mut turns = Vec::new();
            for node in self.slots.iter().filter(|node| node.exists) {
                let turn = seen.entry(node.node().label(ZONE_LABEL)).or_default();
                turns.push((*turn, node.slot));
                *turn += 1;
            }
            turns.sort_unstable();
            turns.into_iter().map(|(_, slot)| slot).collect()
        })
    }

    pub(crate) fn node_count(&self) -> usize {
        self.order().len()
    }

    pub(crate) fn pod(&self, key: &Key) -> Option<(&NodeInfo, &Arc<PodInfo>)> {
        self.pods.get(key).map(|(slot, pod)| (&self.slots[*slot], pod))
    }

    pub(crate) fn pod_keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.pods.keys()
    }

    pub(crate) fn namespaces(&self) -> &Store<Namespace> {
        &self.namespaces
    }

    pub(crate) fn terms(&self) -> impl Iterator<Item = &Arc<Term>> {
        self.terms.iter().map(|(term, _)| term)
    }

    pub(crate) fn claim_users(&self, namespace: &str, name: &str) -> i32 {
        self.claim_users.get(&Key::new(namespace, name)).copied().unwrap_or(0)
    }

    pub(crate) fn tally(&self, query: Query) -> Arc<Tally> {
        self.topology.borrow_mut().tally(query, &self.slots, &self.namespaces)
    }

    /// Returns whether any label changed.
    pub(crate) fn apply_namespaces(&mut self, change: Change) -> bool {
        let is_changed = self.namespaces.apply(change, |namespace| {
            let mut kept = Namespace::named("", namespace.name());
            kept.metadata_mut().set_labels(namespace.labels());
            kept
        });
        if is_changed {
            self.topology.get_mut().namespaces_changed();
        }
        is_changed
    }

    /// Returns whether the result of a filter may have changed.
    pub(crate) fn put_node(&mut self, node: &Node) -> bool {
        let (slot, facts) = (self.slot(node.name()), NodeFacts::of(node));
        self.images.set(slot, node);
        let (slots, topology) = (self.slots.len(), self.topology.get_mut());
        let info = &mut self.slots[slot];
        if info.exists && *info.facts == facts {
            return false;
        }
        if !info.exists || info.node().label(ZONE_LABEL) != node.label(ZONE_LABEL) {
            self.order.take();
        }
        if info.exists {
            topology.remove_node(info, &self.namespaces);
        }
        (info.facts, info.exists) = (Arc::new(facts), true);
        topology.add_node(info, slots, &self.namespaces);
        self.touch(slot);
        true
    }

    /// Its pods stay until they are deleted, but count in no topology domain.
    pub(crate) fn remove_node(&mut self, name: &str) {
        let Some(slot) = self.node(name).map(|node| node.slot) else { return };
        self.topology.get_mut().remove_node(&self.slots[slot], &self.namespaces);
        self.slots[slot].exists = false;
        self.images.clear(slot);
        self.order.take();
        self.free_if_unused(slot);
    }

    /// Adds a pod to a node, or replaces its earlier state there or on another node.
    pub(crate) fn put_pod(&mut self, pod: &Arc<PodInfo>, node: &str) {
        let is_same = |(on, old): (&NodeInfo, &Arc<PodInfo>)| on.name() == node && old.is_equivalent(pod);
        if self.pod(&pod.key).is_some_and(is_same)
            && let Some((slot, old)) = self.pods.get_mut(&pod.key)
        {
            self.slots[*slot].remove(old);
            self.slots[*slot].add(pod);
            *old = Arc::clone(pod);
            return;
        }
        let was_evicting = self.evicting.contains(&pod.uid);
        self.remove_pod(&pod.key);
        self.evicting.extend(was_evicting.then(|| pod.uid.clone()));
        let slot = self.slot(node);
        self.slots[slot].add(pod);
        self.pods.insert(pod.key.clone(), (slot, Arc::clone(pod)));
        self.count(slot, pod, 1);
    }

    /// Returns the slot that it was in.
    pub(crate) fn remove_pod(&mut self, key: &Key) -> Option<(usize, Arc<PodInfo>)> {
        let (slot, pod) = self.pods.remove(key)?;
        self.evicting.remove(&pod.uid);
        self.slots[slot].remove(&pod);
        self.count(slot, &pod, -1);
        self.free_if_unused(slot);
        Some((slot, pod))
    }

    pub(crate) fn has_nominations(&self) -> bool {
        !self.nominations.is_empty()
    }

    /// The node that is held for a pending pod.
    pub(crate) fn nomination(&self, key: &Key) -> Option<&NodeInfo> {
        self.nominations.get(key).map(|slot| &self.slots[*slot])
    }

    /// Holds a node for a pending pod; none if the name is empty. Returns the slot that is no longer held.
    pub(crate) fn nominate(&mut self, pod: &Arc<PodInfo>, node: &str) -> Option<usize> {
        let old = self.nominations.remove(&pod.key);
        if let Some(slot) = old {
            self.slots[slot].nominated.retain(|each| each.key != pod.key);
        }
        let new = (!node.is_empty()).then(|| self.slot(node));
        if let Some(slot) = new {
            self.slots[slot].nominated.push(Arc::clone(pod));
            self.nominations.insert(pod.key.clone(), slot);
        }
        let released = old.filter(|_| old != new)?;
        self.free_if_unused(released);
        Some(released)
    }

    fn count(&mut self, slot: usize, pod: &PodInfo, sign: i32) {
        self.topology.get_mut().count_pod(&self.slots[slot], pod, sign, &self.namespaces);
        for term in &pod.shape.terms {
            match self.terms.iter().position(|(each, _)| Arc::ptr_eq(each, term) || each == term) {
                Some(at) if self.terms[at].1 + sign == 0 => drop(self.terms.swap_remove(at)),
                Some(at) => self.terms[at].1 += sign,
                None => self.terms.push((Arc::clone(term), sign)),
            }
        }
        for claim in &pod.claims {
            let key = Key::new(pod.namespace(), &claim.name);
            let users = self.claim_users.remove(&key).unwrap_or(0) + sign;
            self.claim_users.extend((users > 0).then_some((key, users)));
        }
        self.touch(slot);
    }

    fn touch(&mut self, slot: usize) {
        self.generation += 1;
        self.slots[slot].generation = self.generation;
    }

    fn slot(&mut self, name: &str) -> usize {
        if let Some(slot) = self.slot_by_name.get(name) {
            return *slot;
        }
        let slot = self.free_slots.pop().unwrap_or(self.slots.len());
        match self.slots.get_mut(slot) {
            Some(free) => *free = NodeInfo::absent(slot, name),
            None => self.slots.push(NodeInfo::absent(slot, name)),
        }
        self.slot_by_name.insert(name.to_owned(), slot);
        slot
    }

    fn free_if_unused(&mut self, slot: usize) {
        let node = &self.slots[slot];
        if !node.exists && node.pods().is_empty() && node.nominated.is_empty() {
            self.slot_by_name.remove(node.name());
            self.free_slots.push(slot);
        }
    }
}
