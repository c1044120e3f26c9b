//! The cache and the queue together: applies watch events to both, and wakes the pods that an event may help.

use std::sync::Arc;

use fairlead_client::cache::{Change, Key};
use fairlead_client::rest::Event as WatchEvent;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod};
use rustc_hash::FxHashSet;

use crate::cache::{Interner, PodInfo, Snapshot};
use crate::metrics::Metrics;
use crate::plugin::{Event, Point, Trigger};
use crate::profile::{Member, Profile};
use crate::queue::{Entry, Place, Queue, Timings};

pub(crate) struct State {
    pub(crate) snapshot: Snapshot,
    pub(crate) queue: Queue,
    /// Assumed pods that a new list shows as unbound, although their binding was acknowledged.
    pub(crate) doubted: Vec<Key>,
    interner: Interner,
    profiles: Vec<Arc<Profile>>,
    metrics: Arc<Metrics>,
}

impl State {
    pub(crate) fn new(profiles: Vec<Arc<Profile>>, timings: Timings, metrics: Arc<Metrics>) -> State {
        let (snapshot, queue) = (Snapshot::default(), Queue::new(timings));
        State { snapshot, queue, doubted: Vec::new(), interner: Interner::default(), profiles, metrics }
    }

    pub(crate) fn apply_namespaces(&mut self, change: Change) {
        if self.snapshot.apply_namespaces(change) {
            self.notify(Trigger::Namespace, None, None);
        }
    }

    pub(crate) fn apply_nodes(&mut self, change: Change) {
        match change {
            Change::Replaced(nodes) => {
                let listed: FxHashSet<&str> = nodes.iter().map(|node| node.name()).collect();
                let gone = self.snapshot.nodes().map(|node| node.name()).filter(|name| !listed.contains(name));
                for name in gone.map(str::to_owned).collect::<Vec<_>>() {
                    self.remove_node(&name);
                }
                nodes.iter().for_each(|node| self.put_node(Node::from_ref(node)));
            }
            Change::Event(WatchEvent::Added(node) | WatchEvent::Modified(node)) => self.put_node(Node::from_ref(&node)),
            Change::Event(WatchEvent::Deleted(node)) => self.remove_node(node.name()),
            Change::Event(WatchEvent::Bookmark { .. }) => {}
        }
    }

    fn put_node(&mut self, node: &Node) {
        if self.snapshot.put_node(node) {
            self.notify(Trigger::Node, self.snapshot.node(node.name()).map(|node| node.slot), None);
        }
    }

    fn remove_node(&mut self, name: &str) {
        let slot = self.snapshot.node(name).map(|node| node.slot);
        self.snapshot.remove_node(name);
        self.notify(Trigger::Node, slot, None);
    }

    pub(crate) fn apply_pods(&mut self, change: Change) {
        match change {
            Change::Replaced(mut pods) => {
                let listed: FxHashSet<Key> = pods.iter().map(Key::of).collect();
                let known = self.snapshot.pod_keys().chain(self.queue.entries().map(|entry| &entry.pod.info.key));
                for key in known.filter(|key| !listed.contains(*key)).cloned().collect::<Vec<_>>() {
                    self.remove_pod(&key);
                }
                pods.sort_by_cached_key(|pod| (pod.creation_timestamp(), Key::of(pod)));
                pods.into_iter().for_each(|pod| self.put_pod(Pod::from_object(pod)));
                let acknowledged = self
                    .queue
                    .entries()
                    .filter(|entry| matches!(entry.place, Place::Assumed { is_acknowledged: true, .. }));
                self.doubted = acknowledged.map(|entry| entry.pod.info.key.clone()).collect();
            }
            Change::Event(WatchEvent::Added(pod) | WatchEvent::Modified(pod)) => self.put_pod(Pod::from_object(pod)),
            Change::Event(WatchEvent::Deleted(pod)) => self.remove_pod(&Key::of(&pod)),
            Change::Event(WatchEvent::Bookmark { .. }) => {}
        }
    }

    fn put_pod(&mut self, pod: Pod) {
        let (key, is_bound) = (Key::of(&pod), !pod.spec().node_name().is_empty());
        if pod.is_finished() || (!is_bound && pod.is_terminating()) {
            return self.remove_pod(&key);
        }
        if is_bound {
            let info = self.interner.info(&pod);
            self.place(&info, pod.spec().node_name());
            self.queue.remove(&key);
            return self.nominate(&info, "");
        }
        if self.queue.get(&key).is_some_and(|entry| &*entry.pod.info.uid == pod.uid()) {
            return self.update_pending(&key, pod);
        }
        self.remove_pod(&key);
        let Some(profile) = self.profiles.iter().find(|each| each.name == pod.spec().scheduler_name()).cloned() else {
            return;
        };
        let pod = self.interner.pending(pod);
        self.nominate(&pod.info, pod.object.status().nominated_node_name());
        let rank = profile.at(Point::QueueSort).first().map_or(0, |sorter| sorter.plugin.rank(&pod));
        self.queue.add(pod, profile, rank);
        self.metrics.incoming("PodAdd", 1);
    }

