//! The fake server's objects and their history.

use std::collections::BTreeMap;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::{Details, Status};
use fairlead_api::time::Instant;

use crate::cache::Key;
use crate::rest::Resource;

/// A change, as watchers are told.
pub(super) struct Change {
    pub(super) revision: u64,
    pub(super) resource: usize,
    pub(super) word: &'static str,
    pub(super) object: Object,
}

pub(super) struct Store {
    resources: Vec<Resource>,
    pub(super) served: Vec<Resource>,
    objects: BTreeMap<(usize, Key), Object>,
    history: Vec<Change>,
    revision: u64,
    compacted: u64,
}

/// What to delete, and how; from `DeleteOptions`.
#[derive(Default)]
pub(super) struct Deletion {
    pub(super) uid: String,
    pub(super) resource_version: String,
    pub(super) propagation: String,
}

impl Store {
    pub(super) fn new(resources: Vec<Resource>) -> Store {
        let served = resources.clone();
        Store { resources, served, objects: BTreeMap::new(), history: Vec::new(), revision: 1, compacted: 0 }
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn served(&self) -> &[Resource] {
        &self.served
    }

    fn index(&self, resource: &Resource) -> usize {
        let found = self.resources.iter().position(|each| each == resource);
        found.unwrap_or_else(|| panic!("the fake server has no {}", resource.name))
    }

    pub(super) fn compact(&mut self) {
        self.history.clear();
        self.compacted = self.revision;
    }

    pub(super) fn get(&self, resource: &Resource, key: &Key) -> Option<&Object> {
        self.objects.get(&(self.index(resource), key.clone()))
    }

    pub(super) fn list(&self, resource: &Resource) -> impl Iterator<Item = &Object> {
        let index = self.index(resource);
        self.objects.iter().filter(move |((each, _), _)| *each == index).map(|(_, object)| object)
    }

    /// The changes of a resource after a revision; `Err` when they are forgotten.
    pub(super) fn since(&self, resource: &Resource, revision: u64) -> Result<impl Iterator<Item = &Change>, Status> {
        if revision < self.compacted {
            let message = format!("too old resource version: {revision} ({})", self.compacted);
            return Err(Status::expired(message));
        }
        let index = self.index(resource);
        Ok(self.history.iter().filter(move |change| change.revision > revision && change.resource == index))
    }

    fn record(&mut self, resource: usize, word: &'static str, mut object: Object) -> Object {
        self.revision += 1;
        object.set_resource_version(&self.revision.to_string());
        self.history.push(Change { revision: self.revision, resource, word, object: object.clone() });
        object
    }

    pub(super) fn put(&mut self, mut object: Object) -> Object {
        let known = self.resources.iter().find(|each| each.gvk() == object.kind).cloned();
        let resource = known.unwrap_or_else(|| panic!("the fake server has no {}", object.kind));
        object.set_resource_version("");
        match self.get(&resource, &Key::of(&object)) {
            Some(_) => self.update(&resource, object),
            None => self.create(&resource, object),
        }
        .expect("nothing was asked for that could fail")
    }

    pub(super) fn create(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        let index = self.index(resource);
        if object.name().is_empty() {
            let name = format!("{}{}", object.generate_name(), self.revision + 1);
            object.set_name(&name);
        }
        let key = Key::of(&object);
        if self.objects.contains_key(&(index, key.clone())) {
            return Err(Status::already_exists(&resource.group_resource(), object.name()));
        }
        object.set_uid(&format!("uid-{}", self.revision + 1));
        object.set_creation_timestamp(Some(Instant { seconds: 1_000_000_000, nanos: 0 }));
        if resource.name == "namespaces" {
            object.fields.map_entry("spec").insert("finalizers", vec![Value::from("kubernetes")]);
            object.fields.map_entry("status").insert("phase", "Active");
        }
        let object = self.record(index, "ADDED", object);
        self.objects.insert((index, key), object.clone());
        Ok(object)
    }

    /// Replaces an object; the last finalizer that goes takes a dying one with it.
    pub(super) fn update(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        let (index, key) = (self.index(resource), Key::of(&object));
        let about = resource.group_resource();
        let old = self.objects.get(&(index, key.clone()));
        let old = old.ok_or_else(|| Status::not_found(&about, key.name()))?;
        let (version, uid) = (object.resource_version(), object.uid());
        if (!version.is_empty() && version != old.resource_version()) || (!uid.is_empty() && uid != old.uid()) {
            return Err(Status::stale(&about, key.name()));
        }
        object.set_uid(old.uid());
        object.set_creation_timestamp(old.creation_timestamp());
        object.set_deletion_timestamp(old.deletion_timestamp());
        object.set_resource_version(old.resource_version());
        if object == *old {
            return Ok(object);
        }
        if object.deletion_timestamp().is_some() && is_free(&object) {
            self.objects.remove(&(index, key));
            return Ok(self.record(index, "DELETED", object));
        }
        let object = self.record(index, "MODIFIED", object);
        self.objects.insert((index, key), object.clone());
        Ok(object)
    }

    /// `Ok(Some)` is an object that is still there.
    pub(super) fn delete(&mut self, resource: &Resource, key: &Key, how: &Deletion) -> Result<Option<Object>, Status> {
        let (index, about) = (self.index(resource), resource.group_resource());
        let old = self.objects.get(&(index, key.clone()));
        let mut object = old.cloned().ok_or_else(|| Status::not_found(&about, key.name()))?;
        let wrong = |wanted: &str, is: &str| !wanted.is_empty() && wanted != is;
        if wrong(&how.uid, object.uid()) || wrong(&how.resource_version, object.resource_version()) {
            return Err(Status::conflict(&about, key.name(), "Precondition failed"));
        }
        let finalizer = match how.propagation.as_str() {
            "Foreground" => Some("foregroundDeletion"),
            "Orphan" => Some("orphan"),
            _ => None,
        };
        let mut finalizers: Vec<String> = object.finalizers().map(str::to_owned).collect();
        if let Some(finalizer) = finalizer.filter(|finalizer| !finalizers.iter().any(|each| each == finalizer)) {
            finalizers.push(finalizer.to_owned());
        }
        object.set_finalizers(finalizers);
        if is_free(&object) {
            self.objects.remove(&(index, key.clone()));
            self.record(index, "DELETED", object);
            return Ok(None);
        }
        if object.deletion_timestamp().is_none() {
            object.set_deletion_timestamp(Some(Instant { seconds: 1_000_000_001, nanos: 0 }));
        }
        if resource.name == "namespaces" {
            object.fields.map_entry("status").insert("phase", "Terminating");
        }
        if self.objects.get(&(index, key.clone())) != Some(&object) {
            object = self.record(index, "MODIFIED", object);
            self.objects.insert((index, key.clone()), object.clone());
        }
        Ok(Some(object))
    }

    pub(super) fn deleted(resource: &Resource, key: &Key) -> Status {
        Status::success(Some(Details {
            name: key.name().to_owned(),
            kind: resource.name.to_string(),
            ..Details::default()
        }))
    }
}

/// Whether nothing holds a dying object.
fn is_free(object: &Object) -> bool {
    let spec = object.fields.get("spec").and_then(Value::as_map);
    let held = spec.and_then(|spec| spec.get("finalizers")?.as_list()).is_some_and(|list| !list.is_empty());
    object.finalizers().next().is_none() && !(object.kind.kind == "Namespace" && held)
}

/// RFC 7396.
pub(super) fn merge(target: &mut Map, patch: Map) {
    for (name, value) in patch {
        match value {
            Value::Null => drop(target.remove(&name)),
            Value::Map(inner) => merge(target.map_entry(name), inner),
            value => drop(target.insert(name, value)),
        }
    }
}
