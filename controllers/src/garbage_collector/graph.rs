//! Who belongs to whom, as the informers tell it.
//!
//! Objects are known by uid. An owner need not be known for its dependents to be: a reference is remembered from the side of the
//! object that has it. The graph says which objects to look at when something changes, and never what to delete: an informer may
//! be behind, and only the API knows what is absent.
//! Pure. Source: upstream `pkg/controller/garbagecollector/{graph,graph_builder}.go`; ours has no virtual nodes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_client::cache::Key;
use fairlead_client::recent::Recent;
use fairlead_client::rest::Resource;

use crate::owner::Owner;

/// Who an object is.
pub(super) type Uid = Arc<str>;

/// The finalizer of an object whose dependents go first.
pub(super) const FOREGROUND: &str = "foregroundDeletion";

/// The finalizer of an object whose dependents stay.
pub(super) const ORPHAN: &str = "orphan";

/// How an object that is being deleted ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// When its finalizers let it, which is not our affair.
    Alone,
    /// After its dependents.
    Last,
    /// After its dependents have forgotten it.
    Forgotten,
}

/// What the graph knows of an object.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Node {
    pub(super) resource: Arc<Resource>,
    pub(super) key: Key,
    pub(super) owners: Vec<Owner>,
    pub(super) ending: Option<Ending>,
    has_finalizers: bool,
}

impl Node {
    fn of(resource: &Arc<Resource>, object: &Object) -> Node {
        let has = |finalizer| object.finalizers().any(|each| each == finalizer);
        let ending = object.deletion_timestamp().map(|_| match (has(ORPHAN), has(FOREGROUND)) {
            (true, _) => Ending::Forgotten,
            (false, true) => Ending::Last,
            (false, false) => Ending::Alone,
        });
        let (owners, has_finalizers) = (Owner::all(object), object.finalizers().next().is_some());
        Node { resource: Arc::clone(resource), key: Key::of(object), owners, ending, has_finalizers }
    }

    /// Whether a reference of an object in that namespace means this one by name too, and not only by uid.
    fn is_meant(&self, owner: &Owner, namespace: &str) -> bool {
        let own = self.key.namespace();
        self.resource.kind == owner.kind
            && self.resource.group_version.group == owner.group_version().group
            && self.key.name() == owner.name
            && (own.is_empty() || own == namespace)
    }
}

/// Deletions that are remembered for dependents that an informer has yet to deliver.
const RECENT_DELETIONS_MAX: usize = 10_000;
/// Their objects would push out all other deletions, and the API can be asked about them in a version that it serves.
const ALWAYS_SERVED_GROUPS: [&str; 6] =
    ["", "apps", "batch", "coordination.k8s.io", "discovery.k8s.io", "rbac.authorization.k8s.io"];

/// The graph.
#[derive(Debug)]
pub(super) struct Graph {
    nodes: HashMap<Uid, Node>,
    /// By owner, known or not.
    dependents: HashMap<Uid, HashSet<Uid>>,
    /// The resources of deleted owners, until their last dependent is gone.
    deleted_owners: HashMap<Uid, Arc<Resource>>,
    /// The resources of the objects that were deleted last; `None` if a restore of the store has brought one back.
    recent_deletions: Recent<Uid, Option<Arc<Resource>>>,
}

impl Default for Graph {
    fn default() -> Graph {
        let recent_deletions = Recent::new(RECENT_DELETIONS_MAX);
        Graph { nodes: HashMap::new(), dependents: HashMap::new(), deleted_owners: HashMap::new(), recent_deletions }
    }
}

impl Graph {
    /// Like [`Graph::forget`], for an object that is known to be deleted and not just no longer watched.
    pub(super) fn observe_deletion(&mut self, resource: &Arc<Resource>, uid: &str) -> HashSet<Uid> {
        if !ALWAYS_SERVED_GROUPS.contains(&&*resource.group_version.group) {
            *self.recent_deletions.entry(uid.into(), || None) = Some(Arc::clone(resource));
        }
        if self.dependents.contains_key(uid) {
            self.deleted_owners.insert(uid.into(), Arc::clone(resource));
        }
        self.forget(uid)
    }

    /// A CRD is deleted after its objects, but their watch may end before it has delivered that. An object with a finalizer does
    /// not count as deleted: if the CRD's own finalizer was removed by hand, it is still stored, and returns with the CRD.
    ///
    /// The objects stay in the graph until their monitor stops, in case they belong to a new CRD of that name.
    pub(super) fn observe_crd_deletion(&mut self, name: &str) {
        let is_defined =
            |resource: &Resource| name.split_once('.') == Some((&*resource.name, &*resource.group_version.group));
        let owners = self.dependents.keys().filter_map(|uid| Some((uid, self.nodes.get(uid)?)));
        let deleted = owners.filter(|(_, node)| is_defined(&node.resource) && !node.has_finalizers);
        self.deleted_owners.extend(deleted.map(|(uid, node)| (Arc::clone(uid), Arc::clone(&node.resource))));
    }

