//! What objects use of a ResourceQuota, and which objects its scopes select. The admission plugin charges by this, and the
//! controller counts by it.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_api::quantity::{Format, Quantity};

use crate::core_v1::{
    PersistentVolumeClaim, Pod, PodAffinityTerm, ResourceQuotaSpec, ScopedResourceSelectorRequirement, Service,
};
use crate::kind::Kind as _;
use crate::resource_v1::ResourceClaim;

/// Amounts by the names that quotas have for them.
pub type Amounts = BTreeMap<String, Quantity>;

/// Pods, as a resource and as the name of their number.
pub const PODS: &str = "pods";
/// Services, likewise.
pub const SERVICES: &str = "services";
/// PersistentVolumeClaims, likewise.
pub const VOLUME_CLAIMS: &str = "persistentvolumeclaims";
/// ResourceClaims, as a resource.
pub const RESOURCE_CLAIMS: &str = "resourceclaims.resource.k8s.io";
/// What stands between a storage class and a name.
pub const STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
/// What follows a device class.
pub const DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// What a request for all devices of a class is charged.
const ALL_DEVICES: i64 = 32;

/// A number of objects.
pub fn count(number: i64) -> Quantity {
    Quantity::from_i64(number, Format::DecimalSi)
}

/// Adds an amount to a total.
pub fn add(total: &mut Amounts, name: String, amount: Quantity) {
    let sum = total.get(&name).filter(|sum| !sum.is_zero()).map(|sum| sum.plus(&amount));
    total.insert(name, sum.unwrap_or(amount));
}

/// What a Service uses.
pub fn of_service(service: &Service) -> Amounts {
    let spec = service.spec();
    let is_balanced = spec.type_() == "LoadBalancer";
    let node_ports = spec.ports().iter().filter(|port| {
        spec.type_() == "NodePort"
            || (is_balanced && (spec.allocate_load_balancer_node_ports() != Some(false) || port.node_port() != 0))
    });
    let counts = [
        (SERVICES, 1),
        ("services.nodeports", node_ports.count() as i64),
        ("services.loadbalancers", is_balanced.into()),
    ];
    counts.into_iter().map(|(name, number)| (name.to_owned(), count(number))).collect()
}

/// What a PersistentVolumeClaim uses, in all and of its class. Storage counts in whole bytes.
pub fn of_volume_claim(claim: &PersistentVolumeClaim) -> Amounts {
    let mut used = Amounts::from([(VOLUME_CLAIMS.to_owned(), count(1))]);
    if let Some(requested) = claim.spec().resources().requests().get("storage") {
        let size =
            claim.status().allocated_resources().get("storage").filter(|size| *size > requested).unwrap_or(requested);
        let is_whole = size.milli_value() % 1000 == 0;
        used.insert(
            "requests.storage".into(),
            if is_whole { size } else { Quantity::from_i64(size.value(), size.format()) },
        );
    }
    let class = claim.annotation("volume.beta.kubernetes.io/storage-class").or(claim.spec().storage_class_name());
    if let Some(class) = class.filter(|class| !class.is_empty()) {
        let by_class = used.clone().into_iter().map(|(name, amount)| (format!("{class}{STORAGE_CLASS}{name}"), amount));
        used.extend(by_class);
    }
    used
}

/// The devices that a ResourceClaim uses, by class.
pub fn of_resource_claim(claim: &ResourceClaim) -> Amounts {
    let mut used = Amounts::new();
    for request in claim.spec().devices().requests() {
        let exact = request.exactly().map(|each| (each.device_class_name(), each.allocation_mode(), each.count()));
        let alternatives = request
            .first_available()
            .iter()
            .map(|each| (each.device_class_name(), each.allocation_mode(), each.count()));
        // Only one alternative is allocated, so each class is charged for its largest.
        let mut largest = BTreeMap::<&str, i64>::new();
        for (class, mode, number) in exact.into_iter().chain(alternatives) {
            let most = largest.entry(class).or_default();
            *most = (*most).max(if mode == "All" { ALL_DEVICES } else { number.max(1) });
        }
        for (class, number) in largest {
            add(&mut used, format!("{class}{DEVICE_CLASS}"), count(number));
        }
    }
    used
}

type Requirement = ScopedResourceSelectorRequirement;

/// A quota's scopes, each with its requirement if it has one.
pub fn scopes(spec: &ResourceQuotaSpec) -> impl Iterator<Item = (&str, Option<&Requirement>)> {
    let requirements = spec.scope_selector().into_iter().flat_map(|selector| selector.match_expressions());
    spec.scopes().iter().map(|scope| (scope, None)).chain(requirements.map(|each| (each.scope_name(), Some(each))))
}

/// Whether an object of `resource`, given as `plural.group`, is in a scope.
pub fn is_in(scope: (&str, Option<&Requirement>), resource: &str, object: &Object) -> bool {
    let (name, requirement) = scope;
    match resource {
        PODS => has_pod(name, requirement, Pod::from_ref(object)),
        VOLUME_CLAIMS => {
            name == "VolumeAttributesClass" && has_claim(requirement, PersistentVolumeClaim::from_ref(object))
        }
        _ => false,
    }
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
