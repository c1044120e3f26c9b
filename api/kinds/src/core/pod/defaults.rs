//! What a pod has where nobody said otherwise.
//!
//! Fields of the spec are filled in wherever a spec stands, some only in pods. Fields that upstream keeps in two places for
//! the sake of old clients are brought together here, where upstream does it by conversion.
//! Source: k8s.io/kubernetes `pkg/apis/core/v1/{defaults,conversion}.go`, k8s.io/api `core/v1/types.go` (`+default`).

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::quantity::Quantity;

use super::image::is_latest;
use super::resources::{is_of_pods, sum};
use crate::check::resources::{self, is_huge_page};
use crate::core::claim_spec;
use crate::core::persistent_volume::default_sources;
use crate::edit::{fill, map};

const FILE_MODE: i64 = 0o644;

/// Fills in a pod.
pub(super) fn pod(object: &mut Object) {
    if let Some(status) = map(&mut object.fields, "status") {
        addresses(status);
    }
    let spec = object.fields.map_entry("spec");
    self::spec(spec);
    for field in ["containers", "initContainers"] {
        spec.maps_mut(field).filter_map(|container| map(container, "resources")).for_each(requests_from_limits);
    }
    fill(spec, "enableServiceLinks", true);
    if spec.get("hostNetwork").is_some() {
        for field in ["containers", "initContainers"] {
            for port in spec.maps_mut(field).flat_map(|container| container.maps_mut("ports")) {
                if let (None, Some(own)) = (port.get("hostPort"), port.get("containerPort").cloned()) {
                    port.insert("hostPort", own);
                }
            }
        }
    }
    as_a_whole(&mut object.fields);
}

/// The first of `podIPs` is `podIP`, which counts where an old kubelet set only that.
fn addresses(status: &mut Map) {
    let first = status.get("podIPs").and_then(|all| all.as_list()?.first()?.at(&["ip"])?.as_str()).unwrap_or_default();
    match status.text("podIP").unwrap_or_default() {
        single if single == first => {}
        "" => {
            let first = first.to_owned();
            status.insert("podIP", first);
        }
        single => {
            let all: Map = [("ip", single)].into_iter().collect();
            status.insert("podIPs", vec![Value::Map(all)]);
        }
    }
}

fn requests_from_limits(resources: &mut Map) {
    let limits = resources.get("limits").and_then(Value::as_map);
    let has = |name: &str| resources.get("requests").is_some_and(|requests| requests.at(&[name]).is_some());
    let missing: Vec<(String, Value)> = limits
        .into_iter()
        .flat_map(Map::iter)
        .filter(|(name, _)| !has(name))
        .map(|(name, amount)| (name.to_owned(), amount.clone()))
        .collect();
    for (name, amount) in missing {
        resources.map_entry("requests").insert(name, amount);
    }
}

/// A pod that says something of its resources as a whole gets the rest: huge pages as its containers may use them, and requests
/// as its containers make them, or else as its own limits.
fn as_a_whole(fields: &mut Map) {
    let Some(spec) = fields.get("spec").filter(|spec| spec.at(&["resources"]).is_some()) else { return };
    let said = |list| spec.at(&["resources", list]).and_then(Value::as_map).cloned().unwrap_or_default();
    let (mut limits, mut requests) = (said("limits"), said("requests"));
    if limits.is_empty() && requests.is_empty() {
        return;
    }
    let text = |amount: &Quantity| Value::String(amount.to_string());
    for (name, amount) in
        sum(spec, "limits").iter().filter(|(name, _)| is_huge_page(name) && requests.get(name).is_none())
    {
        fill(&mut limits, name.to_string(), text(amount));
    }
    if !limits.is_empty() {
        for (name, amount) in sum(spec, "requests").iter().filter(|(name, _)| matches!(**name, "cpu" | "memory")) {
            fill(&mut requests, name.to_string(), text(amount));
        }
        for (name, amount) in limits.iter().filter(|(name, _)| is_of_pods(name)) {
            fill(&mut requests, name.to_string(), amount.clone());
        }
    }
    let resources = fields.map_entry("spec").map_entry("resources");
    for (list, amounts) in [("limits", limits), ("requests", requests)] {
        if !amounts.is_empty() {
            resources.insert(list, amounts);
        }
    }
}

