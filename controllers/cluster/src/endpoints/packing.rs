//! Distributes endpoints over EndpointSlices with few writes, since every write is sent to every node.
//!
//! An endpoint stays in its slice. New endpoints first fill slices that must be written anyway, then one slice that has
//! capacity for all the rest, and otherwise new slices.

use std::collections::BTreeMap;

use fairlead_client::cache::Key;
use fairlead_client::controller::{Controller, Error, Writer};
use fairlead_client::typed::{Cached, Index, Lister};
use fairlead_typed::Kind;
use fairlead_typed::discovery_v1::{Endpoint, EndpointSlice};

use super::TRIGGER_TIME_ANNOTATION;
use super::backends::{Family, Port, sorted};

const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";

/// What all endpoints of a slice have in common.
type Shape = (Family, Vec<Port>);

/// An address and a pod name: pods on the host's network share addresses.
type Identity = (String, String);

fn identity(endpoint: &Endpoint) -> Identity {
    let target = endpoint.target_ref().map_or("", |target| target.name());
    (endpoint.addresses().first().unwrap_or("").to_owned(), target.to_owned())
}

/// The endpoints that a Service should have.
pub(super) struct Desired {
    /// The metadata of every slice.
    pub(super) template: EndpointSlice,
    groups: BTreeMap<Shape, BTreeMap<Identity, Endpoint>>,
}

#[derive(Debug)]
pub(super) enum Change {
    Create(EndpointSlice),
    Update(EndpointSlice),
    Delete(EndpointSlice),
}

/// The next content of a slice.
struct Draft<'a> {
    old: Option<&'a EndpointSlice>,
    endpoints: Vec<Endpoint>,
    is_changed: bool,
}

impl Desired {
    /// No endpoints yet, in slices that have the name prefix and labels of `owner`.
    pub(super) fn new(owner: &impl Kind, manager: &str) -> Desired {
        let mut template = EndpointSlice::named(owner.namespace(), "");
        let metadata = template.metadata_mut();
        metadata.set_generate_name(format!("{}-", owner.name()));
        metadata.set_owner_references([owner.controller_reference()]);
        metadata.set_labels(owner.meta().labels().iter());
        metadata.labels_mut().insert(SERVICE_LABEL, owner.name());
        metadata.labels_mut().insert(MANAGER_LABEL, manager);
        Desired { template, groups: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, family: Family, ports: Vec<Port>, endpoint: Endpoint) {
        self.groups.entry((family, ports)).or_default().entry(identity(&endpoint)).or_insert(endpoint);
    }

    /// Keeps an empty slice if the family has no endpoints, so that clients can tell "none" from "not known yet".
    pub(super) fn keep_placeholder(&mut self, family: Family) {
        if !self.groups.keys().any(|(each, _)| *each == family) {
            self.groups.insert((family, Vec::new()), BTreeMap::new());
        }
    }

    /// The writes that lead from `existing` to this state. Deletes come last, so that a Service is never left without slices.
    pub(super) fn changes(mut self, existing: &[Cached<EndpointSlice>], capacity: usize) -> Vec<Change> {
        let groups = std::mem::take(&mut self.groups);
        let mut by_shape: BTreeMap<Shape, Vec<&EndpointSlice>> = BTreeMap::new();
        let mut unused: Vec<&EndpointSlice> = Vec::new();
        for slice in existing.iter().filter(|slice| !slice.is_terminating()) {
            let ports = sorted(slice.ports().iter().map(Port::from_slice));
            match Family::named(slice.address_type()).map(|family| (family, ports)) {
                Some(shape) if self.owns(slice) && groups.contains_key(&shape) => {
                    by_shape.entry(shape).or_default().push(slice);
                }
                _ => unused.push(slice),
            }
        }
        let mut drafts = Vec::new();
        for (shape, endpoints) in groups {
            let slices = by_shape.remove(&shape).unwrap_or_default();
            let packed = self.pack(slices, endpoints, capacity, &mut unused);
            drafts.extend(packed.into_iter().filter(|draft| draft.is_changed).map(|draft| (shape.clone(), draft)));
        }
        let mut changes = Vec::new();
        for (shape, mut draft) in drafts {
            if draft.old.is_none() {
                // One update replaces a create and a delete. The address type is immutable.
                let reusable = unused.iter().position(|old| self.owns(old) && old.address_type() == shape.0.name());
                draft.old = reusable.map(|index| unused.swap_remove(index));
            }
            changes.push(self.write(&shape, draft));
        }
        changes.sort_by_key(|change| matches!(change, Change::Update(_)));
        changes.extend(unused.into_iter().cloned().map(Change::Delete));
        changes
    }

    fn pack<'a>(
        &self,
        slices: Vec<&'a EndpointSlice>,
        mut missing: BTreeMap<Identity, Endpoint>,
        capacity: usize,
        unused: &mut Vec<&'a EndpointSlice>,
    ) -> Vec<Draft<'a>> {
        let is_placeholder = missing.is_empty();
        let mut drafts = Vec::new();
        for old in slices {
            let endpoints: Vec<_> = old.endpoints().iter().filter_map(|each| missing.remove(&identity(each))).collect();
            if endpoints.is_empty() && !(is_placeholder && drafts.is_empty()) {
                unused.push(old);
                continue;
            }
            let is_changed = !old.endpoints().iter().eq(&endpoints) || !self.has_metadata(old);
            drafts.push(Draft { old: Some(old), endpoints, is_changed });
        }
        let mut missing = missing.into_values();
        for draft in drafts.iter_mut().filter(|draft| draft.is_changed) {
            let free = capacity.saturating_sub(draft.endpoints.len());
            draft.endpoints.extend(missing.by_ref().take(free));
        }
        while missing.len() > 0 || drafts.is_empty() {
            let count = missing.len();
            let with_capacity = drafts.iter_mut().filter(|draft| draft.endpoints.len() + count <= capacity);
            if let Some(fullest) = with_capacity.max_by_key(|draft| draft.endpoints.len()) {
                fullest.endpoints.extend(missing.by_ref());
                fullest.is_changed = true;
            } else {
                drafts.push(Draft {
                    old: None,
                    endpoints: missing.by_ref().take(capacity).collect(),
                    is_changed: true,
                });
            }
        }
        drafts
    }

    fn owns(&self, slice: &EndpointSlice) -> bool {
        slice.controller().map(|owner| owner.uid()) == self.template.controller().map(|owner| owner.uid())
    }

    /// Annotations are compared only if they are mirrored; otherwise they belong to the user.
    fn has_metadata(&self, slice: &EndpointSlice) -> bool {
        let (actual, wanted) = (slice.metadata(), self.template.metadata());
        actual.labels() == wanted.labels() && (!self.is_mirror() || actual.annotations() == wanted.annotations())
    }

    fn is_mirror(&self) -> bool {
        self.template.controller().is_some_and(|owner| owner.kind() == "Endpoints")
    }

    fn write(&self, (family, ports): &Shape, draft: Draft<'_>) -> Change {
        let mut slice = draft.old.unwrap_or(&self.template).clone();
        slice.metadata_mut().set_labels(self.template.metadata().labels().iter());
        if self.is_mirror() {
            slice.metadata_mut().set_annotations(self.template.metadata().annotations().iter());
        }
        slice.set_address_type(family.name());
        slice.set_ports(ports.iter().map(Port::for_slice));
        slice.set_endpoints(draft.endpoints);
        if draft.old.is_some() { Change::Update(slice) } else { Change::Create(slice) }
    }
}

