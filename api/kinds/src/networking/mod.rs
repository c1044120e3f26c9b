//! networking.k8s.io: ways in from outside, who may talk to whom, and the addresses of services.

mod ingress;
mod ingress_class;
mod ip_address;
mod network_policy;
mod service_cidr;

use crate::strategy::{Strategy, Writes};

const WRITES: Writes = Writes { create_on_update: false, unconditional_update: true };

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "ingresses" => &ingress::Ingress,
        "ingressclasses" => &ingress_class::IngressClass,
        "ipaddresses" => &ip_address::IpAddress,
        "networkpolicies" => &network_policy::NetworkPolicy,
        "servicecidrs" => &service_cidr::ServiceCidr,
        _ => return None,
    })
}