    fn update_pending(&mut self, key: &Key, pod: Pod) {
        let pod = self.interner.pending(pod);
        let Some(entry) = self.queue.get_mut(key) else { return };
        let old = std::mem::replace(&mut entry.pod, pod.clone()).object;
        let (is_assumed, has_reported) = (matches!(entry.place, Place::Assumed { .. }), entry.reported.is_some());
        if is_assumed {
            if let Some(node) = self.snapshot.pod(key).map(|(node, _)| node.name().to_owned()) {
                self.place(&pod.info, &node);
            }
            return;
        }
        // Once this scheduler has written the nomination, the watch can only repeat it or lag behind.
        let held = self.snapshot.nomination(key).map_or("", |node| node.name());
        let nominated = if has_reported { held } else { pod.object.status().nominated_node_name() }.to_owned();
        self.nominate(&pod.info, &nominated);
        let (old_meta, new_meta) = (old.metadata(), pod.object.metadata());
        let is_same = old.spec() == pod.object.spec()
            && old_meta.labels() == new_meta.labels()
            && old_meta.annotations() == new_meta.annotations();
        if !is_same && self.queue.wake(key) {
            self.metrics.incoming("UnscheduledPodUpdate", 1);
        }
    }

    fn remove_pod(&mut self, key: &Key) {
        if let Some(info) = self.queue.get(key).map(|entry| Arc::clone(&entry.pod.info)) {
            self.queue.remove(key);
            self.nominate(&info, "");
        }
        self.release(key);
    }

    /// Counts a bound or assumed pod on its node.
    pub(crate) fn place(&mut self, pod: &Arc<PodInfo>, node: &str) {
        let old = self.snapshot.pod(&pod.key).map(|(on, old)| (on.slot, Arc::clone(old)));
        self.snapshot.put_pod(pod, node);
        let slot = self.snapshot.pod(&pod.key).map(|(on, _)| on.slot);
        match old {
            Some((old_slot, old)) if Some(old_slot) == slot && old.is_equivalent(pod) => return,
            Some((old_slot, old)) => self.notify(Trigger::PodRemoved, Some(old_slot), Some(&*old)),
            None => {}
        }
        self.notify(Trigger::PodAdded, slot, Some(&**pod));
    }

    /// Frees what a bound or assumed pod holds on its node.
    pub(crate) fn release(&mut self, key: &Key) {
        if let Some((slot, pod)) = self.snapshot.remove_pod(key) {
            self.notify(Trigger::PodRemoved, Some(slot), Some(&*pod));
        }
    }

    /// Holds a node for a pending pod; none if the name is empty.
    pub(crate) fn nominate(&mut self, pod: &Arc<PodInfo>, node: &str) {
        if let Some(released) = self.snapshot.nominate(pod, node) {
            self.notify(Trigger::PodRemoved, Some(released), Some(&**pod));
        }
    }

    pub(crate) fn notify(&mut self, trigger: Trigger, slot: Option<usize>, pod: Option<&PodInfo>) {
        let node = slot.map(|slot| &self.snapshot.slots()[slot]);
        let event = Event { trigger, node: node.filter(|node| node.exists), pod };
        let helped = self.queue.waiting_for(trigger).filter(|entry| is_helped(entry, event, &self.snapshot));
        let mut keys: Vec<Key> = helped.map(|entry| entry.pod.info.key.clone()).collect();
        // A pod whose node is gone, changed or taken by another pod must give up its nomination.
        if matches!(trigger, Trigger::Node | Trigger::PodAdded) {
            keys.extend(node.into_iter().flat_map(|node| &node.nominated).map(|pod| pod.key.clone()));
        }
        let woken = keys.iter().filter(|key| self.queue.wake(key)).count();
        let name = match trigger {
            Trigger::Node => "NodeUpdate",
            Trigger::PodAdded => "AssignedPodAdd",
            Trigger::PodRemoved => "AssignedPodDelete",
            Trigger::Storage => "StorageUpdate",
            Trigger::Namespace => "NamespaceUpdate",
        };
        self.metrics.incoming(name, woken);
    }
}

fn is_helped(entry: &Entry, event: Event<'_>, snapshot: &Snapshot) -> bool {
    let helps = |member: &Member| {
        if !member.is_node_local {
            return member.plugin.may_help(event, &entry.pod, snapshot);
        }
        // Only the result on this node can have changed. Where preemption could help, it is worth another try.
        match (event.node, member.plugin.pre_filter(&entry.pod, snapshot)) {
            (Some(node), Ok(Some(filter))) => filter.check(node).err().is_none_or(|why| why.is_resolvable()),
            (_, filter) => matches!(filter, Ok(None)),
        }
    };
    let mut members = entry.profile.members(entry.rejected_by);
    entry.rejected_by == 0 || members.any(|member| member.plugin.triggers().contains(&event.trigger) && helps(member))
}
