//! Who an object belongs to: its `ownerReferences`, read and written.
//!
//! Source: apimachinery `pkg/apis/meta/v1/{types,controller_ref}.go`.

use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object, Value};

/// One owner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Owner {
    /// The owner's version.
    pub api_version: String,
    /// Its kind.
    pub kind: String,
    /// Its name; its namespace is the object's, or none.
    pub name: String,
    /// Its uid: who it is.
    pub uid: String,
    /// Whether it manages the object; one owner at most does.
    pub controller: bool,
    /// Whether its deletion, where dependents go first, waits for the object.
    pub blocks: bool,
}

impl Owner {
    /// The owners of an object.
    pub(crate) fn all(object: &Object) -> Vec<Owner> {
        object.owner_references().iter().filter_map(Value::as_map).map(Owner::of_reference).collect()
    }

    /// A reference to an object that manages what has it.
    #[cfg(test)]
    pub(crate) fn controlling(owner: &Object) -> Owner {
        Owner {
            api_version: owner.kind.group_version().to_string(),
            kind: owner.kind.kind.to_string(),
            name: owner.name().to_owned(),
            uid: owner.uid().to_owned(),
            controller: true,
            blocks: true,
        }
    }

    fn of_reference(map: &Map) -> Owner {
        let text = |field| map.text(field).unwrap_or_default().to_owned();
        let is = |field| map.get(field).and_then(Value::as_bool).unwrap_or_default();
        Owner {
            api_version: text("apiVersion"),
            kind: text("kind"),
            name: text("name"),
            uid: text("uid"),
            controller: is("controller"),
            blocks: is("blockOwnerDeletion"),
        }
    }

    /// As it stands in an object.
    pub(crate) fn to_reference(&self) -> Value {
        let mut map = Map::new();
        for (field, text) in
            [("apiVersion", &self.api_version), ("kind", &self.kind), ("name", &self.name), ("uid", &self.uid)]
        {
            map.insert(field, text.as_str());
        }
        if self.controller {
            map.insert("controller", true);
        }
        if self.blocks {
            map.insert("blockOwnerDeletion", true);
        }
        Value::Map(map)
    }

    /// The group and version; that of nobody when it is none.
    pub(crate) fn group_version(&self) -> GroupVersion {
        GroupVersion::parse(&self.api_version).unwrap_or(GroupVersion::of("", ""))
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersionKind;

    use super::*;

    #[test]
    fn a_reference_is_read_as_it_was_written() {
        let mut set = Object { kind: GroupVersionKind::of("apps", "v1", "ReplicaSet"), fields: Map::new() };
        set.set_name("a");
        set.set_uid("u");
        let owner = Owner::controlling(&set);
        let mut pod = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
        pod.metadata_mut().insert("ownerReferences", vec![owner.to_reference()]);
        assert_eq!(Owner::all(&pod), std::slice::from_ref(&owner));
        assert_eq!(owner.group_version(), GroupVersion::of("apps", "v1"));
    }
}
