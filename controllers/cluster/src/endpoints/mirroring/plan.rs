//! The slice endpoints that correspond to an Endpoints object.

use std::net::IpAddr;

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{EndpointAddress, Endpoints};
use fairlead_typed::discovery_v1::{Endpoint, EndpointConditions};

use crate::endpoints::TRIGGER_TIME_ANNOTATION;
use crate::endpoints::backends::{Family, Port, sorted};
use crate::endpoints::packing::Desired;

pub(super) const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const UNMIRRORED_ANNOTATIONS: [&str; 2] = [TRIGGER_TIME_ANNOTATION, "kubectl.kubernetes.io/last-applied-configuration"];

pub(super) fn is_mirrored(endpoints: &Endpoints) -> bool {
    endpoints.label("endpointslice.kubernetes.io/skip-mirror") != Some("true")
        && endpoints.annotation("control-plane.alpha.kubernetes.io/leader").is_none()
        && !endpoints.is_terminating()
}

/// Also returns the reason and message of a warning for each kind of address that was left out.
pub(super) fn desired(endpoints: &Endpoints, max_per_subset: usize) -> (Desired, Vec<(&'static str, String)>) {
    let mut desired = Desired::new(endpoints, MANAGER);
    let annotations = endpoints.metadata().annotations().iter();
    desired
        .template
        .metadata_mut()
        .set_annotations(annotations.filter(|(key, _)| !UNMIRRORED_ANNOTATIONS.contains(key)));
    let (mut invalid, mut excess) = (0, 0);
    for subset in endpoints.subsets() {
        let ports = sorted(subset.ports().iter().map(Port::from_subset));
        let ready = subset.addresses().iter().map(|address| (address, true));
        let mut added = 0;
        for (address, is_ready) in ready.chain(subset.not_ready_addresses().iter().map(|address| (address, false))) {
            match address.ip().parse::<IpAddr>() {
                Err(_) => invalid += 1,
                Ok(_) if added == max_per_subset => excess += 1,
                Ok(ip) => {
                    added += 1;
                    desired.add(Family::of(ip), ports.clone(), endpoint(address, ip, is_ready));
                }
            }
        }
    }
    let mut warnings = Vec::new();
    if invalid > 0 {
        let message = format!("Skipped {invalid} invalid IP addresses when mirroring to EndpointSlices");
        warnings.push(("InvalidIPAddress", message));
    }
    if excess > 0 {
        let message = format!(
            "A max of {max_per_subset} addresses can be mirrored to EndpointSlices per Endpoints subset. {excess} \
             addresses were skipped"
        );
        warnings.push(("TooManyAddressesToMirror", message));
    }
    (desired, warnings)
}

fn endpoint(address: &EndpointAddress, ip: IpAddr, is_ready: bool) -> Endpoint {
    let conditions = EndpointConditions::default().with_ready(is_ready);
    let mut endpoint = Endpoint::default().with_addresses([ip.to_string()]).with_conditions(conditions);
    if let Some(target) = address.target_ref() {
        endpoint.set_target_ref(target.clone());
    }
    if let Some(node) = address.node_name() {
        endpoint.set_node_name(node);
    }
    if !address.hostname().is_empty() {
        endpoint.set_hostname(address.hostname());
    }
    endpoint
}
