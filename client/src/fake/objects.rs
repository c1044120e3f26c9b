//! Objects with their history, and the parts of a write that every API server in memory has.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_api::status::Status;
use fairlead_typed::meta_v1::DeleteOptions;
use tokio::time::Instant;

use crate::cache::Key;
use crate::rest::Resource;

/// One revision.
#[derive(Debug)]
pub struct Change {
    /// The object's resource.
    pub resource: Resource,
    /// When it was made.
    pub at: Instant,
    /// The state before the change.
    pub old: Option<Object>,
    /// The state after the change, or the last one if `is_deletion`.
    pub object: Object,
    /// Whether the object is gone.
    pub is_deletion: bool,
}

/// The objects of all resources.
#[derive(Debug, Default)]
pub struct Objects {
    current: BTreeMap<Resource, BTreeMap<Key, Object>>,
    /// The change at index `i` has revision `i + 2`.
    history: Vec<Change>,
}

impl Objects {
    /// The revision of the last change.
    pub fn revision(&self) -> usize {
        self.history.len() + 1
    }

    /// The later changes, oldest first.
    pub fn changes_after(&self, revision: usize) -> &[Change] {
        self.history.get(revision.saturating_sub(1)..).unwrap_or_default()
    }

    /// The objects of a resource, sorted by key.
    pub fn list(&self, resource: &Resource) -> impl Iterator<Item = &Object> {
        self.current.get(resource).into_iter().flat_map(BTreeMap::values)
    }

    /// A copy of an object, or `NotFound`.
    pub fn get(&self, resource: &Resource, key: &Key) -> Result<Object, Status> {
        let object = self.current.get(resource).and_then(|objects| objects.get(key));
        object.cloned().ok_or_else(|| Status::not_found(&resource.group_resource(), key.name()))
    }

    /// Stores an object without any check, or removes it.
    pub fn record(&mut self, resource: &Resource, mut object: Object, is_deletion: bool) -> Object {
        object.set_resource_version(&(self.revision() + 1).to_string());
        let objects = self.current.entry(resource.clone()).or_default();
        let key = Key::of(&object);
        let old = if is_deletion { objects.remove(&key) } else { objects.insert(key, object.clone()) };
        let at = Instant::now();
        self.history.push(Change { resource: resource.clone(), at, old, object: object.clone(), is_deletion });
        object
    }

    /// Gives a new object its name and its UID, unless the name is taken.
    pub fn begin_create(&self, resource: &Resource, object: &mut Object) -> Result<(), Status> {
        if object.name().is_empty() {
            object.set_name(&format!("{}{}", object.generate_name(), self.revision() + 1));
        }
        if self.get(resource, &Key::of(object)).is_ok() {
            return Err(Status::already_exists(&resource.group_resource(), object.name()));
        }
        object.set_uid(&format!("uid-{}", self.revision() + 1));
        Ok(())
    }

    /// The stored object that `object` replaces, from which it gets what only the server sets; or a conflict.
    pub fn begin_update(&self, resource: &Resource, object: &mut Object) -> Result<Object, Status> {
        let old = self.get(resource, &Key::of(object))?;
        if !meets(&old, object.uid(), object.resource_version()) {
            return Err(Status::stale(&resource.group_resource(), old.name()));
        }
        object.set_uid(old.uid());
        object.set_resource_version(old.resource_version());
        object.set_creation_timestamp(old.creation_timestamp());
        object.set_deletion_timestamp(old.deletion_timestamp());
        Ok(old)
    }

    /// The object to delete, if it meets the preconditions.
    pub fn begin_delete(&self, resource: &Resource, key: &Key, options: &DeleteOptions) -> Result<Object, Status> {
        let old = self.get(resource, key)?;
        if let Some(wanted) = options.preconditions()
            && !meets(&old, wanted.uid().unwrap_or(""), wanted.resource_version().unwrap_or(""))
        {
            return Err(Status::conflict(&resource.group_resource(), key.name(), "Precondition failed"));
        }
        Ok(old)
    }
}

/// An empty precondition is always met.
fn meets(object: &Object, uid: &str, resource_version: &str) -> bool {
    ["", object.uid()].contains(&uid) && ["", object.resource_version()].contains(&resource_version)
}

/// Whether a finalizer keeps an object from being removed.
pub fn is_held(object: &Object) -> bool {
    let of_namespace = object.fields.map("spec").filter(|_| object.kind.kind == "Namespace");
    object.finalizers().next().is_some() || of_namespace.is_some_and(|spec| !spec.list("finalizers").is_empty())
}

/// Adds the finalizer of a foreground or orphaning deletion.
pub fn add_propagation_finalizer(object: &mut Object, options: &DeleteOptions) {
    let finalizer = match options.propagation_policy() {
        Some("Foreground") => "foregroundDeletion",
        Some("Orphan") => "orphan",
        _ => return,
    };
    if object.finalizers().all(|each| each != finalizer) {
        let finalizers: Vec<String> = object.finalizers().chain([finalizer]).map(str::to_owned).collect();
        object.set_finalizers(finalizers);
    }
}
