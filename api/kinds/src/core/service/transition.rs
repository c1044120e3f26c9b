//! What a change of a service's type leaves without meaning, dropped where the client has not asked for it.
//!
//! A field goes when the old type needed it, the new one does not, and its value is still the old one; if the client has
//! changed it too, validation complains instead. What is dropped is released by the apiserver's `allocation`.
//! Source: k8s.io/kubernetes `pkg/registry/core/service/strategy.go` (`dropTypeDependentFields`).

use std::collections::HashSet;

use fairlead_api::object::{Map, Object, Value};

use super::{has_node_ports, is_reachable, needs_health_check};
use crate::check::Cursor;
use crate::generic::remove;

/// Drops from a changed service what its new type has no use for.
pub(super) fn drop_what_no_longer_applies(object: &mut Object, old: &Object) {
    let gone = gone(&Cursor::field(object, "spec"), &Cursor::field(old, "spec"));
    let drops_node_ports = drops_node_ports(&Cursor::field(object, "spec"), &Cursor::field(old, "spec"));
    let spec = object.fields.map_entry("spec");
    for field in gone {
        spec.remove(field);
    }
    if drops_node_ports && let Some(Value::List(ports)) = spec.get_mut("ports") {
        for port in ports.iter_mut().filter_map(Value::as_map_mut) {
            port.remove("nodePort");
        }
    }
    if spec.text("type") != Some("LoadBalancer") {
        remove(object, "status", "loadBalancer");
    }
}

fn gone(now: &Cursor<'_>, old: &Cursor<'_>) -> Vec<&'static str> {
    type Needs = fn(&Cursor<'_>) -> bool;
    let has_address: Needs = |spec| spec.get("type").text() != "ExternalName";
    let has_balancer: Needs = |spec| spec.get("type").text() == "LoadBalancer";
    let groups: [(Needs, &[&'static str]); 7] = [
        (has_address, &["clusterIP", "clusterIPs"]),
        (has_address, &["ipFamilies"]),
        (has_address, &["ipFamilyPolicy"]),
        (needs_health_check, &["healthCheckNodePort"]),
        (has_balancer, &["allocateLoadBalancerNodePorts"]),
        (has_balancer, &["loadBalancerClass"]),
        (is_reachable, &["externalTrafficPolicy"]),
    ];
    let field = |spec: &Cursor<'_>, name: &str| spec.map().and_then(|spec: &Map| spec.get(name)).cloned();
    let is_gone = |(needs, fields): &(Needs, &[&'static str])| {
        needs(old) && !needs(now) && fields.iter().all(|name| field(now, name) == field(old, name))
    };
    groups.iter().filter(|group| is_gone(group)).flat_map(|(_, fields)| fields.iter().copied()).collect()
}

/// Node ports go together, and only if none is new.
fn drops_node_ports(now: &Cursor<'_>, old: &Cursor<'_>) -> bool {
    let numbers = |spec: &Cursor<'_>| -> HashSet<i64> {
        spec.get("ports").items().map(|port| port.get("nodePort").int()).filter(|number| *number != 0).collect()
    };
    has_node_ports(old) && !has_node_ports(now) && numbers(now).is_subset(&numbers(old))
}
