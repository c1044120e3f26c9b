//! Watches every kind that the scheduler reads, and delivers the changes to the one task that owns the state.
//!
//! There are no informers: bound pods and nodes are kept only in their compact form.

use fairlead_api::protobuf::ManagedFields;
use fairlead_cause::Trigger;
use fairlead_client::cache::{Change, Reflector};
use fairlead_client::rest::{Client, Event, Selection};
use fairlead_client::typed::resource;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::ResourceKind;
use fairlead_typed::apps_v1::{ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{
    Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use fairlead_typed::policy_v1::PodDisruptionBudget;
use fairlead_typed::storage_v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::cache::{Objects, Store};
use crate::state::State;

/// Changes that wait for the state's task. Beyond this, the watches pause.
const CHANGES_MAX: usize = 1024;

type Apply = fn(&mut State, Change);

/// A change, with the function that applies it.
pub(crate) struct Update {
    apply: Apply,
    change: Change,
    /// Whether it is the first list of its kind, which is a consistent read.
    pub(crate) is_first: bool,
}

impl Update {
    pub(crate) fn apply(self, state: &mut State) {
        let trigger = match &self.change {
            Change::Event(Event::Added(object) | Event::Modified(object) | Event::Deleted(object)) => {
                Trigger::new(object.resource_version())
            }
            _ => None,
        };
        Trigger::scope(trigger, || (self.apply)(state, self.change));
    }
}

struct Watches<'a> {
    client: &'a Client,
    sender: mpsc::Sender<Update>,
    tasks: JoinSet<()>,
}

impl Watches<'_> {
    fn add<K: ResourceKind>(&mut self, apply: Apply) {
        let fields = if K::KIND == "Pod" { "status.phase!=Succeeded,status.phase!=Failed" } else { "" };
        let selection = Selection { fields: fields.to_owned(), ..Selection::default() };
        self.spawn(Reflector::decoding(self.client.api(&resource::<K>()), selection, ManagedFields::Skip), apply);
    }

    fn spawn(&mut self, mut reflector: Reflector, apply: Apply) {
        let sender = self.sender.clone();
        self.tasks.spawn_boxed(async move {
            let mut is_first = true;
            while sender.send(Update { apply, change: reflector.next().await, is_first }).await.is_ok() {
                is_first = false;
            }
        });
    }
}

/// Starts one task for each kind.
pub(crate) fn start(client: &Client) -> (JoinSet<()>, mpsc::Receiver<Update>) {
    let (sender, updates) = mpsc::channel(CHANGES_MAX);
    let mut watches = Watches { client, sender, tasks: JoinSet::new() };
    watches.add::<Pod>(State::apply_pods);
    watches.add::<Node>(State::apply_nodes);
    watches.add::<Namespace>(State::apply_namespaces);
    watches.add::<Service>(|state, change| {
        state.snapshot.objects.services.apply(change, |service| {
            let mut kept = Service::named(service.namespace(), service.name());
            kept.spec_mut().set_selector(service.spec().selector().iter());
            kept
        });
    });
    watches.add::<ReplicationController>(|state, change| {
        state.snapshot.objects.replication_controllers.apply(change, |controller| {
            let mut kept = ReplicationController::named(controller.namespace(), controller.name());
            kept.spec_mut().set_selector(controller.spec().selector().iter());
            kept
        });
    });
    watches.add::<ReplicaSet>(|state, change| {
        state.snapshot.objects.replica_sets.apply(change, |set| {
            let mut kept = ReplicaSet::named(set.namespace(), set.name());
            kept.spec_mut().set_selector(set.spec().selector().cloned().unwrap_or_default());
            kept
        });
    });
    watches.add::<StatefulSet>(|state, change| {
        state.snapshot.objects.stateful_sets.apply(change, |set| {
            let mut kept = StatefulSet::named(set.namespace(), set.name());
            kept.spec_mut().set_selector(set.spec().selector().cloned().unwrap_or_default());
            kept
        });
    });
    watches.add::<PodDisruptionBudget>(|state, change| {
        state.snapshot.objects.budgets.apply(change, |budget| budget);
    });
    watches.add::<PersistentVolumeClaim>(|state, change| storage(state, change, |all| &mut all.claims));
    watches.add::<PersistentVolume>(|state, change| storage(state, change, |all| &mut all.volumes));
    watches.add::<StorageClass>(|state, change| storage(state, change, |all| &mut all.classes));
    watches.add::<CSINode>(|state, change| storage(state, change, |all| &mut all.csi_nodes));
    watches.add::<CSIDriver>(|state, change| storage(state, change, |all| &mut all.csi_drivers));
    watches.add::<CSIStorageCapacity>(|state, change| storage(state, change, |all| &mut all.capacities));
    watches.add::<VolumeAttachment>(|state, change| storage(state, change, |all| &mut all.attachments));
    (watches.tasks, updates)
}

fn storage<K: ResourceKind>(state: &mut State, change: Change, store: fn(&mut Objects) -> &mut Store<K>) {
    if store(&mut state.snapshot.objects).apply(change, |object| object) {
        state.notify(crate::plugin::Trigger::Storage, None, None);
    }
}