    /// Whether the deletion of an owner was seen, and an object in `namespace` can refer to it.
    pub(super) fn is_deleted(&self, owner: &Owner, namespace: &str) -> bool {
        self.deleted_owners
            .get(owner.uid.as_str())
            .is_some_and(|resource| !resource.namespaced || !namespace.is_empty())
    }

    pub(super) fn node(&self, uid: &str) -> Option<&Node> {
        self.nodes.get(uid)
    }

    /// Who names this object as an owner.
    pub(super) fn dependents(&self, uid: &str) -> impl Iterator<Item = (&Uid, &Node)> {
        let uids = self.dependents.get(uid).into_iter().flatten();
        uids.filter_map(|uid| Some((uid, self.nodes.get(uid)?)))
    }

    /// Whether an owner is known, is the one that is meant, and stays or goes without regard to its dependents.
    pub(super) fn is_settled(&self, node: &Node, owner: &Owner) -> bool {
        let known = self.nodes.get(owner.uid.as_str());
        known.is_some_and(|known| known.is_meant(owner, node.key.namespace()) && known.ending != Some(Ending::Last))
    }

    /// An object is there, in this state. Gives whom to look at.
    pub(super) fn observe(&mut self, resource: &Arc<Resource>, object: &Object) -> HashSet<Uid> {
        let (uid, new) = (Uid::from(object.uid()), Node::of(resource, object));
        let old = self.nodes.insert(Arc::clone(&uid), new.clone());
        let mut next = HashSet::new();
        let before = old.as_ref().map_or(&[][..], |old| &old.owners);
        if before != new.owners {
            self.relink(&uid, before, &new.owners, &mut next);
        }
        if (old.is_none() || before != new.owners) && !new.owners.iter().all(|owner| self.is_settled(&new, owner)) {
            next.insert(Arc::clone(&uid));
        }
        if old.is_none() {
            self.deleted_owners.remove(&uid);
            if self.recent_deletions.get(&uid).is_some() {
                *self.recent_deletions.entry(Arc::clone(&uid), || None) = None;
            }
            // Some may have named it by another name, and others were waiting to see it.
            let mistaken = self.dependents(&uid).filter(|(_, dependent)| {
                let references = dependent.owners.iter().filter(|owner| *owner.uid == *uid);
                references.into_iter().any(|owner| !new.is_meant(owner, dependent.key.namespace()))
            });
            next.extend(mistaken.map(|(uid, _)| Arc::clone(uid)));
        }
        if new.ending != old.and_then(|old| old.ending) {
            match new.ending {
                Some(Ending::Last) => {
                    next.extend(self.dependents(&uid).map(|(uid, _)| Arc::clone(uid)));
                    next.insert(uid);
                }
                Some(Ending::Forgotten) => drop(next.insert(uid)),
                _ => {}
            }
        }
        next
    }

    fn relink(&mut self, uid: &Uid, before: &[Owner], after: &[Owner], next: &mut HashSet<Uid>) {
        for owner in before {
            let kept = after.iter().find(|each| each.uid == owner.uid);
            if kept.is_none() {
                self.unlink(uid, &owner.uid);
            }
            if owner.blocks && !kept.is_some_and(|kept| kept.blocks) {
                self.unblocked(&owner.uid, next);
            }
        }
        for owner in after {
            let owner = Uid::from(owner.uid.as_str());
            if let Some(Some(resource)) = self.recent_deletions.get(&owner) {
                self.deleted_owners.insert(Arc::clone(&owner), Arc::clone(resource));
            }
            self.dependents.entry(owner).or_default().insert(Arc::clone(uid));
        }
    }

    fn unlink(&mut self, uid: &Uid, owner: &str) {
        if let Some(dependents) = self.dependents.get_mut(owner) {
            dependents.remove(uid);
            if dependents.is_empty() {
                self.dependents.remove(owner);
                self.deleted_owners.remove(owner);
            }
        }
    }

    /// An owner that waits for its dependents waits for one less.
    fn unblocked(&self, owner: &str, next: &mut HashSet<Uid>) {
        let waits = self.nodes.get_key_value(owner).filter(|(_, node)| node.ending == Some(Ending::Last));
        next.extend(waits.map(|(uid, _)| Arc::clone(uid)));
    }

