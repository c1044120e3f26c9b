//! What is wrong with a service.
//!
//! Addresses and their families are judged in `families`, affinity and traffic policies in `traffic`.
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateService`).

use std::collections::HashSet;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Object, Value};

use super::{families, is_headless, traffic};
use crate::check::{Cursor, go, ip, metadata, names, ports};
use crate::strategy::Errors;

pub(super) const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
pub(super) const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const BALANCERS_ONLY: &str = "may only be used when `type` is 'LoadBalancer'";

/// What is wrong with a service; `old` is the one before an update.
pub(super) fn service(object: &Object, old: Option<&Object>) -> Errors {
    let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
    let before = old.map(|old| Cursor::field(old, "spec"));
    topology(object, &mut errors);
    by_type(&spec, &mut errors);
    all_ports(&spec.get("ports"), &mut errors);
    metadata::labels(&spec.get("selector"), &mut errors);
    traffic::affinity(&spec, &mut errors);
    families::addresses(&spec, before.as_ref(), &mut errors);
    external_ips(&spec, before.as_ref(), &mut errors);
    let kind = spec.get("type");
    kind.required_one_of(&mut errors, &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"]);
    node_ports(&spec, &mut errors);
    source_ranges(object, old, &mut errors);
    let allocates = spec.get("allocateLoadBalancerNodePorts");
    match (kind.text() == "LoadBalancer", allocates.is_present()) {
        (false, true) => allocates.forbidden(&mut errors, BALANCERS_ONLY),
        // Upstream's path, without `spec`.
        (true, false) => errors.push(Error::required(&Path::new("allocateLoadBalancerNodePorts"), "")),
        _ => {}
    }
    traffic::balancer_class(&spec, None, &mut errors);
    traffic::policies(&spec, &mut errors);
    errors
}

fn topology(object: &Object, errors: &mut Errors) {
    let metadata = Cursor::field(object, "metadata");
    let annotations = metadata.get("annotations");
    let (hints, mode) = (annotations.key(HINTS), annotations.key(TOPOLOGY_MODE));
    if hints.is_present() && mode.is_present() && hints.text() != mode.text() {
        mode.invalid(errors, format!("must match annotations[{HINTS}] when both are specified"));
    }
}

fn by_type(spec: &Cursor<'_>, errors: &mut Errors) {
    let (kind, ports, addresses) = (spec.get("type"), spec.get("ports"), spec.get("clusterIPs"));
    if ports.is_empty() && !is_headless(spec) && kind.text() != "ExternalName" {
        ports.required(errors, "");
    }
    match kind.text() {
        kind @ ("LoadBalancer" | "NodePort") if is_headless(spec) => {
            let said = format!("may not be set to 'None' for {kind} services");
            errors.push(Error::invalid(&addresses.path().index(0), "None", said));
        }
        "ExternalName" => {
            for (field, is_set) in [
                (&addresses, !addresses.is_empty()),
                (&spec.get("ipFamilies"), !spec.get("ipFamilies").is_empty()),
                (&spec.get("ipFamilyPolicy"), spec.get("ipFamilyPolicy").is_present()),
            ] {
                if is_set {
                    field.forbidden(errors, "may not be set for ExternalName services");
                }
            }
            let name = spec.get("externalName");
            // A dot at the end says that the name is complete.
            match name.text().strip_suffix('.').unwrap_or(name.text()) {
                "" => name.required(errors, ""),
                text => errors.extend(
                    names::dns_subdomain(text, false).into_iter().map(|said| Error::invalid(name.path(), text, said)),
                ),
            }
        }
        _ => {}
    }
}

fn all_ports(all: &Cursor<'_>, errors: &mut Errors) {
    let mut known = HashSet::new();
    for port in all.items() {
        let name = port.get("name");
        match name.text() {
            "" if all.len() > 1 => name.required(errors, ""),
            "" => {}
            text => {
                name.invalid_each(errors, names::dns_label(text, false));
                if !known.insert(text.to_owned()) {
                    name.duplicate(errors);
                }
            }
        }
        ports::number(&port.get("port"), errors);
        ports::protocol(&port.get("protocol"), errors);
        ports::number_or_name(&port.get("targetPort"), errors);
        let protocol = port.get("appProtocol");
        if protocol.is_present() {
            protocol.invalid_each(errors, names::qualified(protocol.text()));
        }
    }
}

fn external_ips(spec: &Cursor<'_>, before: Option<&Cursor<'_>>, errors: &mut Errors) {
    let old = before.map(|before| before.get("externalIPs"));
    let stored: Vec<&str> = old.iter().flat_map(Cursor::texts).collect();
    for address in spec.get("externalIPs").items() {
        let complaints = errors.len();
        ip::old_address(address.path(), address.text(), &stored, errors);
        if errors.len() == complaints {
            ip::endpoint(address.path(), address.text(), errors);
        }
    }
}

/// A port as upstream's key for "seen before" prints.
fn shown_port(protocol: &str, port: i64) -> Value {
    go::structure([
        ("Name", "".into()),
        ("Protocol", protocol.into()),
        ("AppProtocol", Value::Null),
        ("Port", port.into()),
        ("TargetPort", 0i64.into()),
        ("NodePort", 0i64.into()),
    ])
}

fn node_ports(spec: &Cursor<'_>, errors: &mut Errors) {
    let ports = spec.get("ports");
    if spec.get("type").text() == "ClusterIP" {
        for port in ports.items().filter(|port| port.get("nodePort").int() != 0) {
            port.get("nodePort").forbidden(errors, "may not be used when `type` is 'ClusterIP'");
        }
    }
    let mut known = HashSet::new();
    for port in ports.items().filter(|port| port.get("nodePort").int() != 0) {
        let node_port = port.get("nodePort");
        if !known.insert((port.get("protocol").text().to_owned(), node_port.int())) {
            node_port.duplicate(errors);
        }
    }
    known.clear();
    for port in ports.items() {
        let (protocol, number) = (port.get("protocol").text().to_owned(), port.get("port").int());
        let shown = shown_port(&protocol, number);
        if !known.insert((protocol, number)) {
            errors.push(Error::duplicate(port.path(), shown));
        }
    }
}

/// Who may come in from outside: the field, or an annotation where that is empty.
fn source_ranges(object: &Object, old: Option<&Object>, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    let ranges = spec.get("loadBalancerSourceRanges");
    let is_balancer = spec.get("type").text() == "LoadBalancer";
    if !ranges.is_empty() {
        let path = spec.path().child("LoadBalancerSourceRanges");
        if !is_balancer {
            errors.push(Error::forbidden(&path, BALANCERS_ONLY));
        }
        let before = old.map(|old| Cursor::field(old, "spec"));
        let before = before.as_ref().map(|before| before.get("loadBalancerSourceRanges"));
        let stored: Vec<&str> = before.iter().flat_map(Cursor::texts).map(str::trim).collect();
        for (at, range) in ranges.texts().enumerate() {
            ip::old_network(&path.index(at), range.trim(), &stored, errors);
        }
        return;
    }
    let annotation = |object: &Object| {
        object.annotations().find(|(name, _)| *name == SOURCE_RANGES).map(|(_, value)| value.to_owned())
    };
    let Some(value) = annotation(object) else { return };
    let path = Path::new("metadata").child("annotations").key(SOURCE_RANGES);
    if !is_balancer {
        errors.push(Error::forbidden(&path, BALANCERS_ONLY));
    }
    if old.and_then(annotation).as_ref() != Some(&value) && !value.trim().is_empty() {
        for range in value.trim().split(',') {
            ip::old_network(&path, range.trim(), &[], errors);
        }
    }
}

/// What is wrong with the addresses that a balancer has reported.
pub(super) fn ingress(object: &Object, old: &Object, errors: &mut Errors) {
    let (status, before) = (Cursor::field(object, "status"), Cursor::field(old, "status"));
    let (balancer, before) = (status.get("loadBalancer"), before.get("loadBalancer"));
    let (all, before) = (balancer.get("ingress"), before.get("ingress"));
    if Cursor::field(object, "spec").get("type").text() != "LoadBalancer" && !all.is_empty() {
        all.forbidden(errors, "may only be used when `spec.type` is 'LoadBalancer'");
        return;
    }
    let before = before.value().as_list().unwrap_or_default();
    let stored: Vec<&str> = before.iter().filter_map(|each| each.at(&["ip"])?.as_str()).collect();
    for each in all.items() {
        let (address, mode, host) = (each.get("ip"), each.get("ipMode"), each.get("hostname"));
        let has_address = !address.text().is_empty();
        if has_address {
            ip::old_address(address.path(), address.text(), &stored, errors);
        }
        match (mode.is_present(), has_address) {
            (false, true) => mode.required(errors, "must be specified when `ip` is set"),
            (true, false) => mode.forbidden(errors, "may not be specified when `ip` is not set"),
            (true, true) => mode.one_of(errors, &["Proxy", "VIP"]),
            (false, false) => {}
        }
        if !host.text().is_empty() {
            host.invalid_each(errors, names::dns_subdomain(host.text(), false));
            if ip::parse(host.text()).is_some() {
                host.invalid(errors, "must be a DNS name, not an IP address");
            }
        }
    }
}
