//! What objects use up.
//!
//! Source: k8s.io/kubernetes `pkg/quota/v1/{evaluator/core,install}`, apiserver `pkg/quota/v1/generic/evaluator.go`.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Object, Value};
use fairlead_api::quantity::Quantity;
use fairlead_kinds::check::resources::{is_extended, is_huge_page, is_native, quantity};
use fairlead_kinds::pod_needs;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{PersistentVolumeClaim, ScopedResourceSelectorRequirement, Service};
use fairlead_typed::quota::{
    self, Amounts, DEVICE_CLASS, STORAGE_CLASS, count, of_resource_claim, of_service, of_volume_claim,
};
use fairlead_typed::resource_v1::ResourceClaim;

use crate::parts::{map, spec, text};
use crate::{Operation, Review};

/// Resources whose plain name counts them as well.
const PLAIN: [&str; 4] = ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];
const OF_PODS: [&str; 10] = [
    "cpu",
    "memory",
    "ephemeral-storage",
    "requests.cpu",
    "requests.memory",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
    "pods",
];
/// What each container must say for itself if a quota counts it.
const NEEDED: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
const OF_CLAIMS: [&str; 2] = ["persistentvolumeclaims", "requests.storage"];
/// Whether a write can use up anything.
pub(super) fn is_counted(review: &Review) -> bool {
    let (is_new, is_update) = (review.operation == Operation::Create, review.operation == Operation::Update);
    let deadline = |pod: &Object| spec(pod).get("activeDeadlineSeconds").is_some();
    match (review.resource_group.as_ref(), review.resource.as_ref(), review.subresource.as_ref()) {
        ("" | "events.k8s.io", "events", _)
        | ("", "bindings", _)
        | ("authentication.k8s.io" | "authorization.k8s.io", ..) => false,
        ("", "pods", "resize") => is_update,
        ("", "pods", "") if is_update => review.object.as_ref().map(deadline) != review.old.as_deref().map(deadline),
        ("", "services", _) | ("", "persistentvolumeclaims", "" | "status") => is_new || is_update,
        ("resource.k8s.io", "resourceclaims", "") => is_new || is_update,
        (_, _, "") => is_new,
        _ => false,
    }
}

/// Whether a name in a quota is about a resource.
pub(super) fn concerns(resource: &GroupResource, name: &str) -> bool {
    if name.strip_prefix("count/") == Some(&resource.to_string()) {
        return true;
    }
    match (resource.group.as_ref(), resource.resource.as_ref()) {
        ("", "pods") => {
            let bare = name.strip_prefix("requests.");
            OF_PODS.contains(&name) || is_huge_page(bare.unwrap_or(name)) || (bare.is_some() && !is_native(name))
        }
        ("", "services") => matches!(name, "services" | "services.nodeports" | "services.loadbalancers"),
        ("", "persistentvolumeclaims") => {
            OF_CLAIMS.contains(&name)
                || name.split_once(STORAGE_CLASS).is_some_and(|(_, what)| OF_CLAIMS.contains(&what))
        }
        ("resource.k8s.io", "resourceclaims") => name.ends_with(DEVICE_CLASS),
        ("", plain) => plain == name && PLAIN.contains(&name),
        _ => false,
    }
}

/// What an object uses.
pub(super) fn of(resource: &GroupResource, object: &Object) -> Amounts {
    let mut used = match (resource.group.as_ref(), resource.resource.as_ref()) {
        ("", "pods") => pod(object),
        ("", "services") => of_service(Service::from_ref(object)),
        ("", "persistentvolumeclaims") => of_volume_claim(PersistentVolumeClaim::from_ref(object)),
        ("resource.k8s.io", "resourceclaims") => of_resource_claim(ResourceClaim::from_ref(object)),
        ("", plain) if PLAIN.contains(&plain) => [(plain.to_owned(), count(1))].into(),
        _ => Amounts::new(),
    };
    used.insert(format!("count/{resource}"), count(1));
    used
}

/// Amounts as quotas name them: `cpu` is what is asked for, and so is `requests.cpu`.
fn named<'a>(
    requests: impl IntoIterator<Item = (&'a str, Quantity)>,
    limits: impl IntoIterator<Item = (&'a str, Quantity)>,
) -> Amounts {
    let is_measured = |name: &str| matches!(name, "cpu" | "memory" | "ephemeral-storage");
    let mut named = Amounts::from([("pods".to_owned(), count(1))]);
    for (name, amount) in requests {
        if is_measured(name) || is_huge_page(name) {
            named.insert(name.to_owned(), amount.clone());
        }
        if is_measured(name) || is_huge_page(name) || is_extended(name) {
            named.insert(format!("requests.{name}"), amount);
        }
    }
    let limits = limits.into_iter().filter(|(name, _)| is_measured(name));
    named.extend(limits.map(|(name, amount)| (format!("limits.{name}"), amount)));
    named
}

fn pod(object: &Object) -> Amounts {
    if matches!(text(map(&object.fields, "status"), "phase"), "Failed" | "Succeeded") {
        return Amounts::new();
    }
    let value = object.fields.get("spec").unwrap_or(&Value::Null);
    let (mut requests, mut limits) = (pod_needs(value, "requests"), pod_needs(value, "limits"));
    for (name, amount) in map(spec(object), "overhead").iter() {
        let Some(amount) = quantity(amount) else { continue };
        limits.entry(name).and_modify(|limit| *limit = limit.plus(&amount));
        requests.entry(name).and_modify(|request| *request = request.plus(&amount)).or_insert(amount);
    }
    named(requests, limits)
}

/// What containers do not say and a quota needs, in words.
pub(super) fn missing(resource: &GroupResource, object: &Object, names: &[&str]) -> Option<String> {
    let is_pod = resource.group.is_empty() && resource.resource == "pods";
    if !is_pod
        || spec(object)
            .map("resources")
            .is_some_and(|whole| !map(whole, "requests").is_empty() || !map(whole, "limits").is_empty())
    {
        return None;
    }
    let mut missing: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for container in ["containers", "initContainers"].into_iter().flat_map(|field| spec(object).maps(field)) {
        let resources = map(container, "resources");
        let amounts = |list| map(resources, list).iter().filter_map(|(name, amount)| Some((name, quantity(amount)?)));
        let said = named(amounts("requests"), amounts("limits"));
        for name in names.iter().filter(|name| NEEDED.contains(name) && !said.contains_key(**name)) {
            missing.entry(name).or_default().insert(text(container, "name"));
        }
    }
    let each = |(name, containers): (&str, BTreeSet<&str>)| {
        format!("{name} for: {}", containers.into_iter().collect::<Vec<_>>().join(","))
    };
    let said: Vec<String> = missing.into_iter().map(each).collect();
    (!said.is_empty()).then(|| format!("must specify {}", said.join("; ")))
}

/// Whether an object is in a scope.
pub(super) fn is_in(
    scope: (&str, Option<&ScopedResourceSelectorRequirement>),
    resource: &GroupResource,
    object: &Object,
) -> bool {
    quota::is_in(scope, &resource.to_string(), object)
}
