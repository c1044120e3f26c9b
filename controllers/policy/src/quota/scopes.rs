//! Which objects a quota's scopes select.

use fairlead_api::object::Object;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{
    PersistentVolumeClaim, Pod, PodAffinityTerm, ResourceQuotaSpec, ScopedResourceSelectorRequirement,
};

use super::usage::{PODS, VOLUME_CLAIMS};

type Requirement = ScopedResourceSelectorRequirement;

/// Whether an object is in all of a quota's scopes.
pub(super) fn cover(spec: &ResourceQuotaSpec, resource: &str, object: &Object) -> bool {
    let is_in = |scope: &str, requirement: Option<&Requirement>| match resource {
        PODS => has_pod(scope, requirement, Pod::from_ref(object)),
        VOLUME_CLAIMS => {
            scope == "VolumeAttributesClass" && has_claim(requirement, PersistentVolumeClaim::from_ref(object))
        }
        _ => false,
    };
    let mut requirements = spec.scope_selector().into_iter().flat_map(|selector| selector.match_expressions());
    spec.scopes().iter().all(|scope| is_in(scope, None))
        && requirements.all(|each| is_in(each.scope_name(), Some(each)))
}

fn has_pod(scope: &str, requirement: Option<&Requirement>, pod: &Pod) -> bool {
    let spec = pod.spec();
    match scope {
        "Terminating" | "NotTerminating" => spec.active_deadline_seconds().is_some() == (scope == "Terminating"),
        "BestEffort" | "NotBestEffort" => (spec.qos_class() == "BestEffort") == (scope == "BestEffort"),
        "PriorityClass" => satisfies(requirement, &[spec.priority_class_name()]),
        "CrossNamespacePodAffinity" => {
            affinity_terms(pod).iter().any(|term| !term.namespaces().is_empty() || term.namespace_selector().is_some())
        }
        _ => false,
    }
}

fn affinity_terms(pod: &Pod) -> Vec<&PodAffinityTerm> {
    let Some(affinity) = pod.spec().affinity() else { return Vec::new() };
    let attracting = affinity.pod_affinity().map(|each| {
        (
            each.required_during_scheduling_ignored_during_execution(),
            each.preferred_during_scheduling_ignored_during_execution(),
        )
    });
    let repelling = affinity.pod_anti_affinity().map(|each| {
        (
            each.required_during_scheduling_ignored_during_execution(),
            each.preferred_during_scheduling_ignored_during_execution(),
        )
    });
    let lists = attracting.into_iter().chain(repelling);
    lists
        .flat_map(|(required, preferred)| required.iter().chain(preferred.iter().map(|each| each.pod_affinity_term())))
        .collect()
}

fn has_claim(requirement: Option<&Requirement>, claim: &PersistentVolumeClaim) -> bool {
    let status = claim.status();
    let classes = [
        claim.spec().volume_attributes_class_name().unwrap_or(""),
        status.current_volume_attributes_class_name().unwrap_or(""),
        status.modify_volume_status().map_or("", |each| each.target_volume_attributes_class_name()),
    ];
    satisfies(requirement, &classes)
}

/// Whether any of an object's class names satisfies a requirement. Empty names are unset, and no requirement means `Exists`.
fn satisfies(requirement: Option<&Requirement>, names: &[&str]) -> bool {
    let mut names = names.iter().filter(|name| !name.is_empty());
    let exists = names.clone().next().is_some();
    let Some(requirement) = requirement else { return exists };
    match requirement.operator() {
        "In" => names.any(|name| requirement.values().contains(name)),
        "NotIn" => !exists || names.any(|name| !requirement.values().contains(name)),
        "DoesNotExist" => !exists,
        _ => exists,
    }
}
