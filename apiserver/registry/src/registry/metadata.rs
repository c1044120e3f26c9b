//! What every write does to `metadata`, whatever the kind.
//!
//! Source: apiserver `pkg/registry/rest/{meta,update}.go`, `pkg/endpoints/handlers/rest.go`,
//! apimachinery `pkg/util/managedfields/internal/managedfieldsupdater.go`.

use std::collections::HashSet;

use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::Status;

/// Fields that only the server sets.
const OF_THE_SERVER: [&str; 5] =
    ["creationTimestamp", "uid", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"];

/// Takes away what a new object may not bring.
pub fn wipe(object: &mut Object) {
    if let Some(metadata) = object.fields.get_mut("metadata").and_then(Value::as_map_mut) {
        metadata.retain(|name, _| !OF_THE_SERVER.contains(&name));
    }
}

/// Puts an object into the namespace of the request; `namespace` is empty for cluster-scoped kinds.
///
/// # Errors
/// When the object says that it belongs elsewhere.
pub fn place(object: &mut Object, namespace: &str) -> Result<(), Status> {
    if object.namespace() == namespace {
        return Ok(());
    }
    if !object.namespace().is_empty() && !namespace.is_empty() {
        const WHY: &str = "the namespace of the provided object does not match the namespace sent on the request";
        return Err(Status::bad_request(WHY));
    }
    object.set_namespace(namespace);
    Ok(())
}

/// Drops owners that are named twice; returns the warning that the client gets.
pub fn distinct_owners(object: &mut Object, after_admission: bool) -> Option<String> {
    let owners = object.owner_references();
    if owners.len() < 2 {
        return None;
    }
    let mut seen = HashSet::new();
    let (distinct, repeated): (Vec<_>, Vec<_>) =
        owners.iter().cloned().partition(|owner| seen.insert(json::to_vec(owner)));
    if repeated.is_empty() {
        return None;
    }
    let repeated: Vec<_> =
        repeated.iter().map(|owner| owner.at(&["uid"]).and_then(Value::as_str).unwrap_or_default()).collect();
    object.metadata_mut().insert("ownerReferences", distinct);
    let when = if after_admission { " after mutating admission happens" } else { "" };
    Some(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and may reject \
         such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        repeated.join(", ")
    ))
}

/// Restores what the server has set and an update has left out.
pub fn restore(object: &mut Object, old: &Object) {
    if object.uid().is_empty() {
        object.set_uid(old.uid());
    }
    if old.creation_timestamp().is_some() {
        object.set_creation_timestamp(old.creation_timestamp());
    }
    if old.deletion_timestamp().is_some() {
        object.set_deletion_timestamp(old.deletion_timestamp());
    }
    if object.deletion_grace_period_seconds().is_none() {
        object.set_deletion_grace_period_seconds(old.deletion_grace_period_seconds());
    }
}

/// Whether an update that leaves no finalizer ends an object that is being deleted.
pub fn ends(object: &Object, old: &Object) -> bool {
    object.finalizers().next().is_none()
        && old.deletion_timestamp().is_some()
        && old.deletion_grace_period_seconds().unwrap_or_default() == 0
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{self, Form};
    use fairlead_api::json::Unknown;

    use super::*;

    fn object(metadata: &str) -> Object {
        let text = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\n");
        body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap().object
    }

    #[test]
    fn a_new_object_brings_nothing_that_the_server_sets() {
        let mut new = object("{name: a, uid: x, creationTimestamp: '2020-01-01T00:00:00Z', generation: 3}");
        wipe(&mut new);
        assert_eq!(new, object("{name: a, generation: 3}"));
    }

    #[test]
    fn an_object_belongs_to_the_namespace_of_its_request() {
        for (own, asked, becomes) in
            [("", "n", Some("n")), ("n", "n", Some("n")), ("n", "", Some("")), ("other", "n", None)]
        {
            let mut object = object(&format!("{{name: a, namespace: '{own}'}}"));
            let placed = place(&mut object, asked).ok().map(|()| object.namespace().to_owned());
            assert_eq!(placed.as_deref(), becomes, "{own:?} in {asked:?}");
        }
    }

    #[test]
    fn owners_that_are_named_twice_are_named_once_with_a_warning() {
        let owner = "{apiVersion: v1, kind: Pod, name: p, uid: u}";
        let mut twice = object(&format!("{{name: a, ownerReferences: [{owner}, {owner}]}}"));
        let warning = distinct_owners(&mut twice, false).unwrap();
        assert!(warning.ends_with("duplicate UID(s) observed: u"), "{warning}");
        assert_eq!(twice.owner_references().len(), 1);
        assert_eq!(distinct_owners(&mut twice, false), None);
    }
}
