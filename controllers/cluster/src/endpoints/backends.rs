//! How a pod serves a Service: its address, ports and hostname.

use std::net::IpAddr;

use fairlead_typed::IntOrString;
use fairlead_typed::core_v1::{self, ObjectReference, Pod, Service, ServicePort};
use fairlead_typed::discovery_v1;

/// An IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Family {
    V4,
    V6,
}

impl Family {
    pub(super) fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { Family::V4 } else { Family::V6 }
    }

    pub(super) fn named(name: &str) -> Option<Family> {
        [Family::V4, Family::V6].into_iter().find(|family| family.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Family::V4 => "IPv4",
            Family::V6 => "IPv6",
        }
    }
}

/// A port of an endpoint, in a form that can be sorted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    name: String,
    protocol: String,
    number: i64,
    app_protocol: Option<String>,
}

impl Port {
    fn new(name: &str, protocol: &str, number: i64, app_protocol: Option<&str>) -> Port {
        Port { name: name.into(), protocol: protocol.into(), number, app_protocol: app_protocol.map(Into::into) }
    }

    pub(super) fn from_slice(port: &discovery_v1::EndpointPort) -> Port {
        Port::new(
            port.name().unwrap_or(""),
            port.protocol().unwrap_or(""),
            port.port().unwrap_or(0),
            port.app_protocol(),
        )
    }

    pub(super) fn from_subset(port: &core_v1::EndpointPort) -> Port {
        Port::new(port.name(), port.protocol(), port.port(), port.app_protocol())
    }

    pub(super) fn for_slice(&self) -> discovery_v1::EndpointPort {
        let mut port = discovery_v1::EndpointPort::default().with_name(&self.name).with_protocol(&self.protocol);
        if let Some(app_protocol) = &self.app_protocol {
            port.set_app_protocol(app_protocol);
        }
        port.with_port(self.number)
    }

    pub(super) fn for_subset(&self) -> core_v1::EndpointPort {
        let mut port = core_v1::EndpointPort::default().with_name(&self.name).with_protocol(&self.protocol);
        if let Some(app_protocol) = &self.app_protocol {
            port.set_app_protocol(app_protocol);
        }
        port.with_port(self.number)
    }
}

/// Ports in the order in which sets of them are compared.
pub(super) fn sorted(ports: impl Iterator<Item = Port>) -> Vec<Port> {
    let mut ports: Vec<Port> = ports.collect();
    ports.sort();
    ports
}

/// Whether the controllers choose the Service's backends.
pub(super) fn selects_pods(service: &Service) -> bool {
    service.spec().type_() != "ExternalName" && !service.spec().selector().is_empty()
}

pub(super) fn is_headless(service: &Service) -> bool {
    matches!(service.spec().cluster_ip(), "" | "None")
}

/// The Service's IP families, the primary one first; both if it specifies none.
pub(super) fn families(service: &Service) -> Vec<Family> {
    let declared: Vec<Family> = service.spec().ip_families().iter().filter_map(Family::named).collect();
    match service.spec().cluster_ip().parse() {
        _ if !declared.is_empty() => declared,
        Ok(address) => vec![Family::of(address)],
        Err(_) => vec![Family::V4, Family::V6],
    }
}

/// The pod's address in a family, in canonical form. A finished pod has none, as another pod may have it by then.
pub(super) fn address(pod: &Pod, family: Family) -> Option<String> {
    let texts = pod.status().pod_ips().iter().map(|each| each.ip()).chain([pod.status().pod_ip()]);
    let address = texts.filter_map(|text| text.parse::<IpAddr>().ok()).find(|each| Family::of(*each) == family)?;
    (!pod.is_finished()).then(|| address.to_string())
}

/// The Service's ports that the pod has.
pub(super) fn ports(service: &Service, pod: &Pod) -> Vec<Port> {
    let resolve = |port: &ServicePort| {
        Some(Port::new(port.name(), port.protocol(), target_port(port, pod)?, port.app_protocol()))
    };
    sorted(service.spec().ports().iter().filter_map(resolve))
}

fn target_port(port: &ServicePort, pod: &Pod) -> Option<i64> {
    let name = match port.target_port() {
        None => return Some(port.port()),
        Some(IntOrString::Int(number)) => return Some(number),
        Some(IntOrString::String(name)) => name,
    };
    let sidecars = pod.spec().init_containers().iter().filter(|container| container.is_sidecar());
    let mut declared = pod.spec().containers().iter().chain(sidecars).flat_map(|container| container.ports());
    declared.find(|each| each.name() == name && each.protocol() == port.protocol()).map(|each| each.container_port())
}

/// The pod's hostname, if it is in the Service's subdomain.
pub(super) fn hostname<'a>(service: &Service, pod: &'a Pod) -> Option<&'a str> {
    Some(pod.spec().hostname()).filter(|name| !name.is_empty() && pod.spec().subdomain() == service.name())
}

pub(super) fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference::default()
        .with_kind("Pod")
        .with_namespace(pod.namespace())
        .with_name(pod.name())
        .with_uid(pod.uid())
}
