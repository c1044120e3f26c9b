//! Templates of pods, from which controllers make them.
//!
//! Their metadata is named as if it stood in the template itself: `template.labels`.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodTemplateSpec`),
//! `pkg/apis/apps/validation/validation.go` (`ValidatePodTemplateSpecForReplicaSet`).

use fairlead_api::object::{Object, Value};

pub(crate) use super::defaults::template as default;
pub(crate) use super::prepare::disabled_in_template as disabled;
use super::{annotations, spec, warnings};
use crate::check::{Cursor, metadata};
use crate::edit::map;
use crate::generic::keep_other_part;
use crate::strategy::{Cell, Errors, Part};

/// Complains about a template.
pub(crate) fn valid(template: &Cursor<'_>, errors: &mut Errors) {
    let spec = template.get("spec");
    labels_and_annotations(template, errors);
    spec::valid(&spec, None, errors);
    let annotations = template.value().at(&["metadata", "annotations"]).and_then(Value::as_map);
    annotations::profiles_agree(annotations, &spec, errors);
    if !spec.get("ephemeralContainers").is_empty() {
        spec.get("ephemeralContainers").forbidden(errors, "ephemeral containers not allowed in pod template");
    }
}

/// Complains about a template's metadata.
pub(crate) fn labels_and_annotations(template: &Cursor<'_>, errors: &mut Errors) {
    let of_metadata = |name: &str| template.value().at(&["metadata", name]);
    let (labels, annotations) = (template.get("labels"), template.get("annotations"));
    metadata::labels(&labels.with(of_metadata("labels")), errors);
    let annotations = annotations.with(of_metadata("annotations"));
    metadata::annotations(&annotations, errors);
    annotations::valid(&annotations, &template.get("spec"), errors);
}

/// Complains unless a controller's selector selects what the template makes.
pub(crate) fn selected(template: &Cursor<'_>, is_selected: bool, errors: &mut Errors) {
    if !is_selected {
        let said = "`selector` does not match template `labels`";
        template.get("metadata").get("labels").invalid_whole(errors, said);
    }
}

/// Complains unless the pods of a controller of this kind run for ever.
pub(crate) fn lasting(template: &Cursor<'_>, kind: &str, errors: &mut Errors) {
    let spec = template.get("spec");
    spec.get("restartPolicy").one_of(errors, &["Always"]);
    if spec.has("activeDeadlineSeconds") {
        let said = format!("activeDeadlineSeconds in {kind} is not Supported");
        spec.get("activeDeadlineSeconds").forbidden(errors, said);
    }
}

/// Warnings about a template.
pub(crate) fn warnings(template: &Cursor<'_>, warnings: &mut Vec<String>) {
    warnings::all(&template.get("spec"), &template.get("metadata"), false, warnings);
}

/// What to tell about the template in an object's `spec`: on an update only when it has a new generation. `makes_hosts`: pods
/// are named after the object.
pub(crate) fn warnings_of(object: &Object, old: Option<&Object>, makes_hosts: bool) -> Vec<String> {
    let mut said = Vec::new();
    if old.is_none_or(|old| old.generation() != object.generation()) {
        let why = "this is used in Pod names and hostnames";
        said.extend(super::not_a_host_name(object, why).filter(|_| makes_hosts && old.is_none()));
        warnings(&Cursor::field(object, "spec").get("template"), &mut said);
    }
    said
}

/// The names and the images of a template's containers, as tables show them.
pub(crate) fn cells(template: &Cursor<'_>) -> [Cell; 2] {
    let containers = template.value().at(&["spec", "containers"]).and_then(Value::as_list).unwrap_or_default();
    ["name", "image"].map(|field| {
        let text = |container: &Value| container.at(&[field]).and_then(Value::as_str).unwrap_or_default().to_owned();
        containers.iter().map(text).collect::<Vec<_>>().join(",").into()
    })
}

/// Clears a new controller's status, and what its template has of features that are off.
pub(crate) fn prepare_create(object: &mut Object) {
    object.fields.remove("status");
    disabled(map(object.fields.map_entry("spec"), "template"), None);
}

/// Restores what a write to this part of a controller leaves alone.
pub(crate) fn prepare_update(part: Part, object: &mut Object, old: &Object) {
    keep_other_part(part, object, old);
    if part == Part::Main {
        let before = old.fields.get("spec").and_then(|spec| spec.at(&["template"]));
        disabled(map(object.fields.map_entry("spec"), "template"), before);
    }
}
