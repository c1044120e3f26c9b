//! The records of one Service, as the Kubernetes DNS specification defines them. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_client::typed::Cached;
use fairlead_services::{IMPORT_LABEL, SOURCE_CLUSTER_LABEL, Unreachable};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use fairlead_typed::discovery_v1::EndpointSlice;

use crate::wire;

/// The domain of multi-cluster Services (KEP-1645).
pub(crate) const CLUSTERSET: &str = "clusterset.local";

/// A record's data. Names are lowercase and have no final dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Record {
    Address(IpAddr),
    Alias(String),
    Pointer(String),
    /// A pointer to the dashed address of an endpoint that has no hostname.
    DashedPointer {
        target: String,
        is_headless: bool,
    },
    Service {
        port: u16,
        target: String,
    },
    Text(&'static str),
    NameServer,
    StartOfAuthority,
}

impl Record {
    pub(crate) fn kind(&self) -> u16 {
        match self {
            Record::Address(IpAddr::V4(_)) => wire::A,
            Record::Address(IpAddr::V6(_)) => wire::AAAA,
            Record::Alias(_) => wire::CNAME,
            Record::Pointer(_) | Record::DashedPointer { .. } => wire::PTR,
            Record::Service { .. } => wire::SRV,
            Record::Text(_) => wire::TXT,
            Record::NameServer => wire::NS,
            Record::StartOfAuthority => wire::SOA,
        }
    }
}

/// Records by name.
#[derive(Debug, Default)]
pub(crate) struct Records(pub(crate) BTreeMap<String, BTreeSet<Record>>);

impl Records {
    /// Skips a record with a name that DNS cannot carry, which the API does not rule out.
    pub(crate) fn add(&mut self, name: &str, record: Record) {
        let target = match &record {
            Record::Alias(target) | Record::Pointer(target) => target,
            Record::DashedPointer { target, .. } | Record::Service { target, .. } => target,
            _ => name,
        };
        if wire::is_valid_name(name) && wire::is_valid_name(target) {
            self.0.entry(name.into()).or_default().insert(record);
        } else {
            tracing::warn!(name, target, "skipping a DNS record with an invalid name");
        }
    }

    /// Adds the SRV record of a port under the Service's name and, if the port has a name, under that.
    fn add_port(&mut self, service: &str, port_name: &str, protocol: &str, port: i64, target: &str) {
        let Ok(port) = u16::try_from(port) else { return };
        let record = Record::Service { port, target: target.into() };
        if !port_name.is_empty() {
            let protocol = if protocol.is_empty() { "tcp".into() } else { protocol.to_ascii_lowercase() };
            self.add(&format!("_{port_name}._{protocol}.{service}"), record.clone());
        }
        self.add(service, record);
    }
}

pub(crate) fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let nibbles = address.octets().map(|byte| format!("{:x}.{:x}.", byte & 15, byte >> 4));
            nibbles.into_iter().rev().chain(["ip6.arpa".into()]).collect()
        }
    }
}

/// A headless Service's own name leaves out the unreachable endpoints while others remain. With `publishNotReadyAddresses` it
/// does not, because peers find each other by it.
pub(crate) fn of_service(
    domain: &str,
    service: &Service,
    slices: &[Cached<EndpointSlice>],
    unreachable: &Unreachable,
) -> Records {
    let (mut records, spec) = (Records::default(), service.spec());
    let import = service.label(IMPORT_LABEL);
    let name = match import {
        Some(import) => format!("{import}.{}.svc.{CLUSTERSET}", service.namespace()),
        None => format!("{}.{}.svc.{domain}", service.name(), service.namespace()),
    };
    if spec.type_() == "ExternalName" {
        records.add(&name, Record::Alias(spec.external_name().trim_end_matches('.').to_ascii_lowercase()));
        return records;
    }
    let is_headless = spec.cluster_ip() == "None";
    for address in spec.cluster_ips().iter().chain([spec.cluster_ip()]).filter_map(|ip| ip.parse().ok()) {
        records.add(&name, Record::Address(address));
        records.add(&reverse_name(address), Record::Pointer(name.clone()));
        for port in spec.ports() {
            records.add_port(&name, port.name(), port.protocol(), port.port(), &name);
        }
    }
    let is_reachable = |ip: &str| ip.parse().is_ok_and(|ip: IpAddr| ip.is_ipv4() && !unreachable.contains(ip));
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints());
    let may_avoid = !spec.publish_not_ready_addresses()
        && endpoints.any(|it| it.conditions().ready() != Some(false) && it.addresses().iter().any(is_reachable));
    for slice in slices.iter().filter(|_| is_headless || import.is_none()) {
        // Host names repeat from cluster to cluster.
        let cluster = import.and(slice.label(SOURCE_CLUSTER_LABEL));
        let parent = cluster.map_or_else(|| name.clone(), |cluster| format!("{cluster}.{name}"));
        let ready = slice
            .endpoints()
            .iter()
            .filter(|endpoint| endpoint.conditions().ready() != Some(false) || spec.publish_not_ready_addresses());
        for endpoint in ready {
            for address in endpoint.addresses().iter().filter_map(|ip| ip.parse::<IpAddr>().ok()) {
                let dashed = format!("{}.{parent}", address.to_string().replace(['.', ':'], "-"));
                let named = endpoint.hostname().filter(|host| !host.is_empty()).map(|host| format!("{host}.{parent}"));
                let host = named.as_ref().unwrap_or(&dashed);
                records.add(&dashed, Record::Address(address));
                records.add(host, Record::Address(address));
                if import.is_none() {
                    let unnamed = || Record::DashedPointer { target: dashed.clone(), is_headless };
                    records.add(&reverse_name(address), named.clone().map_or_else(unnamed, Record::Pointer));
                }
                if is_headless && !(may_avoid && unreachable.contains(address)) {
                    records.add(&name, Record::Address(address));
                    for (port, number) in slice.ports().iter().filter_map(|port| Some((port, port.port()?))) {
                        let (port_name, protocol) = (port.name().unwrap_or(""), port.protocol().unwrap_or(""));
                        records.add_port(&name, port_name, protocol, number, host);
                    }
                }
            }
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use fairlead_harness::parse;

    use super::*;

    #[test]
    fn a_headless_service_leaves_out_unreachable_endpoints_while_others_remain() {
        let slice: EndpointSlice =
            parse("addressType: IPv4\nendpoints: [{addresses: [10.1.1.2], hostname: a}, {addresses: [10.1.2.2]}]");
        let count = |name: &str, spec: &str, last: u8| {
            let service = parse(&format!("metadata: {{name: db, namespace: ns}}\nspec: {{clusterIP: None, {spec}}}"));
            let unreachable = Unreachable::from_iter(Some([10, 1, 1, 0].into()..=[10, 1, last, 255].into()));
            of_service("test", &service, &[slice.clone().into()], &unreachable).0[name].len()
        };
        assert_eq!(count("db.ns.svc.test", "", 1), 1);
        assert_eq!(count("a.db.ns.svc.test", "", 1), 1);
        assert_eq!(count("db.ns.svc.test", "", 2), 2);
        assert_eq!(count("db.ns.svc.test", "publishNotReadyAddresses: true", 1), 2);
    }
}
