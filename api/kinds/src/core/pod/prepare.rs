//! What becomes of a pod before it is judged: what the server says of it, and what it must not say itself.
//!
//! Fields of features that are off in 1.36 are taken out, unless the older object has them: another apiserver put them there.
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/strategy.go`, `pkg/api/pod/util.go` (`dropDisabledFields`).

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::time::{Instant, Precision};

use super::annotations::APPARMOR;
use super::quality;
use crate::edit::map;

/// Annotations of the time before containers that run first had a field.
const OLD_INIT_CONTAINERS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.alpha.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
];

const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
const STATUSES: [&str; 3] = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];

/// Makes a new pod what it is when it begins.
pub(super) fn create(object: &mut Object, now: Instant) {
    disabled(&mut object.fields, None);
    let said = object.fields.get("status").and_then(|status| status.at(&["qosClass"])).cloned();
    let mut status: Map = [("phase", "Pending")].into_iter().collect();
    // Taken out for a while, so that labels and annotations can be read beside it.
    if let Some(Value::Map(mut spec)) = object.fields.remove("spec") {
        if spec.get("schedulingGates").and_then(Value::as_list).is_some_and(|gates| !gates.is_empty()) {
            status.insert("conditions", vec![Value::Map(held_back(now))]);
        }
        let of_metadata = |name: &str| object.metadata().and_then(|metadata| metadata.get(name)?.as_map());
        if let Some(labels) = of_metadata("labels") {
            labels_into_selectors(&mut spec, labels);
        }
        if let Some(annotations) = of_metadata("annotations") {
            profiles_into_fields(&mut spec, annotations);
        }
        object.fields.insert("spec", spec);
    }
    let class = || object.fields.get("spec").map_or("BestEffort", quality::class).into();
    status.insert("qosClass", said.unwrap_or_else(class));
    object.fields.insert("status", status);
}

fn held_back(now: Instant) -> Map {
    [
        ("type", "PodScheduled"),
        ("status", "False"),
        ("reason", "SchedulingGated"),
        ("message", "Scheduling is blocked due to non-empty scheduling gates"),
        ("lastTransitionTime", &now.format(Precision::Seconds)),
    ]
    .into_iter()
    .collect()
}

/// Adds the pod's own labels to the selectors that ask for them by key.
fn labels_into_selectors(spec: &mut Map, labels: &Map) {
    if let Some(affinity) = map(spec, "affinity") {
        for pods in ["podAffinity", "podAntiAffinity"] {
            let Some(pods) = map(affinity, pods) else { continue };
            let preferred = pods.maps_mut("preferredDuringSchedulingIgnoredDuringExecution");
            preferred.filter_map(|each| map(each, "podAffinityTerm")).for_each(|term| join(term, labels));
            pods.maps_mut("requiredDuringSchedulingIgnoredDuringExecution").for_each(|term| join(term, labels));
        }
    }
    spec.maps_mut("topologySpreadConstraints").for_each(|constraint| join(constraint, labels));
}

fn join(place: &mut Map, labels: &Map) {
    let mut found = Vec::new();
    for (list, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        let keys = place.get(list).and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_str);
        found.extend(keys.filter_map(|key| Some((key.to_owned(), operator, labels.get(key)?.clone()))));
    }
    let Some(selector) = map(place, "labelSelector").filter(|_| !found.is_empty()) else { return };
    let requirements = found.into_iter().map(|(key, operator, value)| {
        let fields = [("key", Value::from(key)), ("operator", operator.into()), ("values", vec![value].into())];
        Value::Map(fields.into_iter().collect())
    });
    match selector.entry("matchExpressions") {
        Value::List(all) => all.extend(requirements),
        none => *none = Value::List(requirements.collect()),
    }
}

/// The field that says the same as an AppArmor annotation, where it says something.
pub(super) fn apparmor_field(annotation: &str) -> Option<Map> {
    let of_kind = |kind: &str| [("type", kind)].into_iter().collect::<Map>();
    match annotation {
        "unconfined" => Some(of_kind("Unconfined")),
        "runtime/default" => Some(of_kind("RuntimeDefault")),
        _ => annotation.strip_prefix("localhost/").filter(|file| !file.trim().is_empty() && file.trim() == *file).map(
            |file| {
                let mut profile = of_kind("Localhost");
                profile.insert("localhostProfile", file);
                profile
            },
        ),
    }
}

fn profiles_into_fields(spec: &mut Map, annotations: &Map) {
    let is_windows = spec.get("os").and_then(|os| os.at(&["name"])?.as_str()) == Some("windows");
    if is_windows || !annotations.iter().any(|(key, _)| key.starts_with(APPARMOR)) {
        return;
    }
    let whole = spec.get("securityContext").and_then(|context| context.at(&["appArmorProfile"])).cloned();
    for container in CONTAINERS {
        for container in spec.maps_mut(container) {
            let key = format!("{APPARMOR}{}", container.text("name").unwrap_or_default());
            let own = container.get("securityContext").and_then(|context| context.at(&["appArmorProfile"]));
            let profile = annotations.text(&key).filter(|_| own.is_none()).and_then(apparmor_field).map(Value::Map);
            if let Some(profile) = profile.filter(|profile| Some(profile) != whole.as_ref()) {
                container.map_entry("securityContext").insert("appArmorProfile", profile);
            }
        }
    }
}

/// Takes out of a pod what belongs to features that are off.
pub(super) fn disabled(fields: &mut Map, old: Option<&Map>) {
    if let Some(annotations) = map(fields, "metadata").and_then(|metadata| map(metadata, "annotations")) {
        annotations.retain(|key, _| !OLD_INIT_CONTAINERS.contains(&key));
    }
    if let Some(spec) = map(fields, "spec") {
        disabled_in_spec(spec, old.and_then(|old| old.get("spec")));
    }
    let (Some(status), before) = (map(fields, "status"), old.and_then(|old| old.get("status"))) else { return };
    if before.is_none_or(|before| before.at(&["nodeAllocatableResourceClaimStatuses"]).is_none()) {
        status.remove("nodeAllocatableResourceClaimStatuses");
    }
    let tells_volumes = |status: Option<&Value>| {
        let mut mounts = STATUSES
            .iter()
            .flat_map(|list| elements(status, list))
            .flat_map(|each| elements(Some(each), "volumeMounts"));
        mounts.any(|mount| mount.at(&["volumeStatus"]).is_some())
    };
    for list in STATUSES {
        for mount in status.maps_mut(list).flat_map(|container| container.maps_mut("volumeMounts")) {
            if mount.get("volumeStatus").is_some() && !tells_volumes(before) {
                mount.remove("volumeStatus");
            }
        }
    }
}

/// Takes out of a template what belongs to features that are off.
pub(crate) fn disabled_in_template(template: Option<&mut Map>, old: Option<&Value>) {
    let Some(template) = template else { return };
    disabled(template, old.and_then(Value::as_map));
}

fn disabled_in_spec(spec: &mut Map, old: Option<&Value>) {
    let had = |name: &str| old.is_some_and(|old| old.at(&[name]).is_some());
    if !had("schedulingGroup") {
        spec.remove("schedulingGroup");
    }
    for kind in ["clusterTrustBundle", "podCertificate"] {
        let had = projects(old, kind);
        for volume in spec.maps_mut("volumes").filter_map(|volume| map(volume, "projected")).filter(|_| !had) {
            volume.maps_mut("sources").for_each(|source| drop(source.remove(kind)));
        }
    }
    for container in CONTAINERS {
        for container in spec.maps_mut(container) {
            let Some(lifecycle) = map(container, "lifecycle") else { continue };
            if lifecycle.get("stopSignal").is_some() && !stops_by_signal(old) {
                lifecycle.remove("stopSignal");
                if lifecycle.is_empty() {
                    container.remove("lifecycle");
                }
            }
        }
    }
}

fn elements<'v>(place: Option<&'v Value>, list: &str) -> &'v [Value] {
    place.and_then(|place| place.at(&[list])?.as_list()).unwrap_or_default()
}

fn projects(spec: Option<&Value>, kind: &str) -> bool {
    let sources = elements(spec, "volumes").iter().flat_map(|volume| elements(volume.at(&["projected"]), "sources"));
    sources.into_iter().any(|source| source.at(&[kind]).is_some())
}

fn stops_by_signal(spec: Option<&Value>) -> bool {
    let mut containers = CONTAINERS.iter().flat_map(|field| elements(spec, field));
    containers.any(|container| container.at(&["lifecycle", "stopSignal"]).is_some())
}
