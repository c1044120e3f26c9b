//! What may change in a pod that exists: images, and little else.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodUpdate`,
//! `ValidatePodEphemeralContainersUpdate`).

use std::collections::{HashMap, HashSet};

use fairlead_api::field::Error;
use fairlead_api::json;
use fairlead_api::object::{Object, Value};

use super::containers::image_of_pod;
use super::{annotations, scheduling};
use crate::check::Cursor;
use crate::diff;
use crate::edit::{same, same_struct};
use crate::overlay::overlaid;
use crate::strategy::Errors;

const CHANGEABLE: &str = "`spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,\
    `spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 \
    if it was previously negative)";

/// Complains about a change of the pod itself.
pub(super) fn main(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    for list in ["containers", "initContainers"] {
        let containers = spec.get(list);
        if containers.len() != before.get(list).len() {
            return containers.forbidden(errors, "pod updates may not add or remove containers");
        }
        for container in containers.items() {
            if container.get("image").text().is_empty() {
                container.get("image").required(errors, "");
            }
            image_of_pod(&container, errors);
        }
    }
    let (deadline, had) = (spec.get("activeDeadlineSeconds"), before.get("activeDeadlineSeconds").value().as_int());
    match (deadline.value().as_int(), had) {
        (Some(new), _) if !(0..=i64::from(i32::MAX)).contains(&new) => {
            return deadline.invalid(errors, "must be between 0 and 2147483647, inclusive");
        }
        (Some(new), Some(old)) if old < new => {
            return deadline.invalid(errors, "must be less than or equal to previous value");
        }
        (None, Some(_)) => deadline.invalid_whole(errors, "must not update from a positive integer to nil value"),
        _ => {}
    }
    tolerations(&spec.get("tolerations"), &before.get("tolerations"), errors);
    gates(&spec.get("schedulingGates"), &before.get("schedulingGates"), errors);
    if spec.value() != before.value() {
        the_rest(&spec, &before, errors);
    }
}

fn without_seconds(toleration: &Value) -> Vec<u8> {
    let mut toleration = toleration.clone();
    if let Some(map) = toleration.as_map_mut() {
        map.remove("tolerationSeconds");
    }
    json::to_vec(&toleration)
}

fn tolerations(new: &Cursor<'_>, old: &Cursor<'_>, errors: &mut Errors) {
    let all = |list: &Cursor<'_>| -> HashSet<Vec<u8>> {
        list.value().as_list().unwrap_or_default().iter().map(without_seconds).collect()
    };
    if new.value() != old.value() && !all(old).is_subset(&all(new)) {
        return new.forbidden(errors, "existing toleration can not be modified except its tolerationSeconds");
    }
    scheduling::tolerations(new, errors);
}

fn gates(new: &Cursor<'_>, old: &Cursor<'_>, errors: &mut Errors) {
    let had: HashSet<&str> = old.items_by("name").map(|(name, _)| name).collect();
    for (name, gate) in new.items_by("name").filter(|(name, _)| !had.contains(name)) {
        let said = format!("only deletion is allowed, but found new scheduling gate '{name}'");
        gate.get("name").forbidden(errors, said);
    }
}

/// Complains when anything differs beyond what was judged by itself.
fn the_rest(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    const GRACE: &str = "terminationGracePeriodSeconds";
    if spec.is_absent() || before.is_absent() {
        return;
    }
    let is_gated = !before.get("schedulingGates").is_empty();
    if is_gated {
        placement_of_gated(spec, before, errors);
    }
    let fields = [
        ("containers.*.image", true),
        ("initContainers.*.image", true),
        ("activeDeadlineSeconds", true),
        ("schedulingGates", true),
        ("tolerations", true),
        (GRACE, before.get(GRACE).int() < 0 && spec.get(GRACE).int() == 1),
        ("nodeSelector", is_gated),
        ("affinity.nodeAffinity", is_gated),
    ];
    let mutable = fields.into_iter().filter_map(|(path, is_mutable)| is_mutable.then_some(path));
    let rest = overlaid(spec.value(), before.value(), mutable);
    if !same_struct("io.k8s.api.core.v1.PodSpec", &rest, before.value()) {
        let difference = diff::unified(before.value(), &rest);
        spec.forbidden(errors, format!("pod updates may not change fields other than {CHANGEABLE}\n{difference}"));
    }
}

/// A pod that is held back can still be sent to fewer nodes.
fn placement_of_gated(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let (selector, had) = (spec.get("nodeSelector"), before.get("nodeSelector"));
    if !had.entries().all(|(key, value)| selector.key(key).value() == value.value()) {
        let said = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        selector.invalid_whole(errors, said);
    }
    let way = ["affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution", "nodeSelectorTerms"];
    let terms =
        |spec: &Cursor<'_>| spec.value().at(&way).and_then(Value::as_list).map(<[Value]>::to_vec).unwrap_or_default();
    let (new, old) = (terms(spec), terms(before));
    let path = way.iter().fold(spec.path().clone(), |path, name| path.child(name));
    if !old.is_empty() && old.len() != new.len() {
        let said = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return errors.push(Error::invalid(&path, new, said));
    }
    for (at, (new, old)) in new.iter().zip(&old).enumerate() {
        if !only_adds(new, old) {
            let said = "only additions are allowed (no mutations or deletions)";
            errors.push(Error::invalid(&path.index(at), new.clone(), said));
        }
    }
}

fn only_adds(new: &Value, old: &Value) -> bool {
    let list =
        |term: &Value, name: &str| term.at(&[name]).and_then(Value::as_list).map(<[Value]>::to_vec).unwrap_or_default();
    let lists = ["matchExpressions", "matchFields"].map(|name| (list(new, name), list(old, name)));
    let was_empty = lists.iter().all(|(_, old)| old.is_empty());
    let is_empty = lists.iter().all(|(new, _)| new.is_empty());
    (!was_empty || is_empty) && lists.iter().all(|(new, old)| new.starts_with(old))
}

/// Complains about a change of the containers that join later: they come, and stay as they are.
pub(super) fn ephemeral(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    if old
        .metadata()
        .is_some_and(|metadata| metadata.get("annotations").is_some_and(|all| all.at(&[annotations::MIRROR]).is_some()))
    {
        *errors = [Error::forbidden(&Default::default(), "static pods do not support ephemeral containers")].into();
        return;
    }
    let (containers, had) = (spec.get("ephemeralContainers"), before.get("ephemeralContainers"));
    let raw = containers.value().as_list().unwrap_or_default();
    let by_name: HashMap<&str, &Value> = containers.items_by("name").map(|(name, _)| name).zip(raw).collect();
    for (name, old) in had.items_by("name") {
        let quoted = fairlead_api::text::quote(name);
        match by_name.get(name) {
            None => {
                containers.forbidden(errors, format!("existing ephemeral containers {quoted} may not be removed\n"))
            }
            Some(new) if same(Some(new), Some(old.value())) => {}
            Some(new) => {
                let difference = diff::unified(old.value(), new);
                let said = format!("existing ephemeral containers {quoted} may not be changed\n{difference}");
                containers.forbidden(errors, said);
            }
        }
    }
}
