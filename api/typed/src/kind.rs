//! What all top-level kinds have in common.

use std::fmt::Debug;
use std::ops::DerefMut;

use fairlead_api::object::Object;

use crate::core_v1::ObjectReference;
use crate::element::Struct as _;
use crate::meta_v1::{ObjectMeta, OwnerReference};

/// The metadata of an object of any kind.
pub fn metadata(object: &Object) -> &ObjectMeta {
    crate::generated::structure(object.fields.get("metadata"))
}

/// A top-level kind. It dereferences to [`Object`], which has `name()`, `namespace()`, `uid()` and the like.
pub trait Kind: Clone + Debug + Default + PartialEq + DerefMut<Target = Object> + Send + Sync + 'static {
    /// The API group; empty for the core group.
    const GROUP: &'static str;
    /// The version within the group.
    const VERSION: &'static str;
    /// The kind's name.
    const KIND: &'static str;

    /// Wraps an object of this kind.
    fn from_object(object: Object) -> Self;

    /// Views an object of this kind.
    fn from_ref(object: &Object) -> &Self;

    /// The underlying object.
    fn into_object(self) -> Object;

    /// The metadata, for code that is generic over kinds.
    fn meta(&self) -> &ObjectMeta {
        metadata(self)
    }

    /// The metadata, mutably.
    fn meta_mut(&mut self) -> &mut ObjectMeta {
        ObjectMeta::from_map_mut(Object::metadata_mut(self))
    }

    /// The value of a label.
    fn label(&self, key: &str) -> Option<&str> {
        self.meta().labels().get(key)
    }

    /// The value of an annotation.
    fn annotation(&self, key: &str) -> Option<&str> {
        self.meta().annotations().get(key)
    }

    /// Whether its deletion has begun.
    fn is_terminating(&self) -> bool {
        self.meta().as_map().get("deletionTimestamp").is_some_and(|time| time.as_str().is_some())
    }

    /// The owner that controls it.
    fn controller(&self) -> Option<&OwnerReference> {
        self.meta().controller()
    }

    /// The owner reference for objects that this one controls.
    fn controller_reference(&self) -> OwnerReference {
        OwnerReference::default()
            .with_api_version(self.kind.group_version().to_string())
            .with_kind(Self::KIND)
            .with_name(self.name())
            .with_uid(self.uid())
            .with_controller(true)
            .with_block_owner_deletion(true)
    }

    /// A reference to it, without a resource version.
    fn object_reference(&self) -> ObjectReference {
        ObjectReference::default()
            .with_api_version(self.kind.group_version().to_string())
            .with_kind(Self::KIND)
            .with_namespace(self.namespace())
            .with_name(self.name())
            .with_uid(self.uid())
    }
}

/// A kind that is served as a resource of its own, not only as a subresource.
pub trait ResourceKind: Kind {
    /// The resource's name in URLs.
    const PLURAL: &'static str;
    /// Whether its objects are in namespaces.
    const NAMESPACED: bool;
}

impl ObjectMeta {
    /// The owner reference that is marked as the controller.
    pub fn controller(&self) -> Option<&OwnerReference> {
        self.owner_references().iter().find(|owner| owner.controller() == Some(true))
    }
}
