//! Rules of `metadata`, the same for every kind.
//!
//! Maps are judged in the order of their keys, where upstream's order is Go's.
//! Source: apimachinery `pkg/api/validation/objectmeta.go`, `pkg/apis/meta/v1/validation/validation.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Object, Value};

use super::{Cursor, go, names};
use crate::strategy::Errors;

const ANNOTATIONS_BYTES_MAX: usize = 256 << 10;
const MANAGER_BYTES_MAX: usize = 128;
const SUBRESOURCE_BYTES_MAX: usize = 256;
const KUBERNETES: &str = "kubernetes";
const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// All fields but labels and annotations, in Go's order.
const OF_NO_TEMPLATE: [&str; 13] = [
    "name",
    "generateName",
    "namespace",
    "selfLink",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "ownerReferences",
    "finalizers",
    "managedFields",
];

/// What is wrong with a name, as [`crate::Strategy::name_problems`].
pub type NameRule<'r> = &'r dyn Fn(&str, bool) -> Vec<String>;

/// Metadata of a new object.
pub fn created(object: &Object, is_namespaced: bool, name_rule: NameRule<'_>) -> Errors {
    let (metadata, mut errors) = (Cursor::field(object, "metadata"), Errors::new());
    let (name, prefix) = (metadata.get("name"), metadata.get("generateName"));
    if !prefix.text().is_empty() {
        prefix.invalid_each(&mut errors, name_rule(prefix.text(), true));
    }
    match name.text() {
        "" => name.required(&mut errors, "name or generateName is required"),
        text => name.invalid_each(&mut errors, name_rule(text, false)),
    }
    let namespace = metadata.get("namespace");
    match (is_namespaced, namespace.text()) {
        (true, "") => namespace.required(&mut errors, ""),
        (true, text) => namespace.invalid_each(&mut errors, names::dns_label(text, false)),
        (false, "") => {}
        (false, _) => namespace.forbidden(&mut errors, "not allowed on this type"),
    }
    metadata.get("generation").not_negative(&mut errors);
    always(&metadata, &mut errors);
    errors
}

/// Metadata of a changed object.
pub fn updated(object: &Object, old: &Object) -> Errors {
    let (metadata, before, mut errors) =
        (Cursor::field(object, "metadata"), Cursor::field(old, "metadata"), Errors::new());
    always(&metadata, &mut errors);
    if before.get("deletionTimestamp").is_present() {
        no_new_finalizers(&metadata.get("finalizers"), &before.get("finalizers"), &mut errors);
    }
    let version = metadata.get("resourceVersion");
    if version.text().is_empty() {
        version.invalid(&mut errors, "must be specified for an update");
    }
    let generation = metadata.get("generation");
    if generation.int() < before.get("generation").int() {
        generation.invalid(&mut errors, "must not be decremented");
    }
    for name in ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        metadata.get(name).immutable(&mut errors, &before.get(name));
    }
    errors
}

/// What every write is judged by.
fn always(metadata: &Cursor<'_>, errors: &mut Errors) {
    labels(&metadata.get("labels"), errors);
    annotations(&metadata.get("annotations"), errors);
    owners(&metadata.get("ownerReferences"), errors);
    finalizers(&metadata.get("finalizers"), errors);
    managed_fields(&metadata.get("managedFields"), errors);
}

/// Labels, here or in a template or selector.
pub fn labels(labels: &Cursor<'_>, errors: &mut Errors) {
    for (key, value) in labels.entries() {
        errors.extend(names::qualified(key).into_iter().map(|said| Error::invalid(labels.path(), key, said)));
        let said = names::label_value(value.text());
        errors.extend(said.into_iter().map(|said| Error::invalid(labels.path(), value.text(), said)));
    }
}

/// Annotations, here or in a template.
pub fn annotations(annotations: &Cursor<'_>, errors: &mut Errors) {
    let mut bytes = 0;
    for (key, value) in annotations.entries() {
        bytes += key.len() + value.text().len();
        let said = names::qualified(&key.to_lowercase());
        errors.extend(said.into_iter().map(|said| Error::invalid(annotations.path(), key, said)));
    }
    if bytes > ANNOTATIONS_BYTES_MAX {
        errors.push(Error::too_long(annotations.path(), ANNOTATIONS_BYTES_MAX));
    }
}

/// Metadata in a template of objects that somebody makes, which may say nothing but labels and annotations.
pub fn template(metadata: &Cursor<'_>, errors: &mut Errors) {
    annotations(&metadata.get("annotations"), errors);
    labels(&metadata.get("labels"), errors);
    for name in OF_NO_TEMPLATE.iter().filter(|name| metadata.has(name)) {
        metadata.get(name).forbidden(errors, "cannot be set");
    }
}

