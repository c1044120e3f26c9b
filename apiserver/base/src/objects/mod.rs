//! Objects as the apiserver's own rooms use them: authorization, admission, allocation, bootstrapping.
//!
//! [`Objects`] is the door, so that none of these rooms knows storage, versions or HTTP. Objects are in the version in which
//! their resource is stored, with defaults. Reads come from the cache unless a name says "live".
//! Writes pass the kind's strategy and its validation, but neither authorization nor admission.

#[cfg(any(test, feature = "testing"))]
pub mod memory;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::object::Object;
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_api::structured_merge::Types;

/// What a follower learns.
#[derive(Clone, Debug)]
pub enum Change {
    /// These are all there are: the first thing that a follower hears, and again where changes have been missed.
    All(Vec<Arc<Object>>),
    /// This one is new or has changed.
    Set(Arc<Object>),
    /// This one is gone; its last state.
    Gone(Arc<Object>),
}

/// All objects of a resource that lives in no namespace, by name.
pub type Known = BTreeMap<String, Arc<Object>>;

impl Change {
    /// Brings what is known up to date.
    pub fn note(self, known: &mut Known) {
        match self {
            Change::All(all) => *known = all.into_iter().map(|object| (object.name().to_owned(), object)).collect(),
            Change::Set(object) => drop(known.insert(object.name().to_owned(), object)),
            Change::Gone(object) => drop(known.remove(object.name())),
        }
    }
}

/// All changes of a resource, in order.
#[async_trait]
pub trait Follower: Send {
    /// The next one; waits as long as it takes, and bridges whatever fails underneath.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    async fn next(&mut self) -> Change;
}

/// Objects of all resources. `namespace` is empty for those that live in none, and for all namespaces in a list.
///
/// # Errors
/// All calls: the status that a client would get; not found and conflicts among them.
#[async_trait]
pub trait Objects: fmt::Debug + Send + Sync {
    /// One object, from the cache; `None` if there is none.
    async fn get(&self, resource: &GroupResource, namespace: &str, name: &str) -> Result<Option<Arc<Object>>, Status>;

    /// One object, as the store has it now.
    async fn get_live(
        &self,
        resource: &GroupResource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Object>>, Status>;

    /// All objects, from the cache, in key order.
    async fn list(&self, resource: &GroupResource, namespace: &str) -> Result<Vec<Arc<Object>>, Status>;

    /// Creates an object, whose metadata says where.
    async fn create(&self, resource: &GroupResource, object: Object) -> Result<Arc<Object>, Status>;

    /// Replaces an object at its resourceVersion; with `subresource` (`status`, or empty) only that part.
    async fn update(&self, resource: &GroupResource, subresource: &str, object: Object) -> Result<Arc<Object>, Status>;

    /// Deletes an object if it still has this uid; an empty one is any.
    async fn delete(&self, resource: &GroupResource, namespace: &str, name: &str, uid: &str) -> Result<(), Status>;

    /// Follows a resource.
    fn follow(&self, resource: &GroupResource) -> Box<dyn Follower>;

    /// How the fields of a resource's objects merge in this version; `None` when there is no such version.
    fn types(&self, resource: &GroupResource, kind: &GroupVersionKind) -> Option<Types> {
        let _ = resource;
        Schema::builtin().kind(kind).map(Types::builtin)
    }

    /// An object of a resource in another version; webhooks may have to make it.
    async fn convert(&self, resource: &GroupResource, object: Object, to: &GroupVersion) -> Result<Object, Status> {
        let _ = resource;
        Ok(fairlead_kinds::convert(object, to))
    }

    /// An object that is still to be stored, as its kind wants it: without what no schema knows, and with defaults.
    fn settle(&self, resource: &GroupResource, mut object: Object) -> Result<Object, Status> {
        fairlead_kinds::strategy(resource).default(&mut object);
        Ok(object)
    }
}
