//! What clients are told about services that are taken though something in them is ignored or on its way out.
//!
//! Source: k8s.io/kubernetes `pkg/api/service/warnings.go`, `pkg/registry/core/service/strategy.go`.

use fairlead_api::field::Path;
use fairlead_api::object::Object;

use super::validation::{HINTS, TOPOLOGY_MODE};
use crate::check::{Cursor, ip};

/// All warnings of a write; those of a write to the status are about addresses in it alone.
pub(super) fn service(object: &Object, old: Option<&Object>) -> Vec<String> {
    let status = Cursor::field(object, "status");
    let balancer = status.get("loadBalancer");
    let ingress = balancer.get("ingress");
    if old.is_some_and(|old| old.fields.get("status") != object.fields.get("status")) && !ingress.is_empty() {
        return ingress.items().filter_map(|each| ip::address_warning(each.path(), each.get("ip").text())).collect();
    }
    let spec = Cursor::field(object, "spec");
    let mut warnings = Vec::new();
    if object.annotations().any(|(name, _)| name == HINTS) {
        warnings.push(format!("annotation {HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"));
    }
    addresses(&spec, &mut warnings);
    types(&spec, &mut warnings);
    warnings
}

fn addresses(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    let (kind, external) = (spec.get("type"), spec.get("externalIPs"));
    let of_list = |list: &Cursor<'_>| -> Vec<String> {
        list.items().filter_map(|each| ip::address_warning(each.path(), each.text())).collect()
    };
    let is_headless = kind.text() == "ClusterIP" && spec.get("clusterIP").text() == "None";
    if !matches!(spec.get("clusterIP").text(), "" | "None") {
        warnings.extend(of_list(&spec.get("clusterIPs")));
    }
    if is_headless {
        for (is_ignored, field) in [
            (!spec.get("loadBalancerIP").text().is_empty(), "loadBalancerIP"),
            (!external.is_empty(), "externalIPs"),
            (spec.get("sessionAffinity").text() != "None", "SessionAffinity"),
        ] {
            if is_ignored {
                warnings.push(format!("spec.{field} is ignored for headless services"));
            }
        }
    }
    warnings.extend(of_list(&external));
    if !external.is_empty() && !is_headless && kind.text() != "ExternalName" {
        warnings.push("spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned());
    }
    let balancer = spec.get("loadBalancerIP");
    warnings.extend(ip::address_warning(balancer.path(), balancer.text()));
    for (at, range) in spec.get("loadBalancerSourceRanges").texts().enumerate() {
        let path = Path::new("spec").child("loadBalancerSourceRanges").index(at);
        warnings.extend(ip::network_warnings(&path, range));
    }
}

fn types(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    let is_name = spec.get("type").text() == "ExternalName";
    if is_name && !spec.get("externalIPs").is_empty() {
        warnings.push("spec.externalIPs is ignored when spec.type is \"ExternalName\"".to_owned());
    }
    if !is_name && !spec.get("externalName").text().is_empty() {
        warnings.push("spec.externalName is ignored when spec.type is not \"ExternalName\"".to_owned());
    }
    if spec.get("trafficDistribution").text() == "PreferClose" {
        warnings.push("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"".to_owned());
    }
}
