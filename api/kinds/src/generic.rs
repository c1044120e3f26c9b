//! What most kinds have in common.

use fairlead_api::object::{Object, Value};

use crate::check::Cursor;
use crate::strategy::{Cell, Errors, Part};

/// What is wrong with an object and was not as wrong with the older one: nobody is kept from writing back what is stored.
pub(crate) fn news(object: &Object, old: &Object, judge: impl Fn(&Object, &mut Errors)) -> Errors {
    let (mut errors, mut before) = (Errors::new(), Errors::new());
    judge(object, &mut errors);
    if !errors.is_empty() {
        judge(old, &mut before);
        errors = errors.without(&before);
    }
    errors
}

/// Takes from `old` all that a write to this part does not touch: `status` for the object itself, all else for `status`.
pub(crate) fn keep_other_part(part: Part, object: &mut Object, old: &Object) {
    match part {
        Part::Main => keep(object, old, "status"),
        _ => {
            let names: Vec<String> =
                old.fields.iter().chain(object.fields.iter()).map(|(name, _)| name.to_owned()).collect();
            for name in names.iter().filter(|name| !matches!(name.as_str(), "status" | "metadata")) {
                keep(object, old, name);
            }
        }
    }
}

/// The same for kinds of which a write of `status` changes no metadata either.
pub(crate) fn keep_other_part_whole(part: Part, object: &mut Object, old: &Object) {
    keep_other_part(part, object, old);
    if part != Part::Main {
        keep_metadata(object, old);
    }
}

/// Takes one field as it is in `old`, be it absent.
pub(crate) fn keep(object: &mut Object, old: &Object, field: &str) {
    match old.fields.get(field) {
        Some(value) => {
            object.fields.insert(field.to_owned(), value.clone());
        }
        None => {
            object.fields.remove(field);
        }
    }
}

/// Takes a field out of a struct, and the struct if it says nothing else: that is the canonical form.
pub(crate) fn remove(object: &mut Object, part: &str, field: &str) {
    if let Some(Value::Map(fields)) = object.fields.get_mut(part)
        && fields.remove(field).is_some()
        && fields.is_empty()
    {
        object.fields.remove(part);
    }
}

/// Takes all metadata from `old` but who set which fields.
fn keep_metadata(object: &mut Object, old: &Object) {
    let before = old.metadata();
    let metadata = object.metadata_mut();
    for name in
        ["deletionTimestamp", "generation", "selfLink", "labels", "annotations", "finalizers", "ownerReferences"]
    {
        match before.and_then(|before| before.get(name)) {
            Some(value) => metadata.insert(name, value.clone()),
            None => metadata.remove(name),
        };
    }
}

/// The row of the default table: the name, and the creation time in place of an age, as upstream.
pub(crate) fn default_cells(object: &Object) -> Vec<Cell> {
    let created = object.metadata().and_then(|metadata| metadata.text("creationTimestamp"));
    vec![object.name().into(), Cell::Value(created.map_or(Value::Null, Value::from))]
}

/// The fields that a write does not own, for the kinds of [`keep_other_part_whole`].
pub(crate) fn reset_fields_whole(part: Part) -> &'static [&'static [&'static str]] {
    match part {
        Part::Main => &[&["status"]],
        _ => &[&["metadata"], &["spec"]],
    }
}

/// Labels or a selector as tables show them: `a=1,b=2`.
pub(crate) fn labels_text(labels: &Cursor<'_>) -> String {
    let pairs: Vec<String> = labels.entries().map(|(name, value)| format!("{name}={}", value.text())).collect();
    if pairs.is_empty() { "<none>".to_owned() } else { pairs.join(",") }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupResource;

    use crate::check::tables::{updated, yaml};
    use crate::strategy::{Part, Writes};

    #[test]
    fn some_statuses_are_written_without_metadata() {
        for (group, resource, kind) in [
            ("apiregistration.k8s.io", "apiservices", "APIService"),
            ("flowcontrol.apiserver.k8s.io", "flowschemas", "FlowSchema"),
            ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", "PriorityLevelConfiguration"),
            ("networking.k8s.io", "servicecidrs", "ServiceCIDR"),
            ("resource.k8s.io", "resourceclaims", "ResourceClaim"),
            ("storage.k8s.io", "volumeattachments", "VolumeAttachment"),
        ] {
            let with = |labels: &str| {
                format!("{{apiVersion: {group}/v1, kind: {kind}, metadata: {{name: a, labels: {{{labels}}}}}}}")
            };
            for (part, label) in [(Part::Status, "from: old"), (Part::Main, "from: new")] {
                let after = yaml(&updated(group, resource, part, &with("from: old"), &with("from: new")));
                assert!(after.contains(label), "{part:?} of {resource}: {after}");
            }
        }
    }

    #[test]
    fn writes_create_and_replace_blindly_where_upstreams_do() {
        for (group, resource, create_on_update, unconditional_update) in [
            ("apps", "deployments", false, true),
            ("coordination.k8s.io", "leases", true, false),
            ("flowcontrol.apiserver.k8s.io", "flowschemas", false, true),
            ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", false, true),
            ("node.k8s.io", "runtimeclasses", true, false),
        ] {
            let expected = Writes { create_on_update, unconditional_update };
            assert_eq!(crate::strategy(&GroupResource::of(group, resource)).writes(), expected, "{resource}");
        }
    }
}
