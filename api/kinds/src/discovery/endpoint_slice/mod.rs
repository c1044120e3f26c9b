//! EndpointSlice: some of the places where a service's pods listen.
//!
//! Source: k8s.io/kubernetes `pkg/registry/discovery/endpointslice/strategy.go`, `pkg/apis/discovery/v1/defaults.go`,
//! `pkg/printers/internalversion/printers.go`.

mod validation;

use std::collections::HashSet;

use fairlead_api::object::{Map, Object};

use crate::check::{Cursor, ip, names};
use crate::core::endpoints::first_of;
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGERS: [&str; 2] = ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];
const HOSTNAME: &str = "kubernetes.io/hostname";
const SHOWN_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct EndpointSlice;

impl Strategy for EndpointSlice {
    /// It rises with the labels too.
    fn generation(&self) -> Generation {
        Generation::Own
    }

    fn default(&self, object: &mut Object) {
        for port in object.fields.maps_mut("ports") {
            edit::fill(port, "name", "");
            edit::fill(port, "protocol", "TCP");
        }
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.set_generation(1);
        drop_topology(object, &HashSet::new());
    }

    fn prepare_update(&self, _: &Context<'_>, object: &mut Object, old: &Object) {
        let labels = |object: &Object| object.metadata().and_then(|metadata| metadata.get("labels")).cloned();
        let is_same = edit::same(labels(object).as_ref(), labels(old).as_ref())
            && ["addressType", "endpoints", "ports"]
                .iter()
                .all(|name| edit::same(object.fields.get(name), old.fields.get(name)));
        object.set_generation(old.generation() + i64::from(!is_same));
        if !edit::same(object.fields.get("endpoints"), old.fields.get("endpoints")) {
            let endpoints = old.fields.list("endpoints");
            drop_topology(object, &endpoints.iter().filter_map(|each| topology_node(each.as_map()?)).collect());
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        validation::slice(object, None)
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = validation::slice(object, Some(old));
        Cursor::field(object, "addressType").immutable(&mut errors, &Cursor::field(old, "addressType"));
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        if old.is_none() && Cursor::field(object, "addressType").text() == "FQDN" {
            warnings.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
        }
        if !object.labels().any(|(name, value)| name == MANAGED_BY && MANAGERS.contains(&value)) {
            for endpoint in Cursor::field(object, "endpoints").items() {
                let addresses = endpoint.get("addresses");
                warnings.extend(addresses.items().filter_map(|each| ip::address_warning(each.path(), each.text())));
            }
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (ports, endpoints) = (Cursor::field(object, "ports"), Cursor::field(object, "endpoints"));
        let ports: Vec<String> = ports.items().map(|port| shown_port(&port)).collect();
        let addresses: Vec<String> = endpoints
            .items()
            .flat_map(|endpoint| endpoint.get("addresses").texts().map(str::to_owned).collect::<Vec<_>>())
            .collect();
        vec![
            object.name().into(),
            Cursor::field(object, "addressType").text().into(),
            some(&ports).into(),
            some(&addresses).into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn shown_port(port: &Cursor<'_>) -> String {
    match (port.has("port"), port.has("name")) {
        (true, _) => port.get("port").int().to_string(),
        (false, true) => port.get("name").text().to_owned(),
        (false, false) => "*".to_owned(),
    }
}

fn some(all: &[String]) -> String {
    match first_of(&all[..all.len().min(SHOWN_MAX)], all.len()) {
        text if text.is_empty() => "<unset>".to_owned(),
        text => text,
    }
}

/// The node that an endpoint of an older version names by a label.
fn topology_node(endpoint: &Map) -> Option<&str> {
    endpoint.get("deprecatedTopology")?.as_map()?.text(HOSTNAME).filter(|name| !name.is_empty())
}

/// Labels are no longer written; a node that was known by one gets its field.
fn drop_topology(object: &mut Object, known: &HashSet<&str>) {
    for endpoint in object.fields.maps_mut("endpoints") {
        let node = topology_node(endpoint)
            .filter(|node| known.contains(node) && names::dns_subdomain(node, false).is_empty())
            .map(str::to_owned);
        if let Some(node) = node {
            edit::fill(endpoint, "nodeName", node);
        }
        endpoint.remove("deprecatedTopology");
    }
}

#[cfg(test)]
mod endpoint_slice_test;
