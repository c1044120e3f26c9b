//! What may change in the resources of a pod that runs: how much of `cpu` and `memory` it has.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodResize`).

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Object, Value};

use super::containers::is_sidecar;
use super::{annotations, quality};
use crate::check::Cursor;
use crate::edit::same;
use crate::strategy::Errors;

const LISTS: [&str; 2] = ["containers", "initContainers"];
const AMOUNTS: [(&str, &str); 2] = [("requests", "resource requests"), ("limits", "resource limits")];

/// Complains about a change by the part `resize`.
pub(super) fn updated(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    let refused = match () {
        () if old.annotations().any(|(key, _)| key == annotations::MIRROR) => "static pods cannot be resized",
        () if before.get("os").get("name").text() == "windows" => "windows pods cannot be resized",
        () => "",
    };
    if !refused.is_empty() {
        *errors = [Error::forbidden(&Path::default(), refused)].into();
        return;
    }
    let status = Cursor::field(old, "status");
    let had_class = status.get("qosClass");
    let had_class = if had_class.is_present() { had_class.text() } else { quality::class(before.value()) };
    if had_class != quality::class(spec.value()) {
        let said = "Pod QOS Class may not change as a result of resizing";
        errors.push(Error::invalid(spec.path(), Cursor::field(object, "status").get("qosClass").text(), said));
    }
    let running = status.get("containerStatuses");
    if running.items().find(|each| each.get("state").has("running")).is_some_and(|first| !first.has("resources")) {
        spec.forbidden(errors, "Pod running on node without support for resize");
    }
    of_pod(&spec, &before, errors);
    if !status.get("nodeAllocatableResourceClaimStatuses").is_empty() {
        spec.forbidden(errors, "pods with node allocatable resource claims cannot be resized");
    }
    if same_containers(&spec, &before, errors) {
        containers(&spec, &before, errors);
    }
}

/// Whether something that was asked for or limited is neither any more.
fn removed(new: &Cursor<'_>, old: &Cursor<'_>) -> bool {
    old.entries().any(|(name, _)| new.key(name).is_absent())
}

/// Resources without what may change.
fn fixed(resources: &Cursor<'_>) -> Value {
    let mut fixed = resources.map().cloned().unwrap_or_default();
    for (list, _) in AMOUNTS {
        if let Some(Value::Map(amounts)) = fixed.get_mut(list) {
            amounts.retain(|name, _| !matches!(name, "cpu" | "memory"));
        }
    }
    fixed.into()
}

fn of_pod(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let (new, old) = (spec.get("resources"), before.get("resources"));
    if old.is_present() && new.is_absent() {
        return new.forbidden(errors, "pod-level resources cannot be removed");
    }
    for (list, what) in AMOUNTS {
        if removed(&new.get(list), &old.get(list)) {
            new.get(list).forbidden(errors, format!("pod-level {what} cannot be removed"));
        }
    }
    if !same(Some(&fixed(&new)), Some(&fixed(&old))) {
        spec.forbidden(errors, "only cpu and memory resources are mutable at pod-level");
    }
}

fn same_containers(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) -> bool {
    let count = errors.len();
    for list in LISTS {
        let (new, old) = (spec.get(list), before.get(list));
        if new.len() != old.len() {
            new.forbidden(errors, format!("{list} may not be added or removed on resize"));
            continue;
        }
        for ((name, container), (had, _)) in new.items_by("name").zip(old.items_by("name")) {
            if name != had {
                container.get("name").forbidden(errors, format!("{list} may not be renamed or reordered on resize"));
            }
        }
    }
    errors.len() == count
}

fn containers(spec: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    for list in ["initContainers", "containers"] {
        let (new, old) = (spec.get(list), before.get(list));
        for (new, old) in new.items().zip(old.items()) {
            let (resources, had) = (new.get("resources"), old.get("resources"));
            for (list, what) in AMOUNTS {
                if removed(&resources.get(list), &had.get(list)) {
                    resources.get(list).forbidden(errors, format!("{what} cannot be removed"));
                }
            }
        }
    }
    for list in LISTS {
        let (new, old) = (spec.get(list), before.get(list));
        for (new, old) in new.items().zip(old.items()).filter(|(new, old)| new.value() != old.value()) {
            if !same(Some(&without_amounts(&new)), Some(&without_amounts(&old))) {
                match list {
                    "containers" => spec.forbidden(errors, "only cpu and memory resources are mutable"),
                    _ => new
                        .forbidden(errors, "only cpu and memory resources for init or sidecar containers are mutable"),
                }
            }
            if list == "initContainers" && !is_sidecar(&new) {
                let policies = new.get("resizePolicy");
                let restarts =
                    policies.items().filter(|policy| policy.get("restartPolicy").text() == "RestartContainer");
                let said = "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
                restarts.for_each(|_| new.forbidden(errors, said));
            }
        }
    }
}

/// A container without what may change of it.
fn without_amounts(container: &Cursor<'_>) -> Value {
    let mut rest: Map = container.map().cloned().unwrap_or_default();
    rest.insert("resources", fixed(&container.get("resources")));
    rest.into()
}