const BY_SERVICE: Index<EndpointSlice> =
    Index::new("service", |slice| service_key(slice).iter().map(Key::to_string).collect());

fn service_key(slice: &EndpointSlice) -> Option<Key> {
    Some(Key::new(slice.namespace(), slice.label(SERVICE_LABEL)?))
}

/// The slices of one manager.
pub(super) struct Slices {
    lister: Lister<EndpointSlice>,
    manager: &'static str,
}

impl Slices {
    /// Queues a Service when one of its slices changes, so that edits by others are undone.
    pub(super) fn watch(controller: &mut Controller<Key>, manager: &'static str) -> Slices {
        let lister = controller.watch::<EndpointSlice>(move |delta, queue| {
            let managed = delta.states().filter(|slice| slice.label(MANAGER_LABEL) == Some(manager));
            managed.filter_map(|slice| service_key(slice)).for_each(|key| queue.add(key));
        });
        Slices { lister, manager }
    }

    pub(super) fn of(&self, service: &Key) -> Vec<Cached<EndpointSlice>> {
        let mut slices = self.lister.indexed(&BY_SERVICE, &service.to_string());
        slices.retain(|slice| slice.label(MANAGER_LABEL) == Some(self.manager));
        slices
    }
}

pub(super) async fn apply(writer: &Writer, changes: Vec<Change>, trigger_time: Option<String>) -> Result<(), Error> {
    let stamped = |mut slice: EndpointSlice| {
        match &trigger_time {
            Some(time) => slice.metadata_mut().annotations_mut().insert(TRIGGER_TIME_ANNOTATION, time),
            None => slice.metadata_mut().annotations_mut().remove(TRIGGER_TIME_ANNOTATION),
        }
        slice
    };
    for change in changes {
        let result = match change {
            Change::Create(slice) => writer.create(&stamped(slice)).await.map(drop),
            Change::Update(slice) => writer.update(&stamped(slice)).await.map(drop),
            Change::Delete(slice) => writer.delete(&slice).await,
        };
        match result {
            Err(error) if error.is_namespace_terminating() => break,
            result => result?,
        }
    }
    Ok(())
}
