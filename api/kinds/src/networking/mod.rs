//! networking.k8s.io: ways in from outside, who may talk to whom, and the addresses of services.

pub(crate) mod ingress;
pub(crate) mod ingress_class;
pub(crate) mod ip_address;
pub(crate) mod network_policy;
pub(crate) mod service_cidr;