    /// An object is gone. Gives whom to look at.
    pub(super) fn forget(&mut self, uid: &str) -> HashSet<Uid> {
        let mut next: HashSet<Uid> = self.dependents(uid).map(|(uid, _)| Arc::clone(uid)).collect();
        if let Some((uid, node)) = self.nodes.remove_entry(uid) {
            for owner in &node.owners {
                self.unlink(&uid, &owner.uid);
                self.unblocked(&owner.uid, &mut next);
            }
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Map;
    use fairlead_api::time::Instant;

    use super::*;
    use crate::resources::PODS;

    fn sets() -> Arc<Resource> {
        Arc::new(Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet"))
    }

    fn object(resource: &Resource, name: &str, owners: &[&Object]) -> Object {
        let mut object = Object { kind: resource.gvk(), fields: Map::new() };
        object.set_namespace("x");
        object.set_name(name);
        object.set_uid(&format!("uid-{name}"));
        let owners: Vec<_> = owners.iter().map(|owner| Owner::controlling(owner).to_reference()).collect();
        object.metadata_mut().insert("ownerReferences", owners);
        object
    }

    fn ending(mut object: Object, finalizer: &str) -> Object {
        object.set_deletion_timestamp(Some(Instant { seconds: 1, nanos: 0 }));
        object.set_finalizers([finalizer.to_owned()]);
        object
    }

    fn sorted(uids: HashSet<Uid>) -> Vec<String> {
        let mut uids: Vec<_> = uids.iter().map(|uid| uid.trim_start_matches("uid-").to_owned()).collect();
        uids.sort();
        uids
    }

    #[test]
    fn a_dependent_is_looked_at_when_its_owner_goes_or_was_never_seen() {
        let (mut graph, pods, sets) = (Graph::default(), Arc::new(PODS), sets());
        let set = object(&sets, "set", &[]);
        let (early, late) = (object(&PODS, "early", &[&set]), object(&PODS, "late", &[&set]));
        assert_eq!(sorted(graph.observe(&pods, &early)), ["early"]);
        assert_eq!(sorted(graph.observe(&sets, &set)), [""; 0]);
        assert_eq!(sorted(graph.observe(&pods, &late)), [""; 0]);
        assert_eq!(sorted(graph.forget("uid-set")), ["early", "late"]);
        graph.forget("uid-early");
        graph.forget("uid-late");
        assert!(graph.nodes.is_empty() && graph.dependents.is_empty());
    }

    #[test]
    fn deletions_of_built_in_kinds_do_not_push_out_that_of_a_custom_owner() {
        let (mut graph, sets) = (Graph::default(), sets());
        let widgets = Arc::new(Resource::namespaced("example.com", "v1", "widgets", "Widget"));
        let widget = object(&widgets, "widget", &[]);
        graph.observe_deletion(&widgets, widget.uid());
        for number in 0..RECENT_DELETIONS_MAX {
            graph.observe_deletion(&sets, &number.to_string());
        }
        graph.observe(&Arc::new(PODS), &object(&PODS, "late", &[&widget]));
        assert!(graph.is_deleted(&Owner::controlling(&widget), "x"));
    }

    #[test]
    fn who_waits_for_dependents_is_looked_at_with_each_that_goes() {
        let (mut graph, pods, sets) = (Graph::default(), Arc::new(PODS), sets());
        let set = object(&sets, "set", &[]);
        graph.observe(&sets, &set);
        let (a, b) = (object(&PODS, "a", &[&set]), object(&PODS, "b", &[&set]));
        graph.observe(&pods, &a);
        graph.observe(&pods, &b);
        assert_eq!(sorted(graph.observe(&sets, &ending(set.clone(), FOREGROUND))), ["a", "b", "set"]);
        assert_eq!(sorted(graph.forget("uid-a")), ["set"]);
        assert_eq!(sorted(graph.observe(&pods, &object(&PODS, "b", &[]))), ["set"]);
        assert_eq!(sorted(graph.observe(&sets, &ending(set, ORPHAN))), ["set"]);
    }

    #[test]
    fn a_reference_with_the_right_uid_and_a_wrong_name_is_looked_at() {
        let (mut graph, pods, sets) = (Graph::default(), Arc::new(PODS), sets());
        let (set, mut other) = (object(&sets, "set", &[]), object(&sets, "other", &[]));
        other.set_uid("uid-set");
        graph.observe(&sets, &set);
        assert_eq!(sorted(graph.observe(&pods, &object(&PODS, "a", &[&other]))), ["a"]);
        let mut graph = Graph::default();
        graph.observe(&pods, &object(&PODS, "a", &[&other]));
        assert_eq!(sorted(graph.observe(&sets, &set)), ["a"]);
    }
}
