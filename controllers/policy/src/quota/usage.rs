//! What objects use, under the names that quotas give it. This must agree with the `ResourceQuota` admission plugin.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_api::quantity::Format;
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, Service};
use fairlead_typed::resource_v1::ResourceClaim;
use fairlead_typed::{Instant, InstantExt as _, Kind as _, Quantity};

pub(super) type Amounts = BTreeMap<String, Quantity>;

pub(super) const PODS: &str = "pods";
pub(super) const SERVICES: &str = "services";
pub(super) const VOLUME_CLAIMS: &str = "persistentvolumeclaims";
pub(super) const RESOURCE_CLAIMS: &str = "resourceclaims.resource.k8s.io";

const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
const DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// What a request for all devices of a class is charged.
const ALL_DEVICES: i64 = 32;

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

pub(super) fn count(number: i64) -> Quantity {
    Quantity::from_i64(number, Format::DecimalSi)
}

pub(super) fn add(total: &mut Amounts, name: String, amount: Quantity) {
    let sum = total.get(&name).filter(|sum| !sum.is_zero()).map(|sum| sum.plus(&amount));
    total.insert(name, sum.unwrap_or(amount));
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

fn of_service(service: &Service) -> Amounts {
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

fn of_volume_claim(claim: &PersistentVolumeClaim) -> Amounts {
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

fn of_resource_claim(claim: &ResourceClaim) -> Amounts {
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
