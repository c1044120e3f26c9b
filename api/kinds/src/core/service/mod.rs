//! Service: a name and an address in front of pods.
//!
//! Addresses, families and node ports are given out by the apiserver's `allocation`, before any of this is asked.
//! Source: k8s.io/kubernetes `pkg/apis/core/v1/defaults.go`, `pkg/registry/core/service/strategy.go`,
//! `pkg/api/service/warnings.go`, `pkg/printers/internalversion/printers.go`.

mod families;
mod traffic;
mod transition;
mod validation;
mod warnings;

use std::collections::BTreeSet;

use fairlead_api::object::{Map, Object, Value};

use crate::check::{Cursor, names};
use crate::edit::fill;
use crate::generic::{keep_other_part, labels_text};
use crate::strategy::{Cell, Context, Errors, Part, Strategy, Writes};

const AFFINITY_SECONDS: i64 = 10_800;

#[derive(Debug)]
pub(crate) struct Service;

impl Strategy for Service {
    fn writes(&self) -> Writes {
        Writes { create_on_update: true, unconditional_update: true }
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::dns_label(name, is_prefix)
    }

    fn default(&self, object: &mut Object) {
        default_spec(object.fields.map_entry("spec"));
        let spec = object.fields.get("spec").and_then(Value::as_map);
        if spec.and_then(|spec| spec.text("type")) == Some("LoadBalancer") {
            default_ingress(object);
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part(context.part, object, old);
        if context.part == Part::Main {
            transition::drop_what_no_longer_applies(object, old);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        validation::service(object, None)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        if context.part == Part::Status {
            validation::ingress(object, old, &mut errors);
            return errors;
        }
        let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        families::changed(&spec, &before, &mut errors);
        traffic::balancer_class(&spec, Some(&before), &mut errors);
        traffic::health_port_changed(&spec, &before, &mut errors);
        errors.extend(validation::service(object, Some(old)));
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        warnings::service(object, old)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let ports: Vec<String> = spec.get("ports").items().map(|port| shown_port(&port)).collect();
        let or_none = |text: String| if text.is_empty() { "<none>".to_owned() } else { text };
        vec![
            object.name().into(),
            spec.get("type").text().into(),
            spec.get("clusterIPs").texts().next().unwrap_or("<none>").into(),
            external_ip(&spec, object).into(),
            or_none(ports.join(",")).into(),
            Cell::Age(object.creation_timestamp()),
            labels_text(&spec.get("selector")).into(),
        ]
    }
}

fn default_spec(spec: &mut Map) {
    fill(spec, "sessionAffinity", "None");
    match spec.text("sessionAffinity") {
        Some("None") => {
            spec.remove("sessionAffinityConfig");
        }
        Some("ClientIP") => {
            let path = ["clientIP", "timeoutSeconds"];
            if spec.get("sessionAffinityConfig").and_then(|config| config.at(&path)).is_none() {
                let config = spec.map_entry("sessionAffinityConfig");
                *config = Map::new();
                config.map_entry("clientIP").insert("timeoutSeconds", AFFINITY_SECONDS);
            }
        }
        _ => {}
    }
    fill(spec, "type", "ClusterIP");
    if let Some(Value::List(ports)) = spec.get_mut("ports") {
        ports.iter_mut().filter_map(Value::as_map_mut).for_each(default_port);
    }
    default_traffic(spec);
}

fn default_port(port: &mut Map) {
    fill(port, "protocol", "TCP");
    if matches!(port.get("targetPort"), None | Some(Value::Int(0))) || port.text("targetPort") == Some("") {
        match port.get("port").cloned() {
            Some(number) => port.insert("targetPort", number),
            None => port.remove("targetPort"),
        };
    }
}

fn default_traffic(spec: &mut Map) {
    let kind = spec.text("type").unwrap_or_default().to_owned();
    let has_external = spec.get("externalIPs").and_then(Value::as_list).is_some_and(|all| !all.is_empty());
    let is_balancer = kind == "LoadBalancer";
    if is_balancer || kind == "NodePort" || (kind == "ClusterIP" && has_external) {
        fill(spec, "externalTrafficPolicy", "Cluster");
    }
    if is_balancer || matches!(kind.as_str(), "NodePort" | "ClusterIP") {
        fill(spec, "internalTrafficPolicy", "Cluster");
    }
    if kind == "ExternalName" && matches!(spec.text("internalTrafficPolicy"), Some("Cluster" | "Local")) {
        spec.remove("internalTrafficPolicy"); // it has no traffic of its own
    }
    if is_balancer {
        fill(spec, "allocateLoadBalancerNodePorts", true);
    }
}

/// Addresses of balancers are virtual unless they say that they are not.
fn default_ingress(object: &mut Object) {
    let status = object.fields.get_mut("status").and_then(Value::as_map_mut);
    let balancer = status.and_then(|status| status.get_mut("loadBalancer")?.as_map_mut());
    if let Some(Value::List(ingress)) = balancer.and_then(|balancer| balancer.get_mut("ingress")) {
        for each in ingress.iter_mut().filter_map(Value::as_map_mut).filter(|each| each.get("ip").is_some()) {
            fill(each, "ipMode", "VIP");
        }
    }
}

/// What is wrong with the addresses that a service asks for, before any are allocated.
pub fn service_addresses(object: &Object, old: Option<&Object>) -> Errors {
    let (spec, before) = (Cursor::field(object, "spec"), old.map(|old| Cursor::field(old, "spec")));
    Errors::of(|errors| families::addresses(&spec, before.as_ref(), errors))
}

/// Whether it has no address on purpose.
fn is_headless(spec: &Cursor<'_>) -> bool {
    spec.get("clusterIPs").texts().eq(["None"])
}

fn has_node_ports(spec: &Cursor<'_>) -> bool {
    matches!(spec.get("type").text(), "NodePort" | "LoadBalancer")
}

/// Whether traffic comes from outside.
fn is_reachable(spec: &Cursor<'_>) -> bool {
    has_node_ports(spec) || (spec.get("type").text() == "ClusterIP" && !spec.get("externalIPs").is_empty())
}

/// Whether balancers ask each node if it has pods of the service.
fn needs_health_check(spec: &Cursor<'_>) -> bool {
    spec.get("type").text() == "LoadBalancer" && spec.get("externalTrafficPolicy").text() == "Local"
}

fn shown_port(port: &Cursor<'_>) -> String {
    let (number, protocol) = (port.get("port").int(), port.get("protocol"));
    match port.get("nodePort").int() {
        0 => format!("{number}/{}", protocol.text()),
        node_port => format!("{number}:{node_port}/{}", protocol.text()),
    }
}

/// Where it is reached from outside, as `kubectl get` shows it.
fn external_ip(spec: &Cursor<'_>, object: &Object) -> String {
    let external = spec.get("externalIPs");
    let none = |text: String, none: &str| if text.is_empty() { none.to_owned() } else { text };
    match spec.get("type").text() {
        "ClusterIP" | "NodePort" => none(external.texts().collect::<Vec<_>>().join(","), "<none>"),
        "LoadBalancer" => {
            let status = Cursor::field(object, "status");
            let balancer = status.get("loadBalancer");
            let all = ingress_addresses(&balancer).into_iter();
            let all: Vec<String> = all.chain(external.texts().map(str::to_owned)).collect();
            none(all.join(","), "<pending>")
        }
        "ExternalName" => spec.get("externalName").text().to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

/// Addresses or names of a balancer, sorted.
pub(crate) fn ingress_addresses(balancer: &Cursor<'_>) -> BTreeSet<String> {
    let ingress = balancer.get("ingress");
    let address = |each: Cursor<'_>| {
        ["ip", "hostname"].iter().map(|name| each.get(name).text().to_owned()).find(|text| !text.is_empty())
    };
    ingress.items().filter_map(address).collect()
}

#[cfg(test)]
mod service_test;
