//! The fake server's rules for writes.

use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;
use fairlead_api::time::Instant;
use fairlead_typed::meta_v1::DeleteOptions;

use super::objects::{Change, Objects, add_propagation_finalizer, is_held};
use crate::cache::Key;
use crate::rest::Resource;

pub(super) struct Store {
    pub(super) objects: Objects,
    resources: Vec<Resource>,
    pub(super) served: Vec<Resource>,
    compacted: usize,
}

impl Store {
    pub(super) fn new(resources: Vec<Resource>) -> Store {
        Store { objects: Objects::default(), served: resources.clone(), resources, compacted: 0 }
    }

    pub(super) fn compact(&mut self) {
        self.compacted = self.objects.revision();
    }

    /// The changes after a revision; `Err` when they are forgotten.
    pub(super) fn since(&self, revision: usize) -> Result<&[Change], Status> {
        if revision < self.compacted {
            return Err(Status::expired(format!("too old resource version: {revision} ({})", self.compacted)));
        }
        Ok(self.objects.changes_after(revision))
    }

    pub(super) fn put(&mut self, mut object: Object) -> Object {
        let known = self.resources.iter().find(|each| each.gvk() == object.kind).cloned();
        let resource = known.unwrap_or_else(|| panic!("the fake server has no {}", object.kind));
        object.set_resource_version("");
        match self.objects.get(&resource, &Key::of(&object)) {
            Ok(_) => self.update(&resource, object),
            Err(_) => self.create(&resource, object),
        }
        .expect("nothing was asked for that could fail")
    }

    pub(super) fn create(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        self.objects.begin_create(resource, &mut object)?;
        object.set_creation_timestamp(Some(Instant { seconds: 1_000_000_000, nanos: 0 }));
        if resource.name == "namespaces" {
            object.fields.map_entry("spec").insert("finalizers", vec![Value::from("kubernetes")]);
            object.fields.map_entry("status").insert("phase", "Active");
        }
        Ok(self.objects.record(resource, object, false))
    }

    /// Replaces an object; the last finalizer that goes takes a dying one with it.
    pub(super) fn update(&mut self, resource: &Resource, mut object: Object) -> Result<Object, Status> {
        if self.objects.begin_update(resource, &mut object)? == object {
            return Ok(object);
        }
        let is_deletion = object.deletion_timestamp().is_some() && !is_held(&object);
        Ok(self.objects.record(resource, object, is_deletion))
    }

    /// `Ok(Some)` is an object that is still there.
    pub(super) fn delete(
        &mut self,
        resource: &Resource,
        key: &Key,
        options: &DeleteOptions,
    ) -> Result<Option<Object>, Status> {
        let old = self.objects.begin_delete(resource, key, options)?;
        let mut object = old.clone();
        add_propagation_finalizer(&mut object, options);
        if !is_held(&object) {
            self.objects.record(resource, object, true);
            return Ok(None);
        }
        if object.deletion_timestamp().is_none() {
            object.set_deletion_timestamp(Some(Instant { seconds: 1_000_000_001, nanos: 0 }));
        }
        if resource.name == "namespaces" {
            object.fields.map_entry("status").insert("phase", "Terminating");
        }
        Ok(Some(if object == old { old } else { self.objects.record(resource, object, false) }))
    }
}
