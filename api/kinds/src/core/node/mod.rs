//! Node: a machine that runs pods, or has been asked to.
//!
//! Does not judge the annotations that were taints and avoided pods before 1.6: nothing reads them any more.
//! Source: k8s.io/kubernetes `pkg/registry/core/node/strategy.go`, `pkg/apis/core/v1/{defaults,conversion}.go`,
//! `pkg/printers/internalversion/printers.go`.

mod validation;

use std::collections::BTreeSet;

use fairlead_api::object::{Map, Object, Value};

use crate::check::{Cursor, ip, resources};
use crate::edit::map;
use crate::generic::{keep, remove};
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

#[derive(Debug)]
pub(crate) struct Node;

impl Strategy for Node {
    fn default(&self, object: &mut Object) {
        if let Some(spec) = map(&mut object.fields, "spec") {
            networks(spec);
        }
        let Some(status) = map(&mut object.fields, "status") else { return };
        for list in ["capacity", "allocatable"] {
            resources::round(status, list);
        }
        if status.get("allocatable").is_none()
            && let Some(capacity) = status.get("capacity").cloned()
        {
            status.insert("allocatable", capacity);
        }
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        remove(object, "spec", "configSource");
        remove(object, "status", "config");
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        let had = |part: &str, field: &str| old.fields.get(part).is_some_and(|part| part.at(&[field]).is_some());
        match context.part {
            Part::Main => {
                keep(object, old, "status");
                if !had("spec", "configSource") {
                    remove(object, "spec", "configSource");
                }
            }
            _ => {
                keep(object, old, "spec");
                if !had("status", "config") {
                    remove(object, "status", "config");
                }
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        validation::node(object)
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        // Upstream judges much of it twice.
        let mut errors = if context.part == Part::Main { validation::node(object) } else { Errors::new() };
        validation::changed(object, old, &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        let (spec, mut warnings) = (Cursor::field(object, "spec"), Vec::new());
        if spec.has("configSource") {
            warnings.push("spec.configSource: the feature is removed".to_owned());
        }
        if !spec.get("externalID").text().is_empty() {
            warnings.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }
        for network in spec.get("podCIDRs").items() {
            warnings.extend(ip::network_warnings(network.path(), network.text()));
        }
        warnings
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let info = status.get("nodeInfo");
        let known = |name: &str| match info.get(name).text() {
            "" => "<unknown>".to_owned(),
            text => text.to_owned(),
        };
        let mut kernel = known("kernelVersion");
        if !info.get("architecture").text().is_empty() {
            kernel = format!("{kernel} ({})", info.get("architecture").text());
        }
        vec![
            object.name().into(),
            readiness(&status, spec.get("unschedulable").truth()).into(),
            roles(object).into(),
            Cell::Age(object.creation_timestamp()),
            info.get("kubeletVersion").text().into(),
            address(&status, "InternalIP").into(),
            address(&status, "ExternalIP").into(),
            known("osImage").into(),
            kernel.into(),
            known("containerRuntimeVersion").into(),
        ]
    }
}

/// The first of `podCIDRs` is `podCIDR`, which counts where an old client set only that.
fn networks(spec: &mut Map) {
    let first = spec.texts("podCIDRs").next().unwrap_or_default();
    match spec.text("podCIDR").unwrap_or_default() {
        single if single == first => {}
        "" => {
            let first = first.to_owned();
            spec.insert("podCIDR", first);
        }
        single => {
            let all = vec![Value::from(single)];
            spec.insert("podCIDRs", all);
        }
    }
}

fn readiness(status: &Cursor<'_>, is_cordoned: bool) -> String {
    let conditions = status.get("conditions");
    let ready = conditions.items_by("type").filter(|(kind, _)| *kind == "Ready").last();
    let ready = match ready.map(|(_, condition)| condition.get("status").text() == "True") {
        Some(true) => "Ready",
        Some(false) => "NotReady",
        None => "Unknown",
    };
    if is_cordoned { format!("{ready},SchedulingDisabled") } else { ready.to_owned() }
}

fn roles(object: &Object) -> String {
    let role = |(key, value)| match key {
        "kubernetes.io/role" => Some(value),
        key => str::strip_prefix(key, "node-role.kubernetes.io/"),
    };
    let roles: BTreeSet<&str> = object.labels().filter_map(role).filter(|role| !role.is_empty()).collect();
    if roles.is_empty() { "<none>".to_owned() } else { Vec::from_iter(roles).join(",") }
}

fn address(status: &Cursor<'_>, kind: &str) -> String {
    let addresses = status.get("addresses");
    let found = addresses.items_by("type").find(|(each, _)| *each == kind);
    found.map_or("<none>".to_owned(), |(_, address)| address.get("address").text().to_owned())
}

#[cfg(test)]
mod node_test;
