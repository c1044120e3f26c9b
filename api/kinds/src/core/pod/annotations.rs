//! Annotations with a meaning for pods: mirrors of the kubelet's own pods, the cost of deletion, and profiles of old.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodSpecificAnnotations`,
//! `validateSeccompAnnotationsAndFields`, `validateAppArmorAnnotationsAndFieldsMatchOnCreate`).

use fairlead_api::field::Error;
use fairlead_api::object::{Map, Value};

use super::{each_container, scheduling};
use crate::check::Cursor;
use crate::core::volume_source::descending;
use crate::strategy::Errors;

/// On the apiserver's copies of the kubelet's own pods.
pub(super) const MIRROR: &str = "kubernetes.io/config.mirror";
/// Before a container's name: its AppArmor profile.
pub(super) const APPARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// A pod's seccomp profile.
pub(super) const SECCOMP: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// Before a container's name: its seccomp profile.
pub(super) const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";

/// Complains about annotations of a pod or template with this spec.
pub(super) fn valid(annotations: &Cursor<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    if annotations.is_empty() {
        return;
    }
    let mirror = annotations.key(MIRROR);
    if mirror.is_present() && spec.get("nodeName").text().is_empty() {
        mirror.invalid(errors, "must set spec.nodeName if mirror pod annotation is set");
    }
    old_tolerations(annotations, errors);
    let cost = annotations.key(COST);
    if cost.is_present() && !is_cost(cost.text()) {
        cost.invalid(errors, "must be a 32bit integer");
    }
    for (key, profile) in annotations.entries() {
        if key == SECCOMP || key.starts_with(SECCOMP_CONTAINER) {
            seccomp_profile(&annotations.get(key).with(Some(profile.value())), errors);
        }
    }
    for (key, profile) in annotations.entries() {
        let Some(container) = key.strip_prefix(APPARMOR) else { continue };
        let mut is_known = false;
        each_container(spec, |each| is_known |= each.get("name").text() == container);
        if !is_known {
            errors.push(Error::invalid(profile.path(), container, "container not found"));
        }
        if !matches!(profile.text(), "" | "runtime/default" | "unconfined") && !profile.text().starts_with("localhost/")
        {
            profile.invalid(
                errors,
                format!("invalid AppArmor profile name: {}", fairlead_api::text::quote(profile.text())),
            );
        }
    }
}

/// A number without a sign that says nothing, nor zeros before it.
fn is_cost(text: &str) -> bool {
    let has_odd_start = text.starts_with('+') || (text.starts_with('0') && text != "0");
    !has_odd_start && text.parse::<i32>().is_ok()
}

fn old_tolerations(annotations: &Cursor<'_>, errors: &mut Errors) {
    let text = annotations.key(TOLERATIONS);
    if text.text().is_empty() {
        return;
    }
    match fairlead_api::json::decode_value(text.text().as_bytes()) {
        Ok(list) => scheduling::tolerations(&annotations.get(TOLERATIONS).with(Some(&list)), errors),
        Err(error) => errors.push(Error::invalid(annotations.path(), TOLERATIONS, error.to_string())),
    }
}

fn seccomp_profile(profile: &Cursor<'_>, errors: &mut Errors) {
    match profile.text() {
        "runtime/default" | "docker/default" | "unconfined" => {}
        text => match text.strip_prefix("localhost/") {
            Some(file) => descending(&profile.with(Some(&Value::from(file))), errors),
            None => profile.invalid(errors, "must be a valid seccomp profile"),
        },
    }
}

/// Whether a profile of old says the same as the field: which of the field's own fields differs, if one does.
fn difference(annotation: &str, profile: &Cursor<'_>) -> Option<&'static str> {
    let file = annotation.strip_prefix("localhost/");
    let is_same = match profile.get("type").text() {
        "Unconfined" => annotation == "unconfined",
        "RuntimeDefault" => matches!(annotation, "runtime/default" | "docker/default"),
        "Localhost" => file.is_some(),
        _ => true,
    };
    let is_same_file =
        profile.get("type").text() != "Localhost" || file == Some(profile.get("localhostProfile").text());
    match (is_same, is_same_file) {
        (false, _) => Some("type"),
        (_, false) => Some("localhostProfile"),
        _ => None,
    }
}

fn agree(annotation: Option<&str>, profile: &Cursor<'_>, place: &Cursor<'_>, system: &str, errors: &mut Errors) {
    let differs = annotation.filter(|_| profile.is_present()).and_then(|annotation| difference(annotation, profile));
    if let Some(field) = differs {
        let what = if field == "type" { "type" } else { "profile" };
        place.get(field).forbidden(errors, format!("{system} {what} in annotation and field must match"));
    }
}

/// Complains when profiles of old and fields of a new pod or template contradict each other.
pub(super) fn profiles_agree(annotations: Option<&Map>, spec: &Cursor<'_>, errors: &mut Errors) {
    let Some(annotations) = annotations.filter(|map| !map.is_empty()) else { return };
    let of_pod = spec.get("securityContext");
    let seccomp = of_pod.get("seccompProfile");
    agree(annotations.text(SECCOMP), &seccomp, &seccomp, "seccomp", errors);
    let of_container =
        |prefix: &str, container: &Cursor<'_>| annotations.text(&format!("{prefix}{}", container.get("name").text()));
    each_container(spec, |container| {
        let own = container.get("securityContext");
        let seccomp = own.get("seccompProfile");
        agree(of_container(SECCOMP_CONTAINER, container), &seccomp, &seccomp, "seccomp", errors);
    });
    if spec.get("os").get("name").text() == "windows" {
        return;
    }
    let whole = of_pod.get("appArmorProfile");
    each_container(spec, |container| {
        let context = container.get("securityContext");
        let own = context.get("appArmorProfile");
        let counts = if own.is_present() { &own } else { &whole };
        agree(of_container(APPARMOR, container), counts, &own, "apparmor", errors);
    });
}

/// Complains about annotations of a running pod with this spec that came, went or changed.
pub(super) fn updated(annotations: &Cursor<'_>, old: Option<&Map>, spec: &Cursor<'_>, errors: &mut Errors) {
    let kinds = [(APPARMOR, "AppArmor annotations"), (MIRROR, "mirror pod annotation")];
    let is = |key: &str, kind: &str| if kind == MIRROR { key == MIRROR } else { key.starts_with(kind) };
    let new = annotations.map();
    for (key, value) in old.into_iter().flat_map(Map::iter) {
        let is_same = new.and_then(|new| new.get(key)) == Some(value);
        for (_, what) in kinds.iter().filter(|(kind, _)| !is_same && is(key, kind)) {
            annotations.key(key).forbidden(errors, format!("may not remove or update {what}"));
        }
    }
    for (key, annotation) in annotations.entries().filter(|(key, _)| old.is_none_or(|old| old.get(key).is_none())) {
        for (_, what) in kinds.iter().filter(|(kind, _)| is(key, kind)) {
            annotation.forbidden(errors, format!("may not add {what}"));
        }
    }
    if new != old {
        valid(annotations, spec, errors);
    }
}