/// Errors name the list, never the element.
fn owners(owners: &Cursor<'_>, errors: &mut Errors) {
    const SECOND_CONTROLLER: &str =
        "Only one reference can have Controller set to true. Found \"true\" in references for";
    let label = |owner: &Cursor<'_>| format!("{}/{}", owner.get("kind").text(), owner.get("name").text());
    let controller = owners.items().enumerate().find(|(_, owner)| owner.get("controller").truth());
    for (at, owner) in owners.items().enumerate() {
        let version = owner.get("apiVersion");
        let has_version = GroupVersion::parse(version.text()).is_ok_and(|parsed| !parsed.version.is_empty());
        let unset = ["kind", "name", "uid"].into_iter().filter(|name| owner.get(name).text().is_empty());
        let missing = (!has_version).then_some(("apiVersion", "version must not be empty")).into_iter();
        for (field, message) in missing.chain(unset.map(|name| (name, "must not be empty"))) {
            errors.push(Error::invalid(&owners.path().child(field), owner.get(field).text(), message));
        }
        if (version.text(), owner.get("kind").text()) == ("v1", "Event") {
            errors.push(Error::invalid(
                owners.path(),
                as_go(&owner),
                "/v1, Kind=Event is disallowed from being an owner",
            ));
        }
        if let Some((_, first)) =
            controller.as_ref().filter(|(first, _)| *first < at && owner.get("controller").truth())
        {
            let all: Vec<Value> = owners.items().map(|owner| as_go(&owner)).collect();
            errors.push(Error::invalid(
                owners.path(),
                all,
                format!("{SECOND_CONTROLLER} {} and {}", label(first), label(&owner)),
            ));
        }
    }
}

fn as_go(owner: &Cursor<'_>) -> Value {
    let text = ["apiVersion", "kind", "name", "uid"].map(|name| (name, Value::from(owner.get(name).text())));
    let truth = ["controller", "blockOwnerDeletion"].map(|name| (name, owner.get(name).value().clone()));
    go::structure(text.into_iter().chain(truth.into_iter().filter(|(_, value)| *value != Value::Null)))
}

fn finalizers(finalizers: &Cursor<'_>, errors: &mut Errors) {
    for finalizer in finalizers.items() {
        let said = names::qualified(finalizer.text());
        errors.extend(said.into_iter().map(|said| Error::invalid(finalizers.path(), finalizer.text(), said)));
    }
    let has = |name: &str| finalizers.items().any(|each| each.text() == name);
    if has(ORPHAN) && has(FOREGROUND) {
        finalizers.invalid(errors, format!("finalizer {ORPHAN} and {FOREGROUND} cannot be both set"));
    }
}

/// Finalizers that are neither Kubernetes' own nor have a domain, each at its place.
pub fn known_finalizers(object: &Object, errors: &mut Errors) {
    let metadata = Cursor::field(object, "metadata");
    metadata.get("finalizers").items().for_each(|each| known_finalizer(each.text(), &each, errors));
}

/// Complains of a finalizer that is neither Kubernetes' own nor has a domain.
pub(crate) fn known_finalizer(name: &str, at: &Cursor<'_>, errors: &mut Errors) {
    if !name.contains('/') && !matches!(name, KUBERNETES | ORPHAN | FOREGROUND) {
        let said = "name is neither a standard finalizer name nor is it fully qualified";
        errors.push(Error::invalid(at.path(), name, said));
    }
}

fn no_new_finalizers(now: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let was = |name: &str| before.items().any(|each| each.text() == name);
    let mut added: Vec<String> = now.items().map(|each| each.text().to_owned()).filter(|name| !was(name)).collect();
    added.sort();
    added.dedup();
    if !added.is_empty() {
        let added: Vec<_> = added.iter().map(|name| fairlead_api::text::quote(name)).collect();
        let said = "no new finalizers can be added if the object is being deleted, found new finalizers";
        now.forbidden(errors, format!("{said} []string{{{}}}", added.join(", ")));
    }
}

/// What is wrong with a field manager's name, in a request or an entry.
pub fn field_manager(manager: &str, path: &Path, errors: &mut Errors) {
    if manager.len() > MANAGER_BYTES_MAX {
        errors.push(Error::too_long(path, MANAGER_BYTES_MAX));
    }
    // Go's `unicode.IsPrint`, as near as the standard library comes.
    for (at, letter) in manager.char_indices().filter(|(_, letter)| letter.is_control()) {
        errors.push(Error::invalid(
            path,
            manager,
            format!("invalid character U+{:04X} (at position {at})", u32::from(letter)),
        ));
    }
}

fn managed_fields(entries: &Cursor<'_>, errors: &mut Errors) {
    for entry in entries.items() {
        let operation = entry.get("operation");
        if !matches!(operation.text(), "Apply" | "Update") {
            operation.invalid(errors, "must be `Apply` or `Update`");
        }
        let form = entry.get("fieldsType");
        if !matches!(form.text(), "" | "FieldsV1") {
            form.invalid(errors, "must be `FieldsV1`");
        }
        let manager = entry.get("manager");
        field_manager(manager.text(), manager.path(), errors);
        let subresource = entry.get("subresource");
        if subresource.text().len() > SUBRESOURCE_BYTES_MAX {
            errors.push(Error::too_long(subresource.path(), SUBRESOURCE_BYTES_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tables::decoded;

    #[test]
    fn a_change_is_judged_as_something_new_and_then_as_a_change() {
        let ends = "deletionTimestamp: '2023-11-14T22:00:00Z', resourceVersion: '1'";
        let object = |more: &str| {
            decoded(&format!(
                "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: a, {ends}, finalizers: [a.b/c{more}]}}}}"
            ))
        };
        for (more, expected) in [
            ("", ""),
            (
                ", orphan, foregroundDeletion",
                "metadata.finalizers: Invalid value: [\"a.b/c\",\"orphan\",\"foregroundDeletion\"]: finalizer \
                 orphan and foregroundDeletion cannot be both set\n\
                 metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, \
                 found new finalizers []string{\"foregroundDeletion\", \"orphan\"}",
            ),
        ] {
            let said: Vec<String> = updated(&object(more), &object("")).iter().map(ToString::to_string).collect();
            assert_eq!(said.join("\n"), expected);
        }
    }
}
