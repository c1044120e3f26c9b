//! What is wrong with a claim, its changes and its status.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePersistentVolumeClaim*`).

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::quantity::{Format, Quantity};

use super::{OLD_CLASS, same_sources};
use crate::check::{Cursor, internal, names, resources};
use crate::core::claim_spec::{self, Lenient};
use crate::core::persistent_volume::{mode_changed, whole};
use crate::strategy::Errors;
use crate::{diff, edit};

const SPEC: &str = "io.k8s.api.core.v1.PersistentVolumeClaimSpec";
const CLASS: &str = "storageClassName";
const ATTRIBUTES: &str = "volumeAttributesClassName";

/// How far a volume has grown, sorted.
const RESIZES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

/// What is wrong with a claim; `old` is the one before an update.
pub(super) fn claim(object: &Object, old: Option<&Object>) -> Errors {
    let mut errors = Errors::new();
    let lenient = old.map_or(Lenient::default(), |old| {
        let (spec, mut problems) = (Cursor::field(old, "spec"), Errors::new());
        crate::check::selector::valid(&spec.get("selector"), false, &mut problems);
        let has_group = |name: &&str| spec.get(name).has("apiGroup");
        Lenient { bad_values: !problems.is_empty(), bad_groups: ["dataSource", "dataSourceRef"].iter().any(has_group) }
    });
    claim_spec::valid(&Cursor::field(object, "spec"), lenient, &mut errors);
    errors
}

fn spec_of(object: &Object) -> Map {
    object.fields.get("spec").and_then(Value::as_map).cloned().unwrap_or_default()
}

fn annotation<'o>(object: &'o Object, name: &str) -> Option<&'o str> {
    object.annotations().find(|(each, _)| *each == name).map(|(_, value)| value)
}

/// What is wrong with a changed claim.
pub(super) fn changed(object: &Object, old: &Object) -> Errors {
    // Upstream judges it twice.
    let errors = claim(object, Some(old));
    let mut errors = errors.doubled();
    let (mut now, mut was) = (spec_of(object), spec_of(old));
    same_sources(&mut was);
    class_changed(object, old, &mut now, &was, &mut errors);
    if was.get("volumeName").is_none()
        && let Some(volume) = now.get("volumeName").cloned()
    {
        was.insert("volumeName", volume);
    }
    if Cursor::field(object, "status").get("phase").text() == "Bound" {
        follow(&mut now, &was);
    }
    let (now, was) = (Value::Map(now), Value::Map(was));
    if !edit::same(Some(&now), Some(&was)) {
        let said =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        let [was, now] = [was, now].map(|spec| internal::shown(SPEC, &Cursor::new("spec", spec)));
        errors.push(Error::forbidden(&Path::new("spec"), format!("{said}\n{}", diff::unified(&was, &now))));
    }
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    size_changed(&spec, &before, &Cursor::field(old, "status"), &mut errors);
    mode_changed(&spec, &before, &mut errors);
    let (class, current) = (spec.get(ATTRIBUTES), Cursor::field(old, "status").has("currentVolumeAttributesClassName"));
    if current && class.value() != before.get(ATTRIBUTES).value() && class.text().is_empty() {
        let to = if class.is_absent() { "nil" } else { "empty string" };
        let said = format!("update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil");
        class.forbidden(&mut errors, said);
    }
    errors
}

/// An unset class can be set once, to the annotation's value if there is one. Only that write may remove the annotation.
fn class_changed(object: &Object, old: &Object, now: &mut Map, was: &Map, errors: &mut Errors) {
    let (annotated, before) = (annotation(object, OLD_CLASS), annotation(old, OLD_CLASS));
    let is_set_now = was.get(CLASS).is_none() && now.text(CLASS).is_some_and(|class| before.unwrap_or(class) == class);
    let effective = if is_set_now { annotated.or(before) } else { annotated };
    if effective.unwrap_or_default() != before.unwrap_or_default() {
        let path = Path::new("metadata").child("annotations").child(OLD_CLASS);
        errors.push(Error::invalid(&path, annotated.unwrap_or_default(), "field is immutable"));
    }
    now.retain(|field, _| !is_set_now || field != CLASS);
}

/// What may change while a volume is bound is taken as it was.
fn follow(now: &mut Map, was: &Map) {
    match was.get(ATTRIBUTES) {
        Some(class) => now.insert(ATTRIBUTES, class.clone()),
        None => now.remove(ATTRIBUTES),
    };
    let asked = was.get("resources").and_then(|resources| resources.at(&["requests", "storage"]));
    let requests = edit::map(now, "resources").and_then(|resources| edit::map(resources, "requests"));
    if let (Some(requests), Some(asked)) = (requests, asked) {
        requests.insert("storage", asked.clone());
    }
}

/// A volume does not shrink below what it is.
fn size_changed(spec: &Cursor<'_>, before: &Cursor<'_>, status: &Cursor<'_>, errors: &mut Errors) {
    let amount = |value: Option<&Value>| {
        value.and_then(resources::quantity).unwrap_or_else(|| Quantity::from_i64(0, Format::BinarySi))
    };
    let asked = |spec: &Cursor<'_>| amount(spec.value().at(&["resources", "requests", "storage"]));
    if asked(spec) < asked(before) && asked(spec) <= amount(status.value().at(&["capacity", "storage"])) {
        let path = spec.path().child("resources").child("requests").child("storage");
        errors.push(Error::forbidden(&path, "field can not be less than status.capacity"));
    }
}

/// What is wrong with what controllers say of a claim.
pub(super) fn status(object: &Object) -> Errors {
    let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
    if Cursor::field(object, "spec").get("accessModes").is_empty() {
        errors.push(Error::required(&Path::new("Spec").child("accessModes"), ""));
    }
    for (_, amount) in status.get("capacity").entries() {
        whole(&amount, &mut errors);
    }
    let resizes = status.get("allocatedResourceStatuses");
    for (name, resize) in resizes.entries() {
        resource_name(name, &resizes, &mut errors);
        if !RESIZES.contains(&resize.text()) {
            errors.push(Error::not_supported(resizes.path(), name, &RESIZES));
        }
    }
    let allocated = status.get("allocatedResources");
    for (name, amount) in allocated.entries() {
        let complaints = errors.len();
        resource_name(name, &allocated, &mut errors);
        if errors.len() == complaints {
            whole(&amount, &mut errors);
        }
        if errors.len() == complaints {
            resources::amount("storage", &amount, &mut errors);
        }
    }
    errors
}

fn resource_name(name: &str, list: &Cursor<'_>, errors: &mut Errors) {
    let problems = names::qualified(name);
    if problems.is_empty() && resources::is_native(name) && name != "storage" {
        errors.push(Error::not_supported(list.path(), name, &["storage"]));
    }
    errors.extend(problems.into_iter().map(|said| Error::invalid(list.path(), name, said)));
}
