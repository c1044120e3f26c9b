//! The endpoints of a Service, from its pods and their nodes.

use fairlead_client::typed::Cached;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Pod, Service};
use fairlead_typed::discovery_v1::{Endpoint, EndpointConditions, ForNode, ForZone};

use crate::endpoints::packing::Desired;
use crate::endpoints::{HEADLESS_LABEL, backends};

pub(super) const MANAGER: &str = "endpointslice-controller.k8s.io";
pub(super) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

pub(super) fn desired(
    service: &Service,
    pods: &[Cached<Pod>],
    find_node: impl Fn(&str) -> Option<Cached<Node>>,
) -> Desired {
    let mut desired = Desired::new(service, MANAGER);
    let mut labels = desired.template.metadata_mut().labels_mut();
    if backends::is_headless(service) {
        labels.insert(HEADLESS_LABEL, "");
    } else {
        labels.remove(HEADLESS_LABEL);
    }
    let families = backends::families(service);
    for pod in pods {
        let node = find_node(pod.spec().node_name());
        // The pod of a deleted node is about to be collected.
        if node.is_none() && !service.spec().publish_not_ready_addresses() {
            continue;
        }
        let zone = node.as_ref().and_then(|node| node.label(ZONE_LABEL)).filter(|zone| !zone.is_empty());
        for &family in &families {
            if let Some(address) = backends::address(pod, family) {
                desired.add(
                    family,
                    backends::ports(service, pod),
                    endpoint(service, pod, zone).with_addresses([address]),
                );
            }
        }
    }
    families.into_iter().for_each(|family| desired.keep_placeholder(family));
    desired
}

fn endpoint(service: &Service, pod: &Pod, zone: Option<&str>) -> Endpoint {
    let (serving, terminating) = (pod.is_ready(), pod.is_terminating());
    let ready = service.spec().publish_not_ready_addresses() || (serving && !terminating);
    let conditions =
        EndpointConditions::default().with_ready(ready).with_serving(serving).with_terminating(terminating);
    let mut endpoint = Endpoint::default().with_conditions(conditions).with_target_ref(backends::reference(pod));
    let distribution = service.spec().traffic_distribution().filter(|_| ready);
    if let Some(hostname) = backends::hostname(service, pod) {
        endpoint.set_hostname(hostname);
    }
    if let Some(zone) = zone {
        endpoint.set_zone(zone);
        // Proxies fall back from the node to the zone.
        if matches!(distribution, Some("PreferClose" | "PreferSameZone" | "PreferSameNode")) {
            endpoint.hints_mut().set_for_zones([ForZone::default().with_name(zone)]);
        }
    }
    let node = pod.spec().node_name();
    if !node.is_empty() {
        endpoint.set_node_name(node);
        if distribution == Some("PreferSameNode") {
            endpoint.hints_mut().set_for_nodes([ForNode::default().with_name(node)]);
        }
    }
    endpoint
}