/// Fills in a template and its spec.
pub(crate) fn template(template: &mut Map) {
    spec(template.map_entry("spec"));
}

/// Fills in a spec, wherever it stands.
fn spec(spec: &mut Map) {
    spec.maps_mut("volumes").for_each(volume);
    for field in ["containers", "initContainers", "ephemeralContainers"] {
        spec.maps_mut(field).for_each(container);
    }
    resources::round(spec, "overhead");
    resources::round_requirements(spec);
    fill(spec, "dnsPolicy", "ClusterFirst");
    fill(spec, "restartPolicy", "Always");
    if spec.get("securityContext").is_none() {
        spec.insert("securityContext", Map::new());
    }
    fill(spec, "terminationGracePeriodSeconds", 30);
    fill(spec, "schedulerName", "default-scheduler");
    account(spec);
}

/// `serviceAccount` is an old name of `serviceAccountName`.
fn account(spec: &mut Map) {
    let (name, old) = (spec.text("serviceAccountName"), spec.text("serviceAccount"));
    if name == old {
        return;
    }
    let name = name.or(old).unwrap_or_default().to_owned();
    spec.insert("serviceAccountName", name.as_str());
    spec.insert("serviceAccount", name);
}

fn volume(volume: &mut Map) {
    if !volume.iter().any(|(name, _)| name != "name") {
        volume.insert("emptyDir", Map::new());
    }
    default_sources(volume);
    for (name, source) in volume.iter_mut() {
        let Some(source) = source.as_map_mut() else { continue };
        match name {
            "secret" | "configMap" => fill(source, "defaultMode", FILE_MODE),
            "downwardAPI" => {
                fill(source, "defaultMode", FILE_MODE);
                source.maps_mut("items").for_each(field_reference);
            }
            "projected" => projected(source),
            "image" => pull_policy(source, "pullPolicy", "reference"),
            "ephemeral" => {
                if let Some(template) = map(source, "volumeClaimTemplate") {
                    claim_spec::default(template.map_entry("spec"));
                }
            }
            _ => {}
        }
    }
}

fn projected(volume: &mut Map) {
    fill(volume, "defaultMode", FILE_MODE);
    for source in volume.maps_mut("sources") {
        if let Some(token) = map(source, "serviceAccountToken") {
            fill(token, "expirationSeconds", 3_600);
        }
        if let Some(downward) = map(source, "downwardAPI") {
            downward.maps_mut("items").for_each(field_reference);
        }
    }
}

fn field_reference(place: &mut Map) {
    if let Some(reference) = map(place, "fieldRef") {
        fill(reference, "apiVersion", "v1");
    }
}

fn pull_policy(place: &mut Map, policy: &'static str, image: &str) {
    if place.get(policy).is_none() {
        let is_latest = is_latest(place.text(image).unwrap_or_default());
        place.insert(policy, if is_latest { "Always" } else { "IfNotPresent" });
    }
}

fn container(container: &mut Map) {
    pull_policy(container, "imagePullPolicy", "image");
    fill(container, "terminationMessagePath", "/dev/termination-log");
    fill(container, "terminationMessagePolicy", "File");
    container.maps_mut("ports").for_each(|port| fill(port, "protocol", "TCP"));
    for origin in container.maps_mut("env").filter_map(|variable| map(variable, "valueFrom")) {
        field_reference(origin);
        if let Some(file) = map(origin, "fileKeyRef") {
            fill(file, "optional", false);
        }
    }
    resources::round_requirements(container);
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = map(container, name) {
            for (field, value) in
                [("timeoutSeconds", 1), ("periodSeconds", 10), ("successThreshold", 1), ("failureThreshold", 3)]
            {
                fill(probe, field, value);
            }
            if let Some(call) = map(probe, "grpc") {
                fill(call, "service", "");
            }
            http_get(probe);
        }
    }
    if let Some(lifecycle) = map(container, "lifecycle") {
        for hook in ["postStart", "preStop"] {
            map(lifecycle, hook).into_iter().for_each(http_get);
        }
    }
}

fn http_get(handler: &mut Map) {
    if let Some(call) = map(handler, "httpGet") {
        fill(call, "path", "/");
        fill(call, "scheme", "HTTP");
    }
}
