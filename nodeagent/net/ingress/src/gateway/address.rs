//! Decides where each Gateway is served. No I/O.
//!
//! Gateways share the nodes' addresses as long as their listeners are distinct, which is when the Gateway API allows merging. Any
//! other gets a Service of type LoadBalancer. That Service's node ports are unique in the cluster, so the proxy listens on those,
//! and its endpoints are the nodes.

use fairlead_api::object::Object;
use fairlead_client::typed::{Cached, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;

use super::listener::unsupported;
use super::objects::{Address, GatewaySpec, ListenerSpec, Parsed};

pub(super) const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
pub(super) const MANAGER: &str = "fairlead-gateways";

pub(super) enum Placement {
    Nodes,
    /// `None` until it has been created.
    Service(Option<Cached<Service>>),
}

/// Whether a Service is a Gateway's.
pub(crate) fn is_managed(service: &Service) -> bool {
    service.label(MANAGER_LABEL) == Some(MANAGER)
}

pub(super) fn service_name(gateway: &Object) -> String {
    format!("gateway-{:.40}-{:.8}", gateway.name().replace('.', "-"), gateway.uid())
}

impl GatewaySpec {
    pub(super) fn static_addresses(&self) -> impl Iterator<Item = &Address> {
        self.addresses.iter().filter(|address| !address.value.is_empty())
    }

    pub(super) fn supported_listeners(&self) -> impl Iterator<Item = &ListenerSpec> {
        self.listeners.iter().filter(|listener| ["HTTP", "HTTPS", "TLS"].contains(&listener.protocol.as_str()))
    }
}

/// Places Gateways, which are sorted oldest first. One that has a Service keeps it, so that its address does not change, and
/// its routes do not appear on the nodes' addresses when another Gateway is deleted.
pub(super) fn place(gateways: &[Parsed<GatewaySpec>], services: &Lister<Service>) -> Vec<Placement> {
    let (mut shared, mut placements) = (Vec::<&ListenerSpec>::new(), Vec::new());
    for Parsed { object, spec } in gateways {
        let service = services.named(object.namespace(), &service_name(object)).filter(|it| is_managed(it));
        let collides = |new: &ListenerSpec| {
            shared.iter().any(|old| {
                old.port == new.port
                    && (old.hostname == new.hostname || (old.protocol == "HTTP") != (new.protocol == "HTTP"))
            })
        };
        if service.is_some() || spec.static_addresses().next().is_some() || spec.supported_listeners().any(collides) {
            placements.push(Placement::Service(service));
        } else {
            shared.extend(spec.supported_listeners().filter(|_| unsupported(spec).is_none()));
            placements.push(Placement::Nodes);
        }
    }
    placements
}

impl Placement {
    /// The port on which nodes serve a listener's port, once it is known.
    pub(super) fn local_port(&self, port: u16) -> Option<u16> {
        let Placement::Service(service) = self else { return Some(port) };
        let found = service.as_ref()?.spec().ports().iter().find(|each| each.port() == i64::from(port))?;
        u16::try_from(found.node_port()).ok().filter(|number| *number != 0)
    }
}

/// The load balancer's addresses. Without any, and unless one was `requested`, the cluster IP.
pub(super) fn addresses(service: &Service, requested: Option<&str>) -> Vec<String> {
    let assigned = service.status().load_balancer().ingress().iter().map(|each| each.ip());
    let mut addresses: Vec<_> = assigned.filter(|ip| !ip.is_empty()).collect();
    if addresses.is_empty() {
        addresses.push(service.spec().cluster_ip());
    }
    addresses.into_iter().filter(|ip| requested.is_none_or(|wanted| wanted == *ip)).map(str::to_owned).collect()
}
