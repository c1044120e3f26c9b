//! Writes to one part of a pod, which leave the others as they were.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/strategy.go`.

use std::collections::HashMap;

use fairlead_api::object::{Map, Object, Value};

use crate::edit;
use crate::generic::{keep, keep_other_part};
use crate::rule_table::occurrences;
use crate::strategy::Part;

/// Takes from `old` what a write to this part does not touch.
pub(super) fn restore(part: Part, object: &mut Object, old: &Object) {
    match part {
        Part::Status => status(object, old),
        Part::EphemeralContainers => {
            let mut asked = rewind(object, old);
            take(object.fields.map_entry("spec"), &mut asked, "ephemeralContainers");
        }
        Part::Resize => resize(object, old),
        _ => keep(object, old, "status"),
    }
}

/// Moves a field, or its absence.
fn take(to: &mut Map, from: &mut Map, name: &'static str) {
    match from.remove(name) {
        Some(value) => drop(to.insert(name, value)),
        None => drop(to.remove(name)),
    }
}

/// Makes an object what it was, but for what tells which one is meant and who changed it; gives the spec that was asked for.
fn rewind(object: &mut Object, old: &Object) -> Map {
    let mut asked = std::mem::replace(&mut object.fields, old.fields.clone());
    let mut of_asked = |name: &str| match asked.remove(name) {
        Some(Value::Map(map)) => map,
        _ => Map::new(),
    };
    let mut metadata = of_asked("metadata");
    for name in ["name", "namespace", "uid", "resourceVersion", "managedFields"] {
        take(object.metadata_mut(), &mut metadata, name);
    }
    of_asked("spec")
}

/// Where containers come, go or change places, validation must see it.
fn resize(object: &mut Object, old: &Object) {
    const LISTS: [&str; 2] = ["containers", "initContainers"];
    fn names(spec: &Map) -> Vec<&str> {
        let containers = LISTS.iter().flat_map(|list| {
            let containers = spec.get(list).and_then(Value::as_list).unwrap_or_default();
            containers.iter().map(|each| each.at(&["name"]).and_then(Value::as_str).unwrap_or_default()).chain([""])
        });
        containers.collect()
    }
    let mut asked = rewind(object, old);
    let spec = object.fields.map_entry("spec");
    if names(spec) != names(&asked) {
        *spec = asked;
        return;
    }
    for list in LISTS {
        for (container, asked) in spec.maps_mut(list).zip(asked.maps_mut(list)) {
            take(container, asked, "resources");
            take(container, asked, "resizePolicy");
        }
    }
    take(spec, &mut asked, "resources");
}

/// Kubelets write the status. Old ones leave out fields that they do not know, which stay.
fn status(object: &mut Object, old: &Object) {
    keep_other_part(Part::Status, object, old);
    match old.metadata().and_then(|metadata| metadata.get("ownerReferences")) {
        Some(owners) => drop(object.metadata_mut().insert("ownerReferences", owners.clone())),
        None => drop(object.metadata_mut().remove("ownerReferences")),
    }
    let Some(before) = old.fields.get("status").and_then(Value::as_map) else { return };
    let status = object.fields.map_entry("status");
    for name in ["qosClass", "observedGeneration"] {
        if let (None, Some(value)) = (status.get(name), before.get(name)) {
            status.insert(name, value.clone());
        }
    }
    let stored = before.list("conditions");
    let stored: HashMap<_, _> = identities(stored).into_iter().zip(stored).collect();
    let sent = identities(status.list("conditions"));
    for (condition, identity) in status.maps_mut("conditions").zip(sent) {
        if let Some(generation) = stored.get(&identity).and_then(|stored| stored.at(&["observedGeneration"])) {
            edit::fill(condition, "observedGeneration", generation.clone());
        }
    }
    if status.is_empty() {
        object.fields.remove("status");
    }
}

/// A condition is identified by its type and, since a type can repeat, by how many of that type precede it.
fn identities(conditions: &[Value]) -> Vec<(String, usize)> {
    let types = || conditions.iter().map(|each| each.at(&["type"]).and_then(Value::as_str).unwrap_or_default());
    types().map(str::to_owned).zip(occurrences(types())).collect()
}

macro_rules! of_spec {
    ($($name:ident)*) => {
        of_spec!(@ $($name)*
            activeDeadlineSeconds affinity automountServiceAccountToken dnsConfig dnsPolicy enableServiceLinks hostAliases hostIPC
            hostNetwork hostPID hostUsers hostname hostnameOverride imagePullSecrets nodeName nodeSelector os overhead
            preemptionPolicy priority priorityClassName readinessGates resourceClaims restartPolicy runtimeClassName schedulerName
            schedulingGates schedulingGroup securityContext serviceAccount serviceAccountName setHostnameAsFQDN
            shareProcessNamespace subdomain terminationGracePeriodSeconds tolerations topologySpreadConstraints volumes
        )
    };
    (@ $($name:ident)*) => {
        &[&["status"], &["metadata", "labels"], &["metadata", "annotations"], $(&["spec", stringify!($name)]),*]
    };
}

/// What a write to this part never owns.
pub(super) fn reset_fields(part: Part) -> &'static [&'static [&'static str]] {
    match part {
        Part::Status => &[&["spec"], &["metadata", "deletionTimestamp"], &["metadata", "ownerReferences"]],
        Part::EphemeralContainers => of_spec!(containers initContainers resources),
        Part::Resize => of_spec!(ephemeralContainers),
        _ => &[&["status"]],
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fairlead_api::schema::Schema;

    use super::*;

    #[test]
    fn each_field_of_the_spec_is_owned_through_its_part_alone() {
        let schema = Schema::builtin();
        let spec = schema.by_name("io.k8s.api.core.v1.PodSpec").expect("the table has the spec of pods");
        let all: BTreeSet<&str> = schema.ty(spec).fields.iter().map(|field| field.name).collect();
        for (part, own) in [
            (Part::EphemeralContainers, &["ephemeralContainers"][..]),
            (Part::Resize, &["containers", "initContainers", "resources"]),
        ] {
            let reset = reset_fields(part).iter().filter(|path| path[0] == "spec").map(|path| path[1]);
            assert_eq!(reset.chain(own.iter().copied()).collect::<BTreeSet<&str>>(), all, "{part:?}");
        }
    }
}
