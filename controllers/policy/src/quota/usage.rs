//! What objects use, under the names that quotas give it. This must agree with the `ResourceQuota` admission plugin.

use fairlead_api::object::Object;
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, ResourceQuotaSpec, Service};
use fairlead_typed::quota::{
    Amounts, DEVICE_CLASS, PODS, RESOURCE_CLAIMS, SERVICES, STORAGE_CLASS, VOLUME_CLAIMS, count, is_in,
    of_resource_claim, of_service, of_volume_claim, scopes,
};
use fairlead_typed::resource_v1::ResourceClaim;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// The resource, as `plural.group`, whose objects a quota name is about.
pub(super) fn resource_of(name: &str) -> Option<&str> {
    if let Some(resource) = name.strip_prefix("count/") {
        // Admission does not charge for events.
        return Some(resource).filter(|resource| !matches!(*resource, "events" | "events.events.k8s.io"));
    }
    let requested = name.strip_prefix("requests.");
    let is_of_pods = COMPUTE.contains(&requested.or(name.strip_prefix("limits.")).unwrap_or(name))
        || is_huge_page(requested.unwrap_or(name))
        || requested.is_some_and(is_extended);
    match name.split_once(STORAGE_CLASS).map_or(name, |(_, rest)| rest) {
        VOLUME_CLAIMS | "requests.storage" => Some(VOLUME_CLAIMS),
        _ if name.ends_with(DEVICE_CLASS) => Some(RESOURCE_CLAIMS),
        _ if is_of_pods => Some(PODS),
        "services.nodeports" | "services.loadbalancers" => Some(SERVICES),
        PODS | SERVICES | "configmaps" | "secrets" | "replicationcontrollers" | "resourcequotas" => Some(name),
        _ => None,
    }
}

fn is_huge_page(name: &str) -> bool {
    name.starts_with("hugepages-")
}

fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/")
}

pub(super) fn of(resource: &str, object: &Object, now: Instant) -> Amounts {
    let mut used = match resource {
        PODS => of_pod(Pod::from_ref(object), now),
        SERVICES => of_service(Service::from_ref(object)),
        VOLUME_CLAIMS => of_volume_claim(PersistentVolumeClaim::from_ref(object)),
        RESOURCE_CLAIMS => of_resource_claim(ResourceClaim::from_ref(object)),
        _ => Amounts::from([(resource.to_owned(), count(1))]),
    };
    used.insert(format!("count/{resource}"), count(1));
    used
}

fn of_pod(pod: &Pod, now: Instant) -> Amounts {
    // A pod that is stuck terminating, as on a lost node, must not keep its replacement from being admitted.
    let grace = pod.deletion_timestamp().zip(pod.deletion_grace_period_seconds());
    if pod.is_finished() || grace.is_some_and(|(deleted, seconds)| deleted.plus_seconds(seconds) < now) {
        return Amounts::new();
    }
    let mut used = Amounts::from([(PODS.to_owned(), count(1))]);
    for (name, amount) in pod.spec().requests() {
        used.insert(format!("requests.{name}"), amount.clone());
        if COMPUTE.contains(&name.as_str()) || is_huge_page(&name) {
            used.insert(name, amount);
        }
    }
    used.extend(pod.spec().limits().into_iter().map(|(name, amount)| (format!("limits.{name}"), amount)));
    used
}

/// Whether an object is in all of a quota's scopes.
pub(super) fn is_covered(spec: &ResourceQuotaSpec, resource: &str, object: &Object) -> bool {
    scopes(spec).all(|scope| is_in(scope, resource, object))
}
