//! Services across clusters (KEP-1645): which members take part, and what each exports and imports. No I/O.
//!
//! A member writes a SharedService into its namespace on the hub. The hub checks it and copies it into [`NAMESPACE`], which the
//! members of the ClusterSet read. Each of them derives a Service and EndpointSlices, so its Service proxy needs no change.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use fairlead_federation_api::short_hash;
use fairlead_services::{IMPORT_LABEL, SOURCE_CLUSTER_LABEL};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Service, ServicePort};
use fairlead_typed::discovery_v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::kinds::ServiceExport;

pub(crate) const NAMESPACE: &str = "fairlead-clusterset";
/// The type of the ClusterProfile's condition.
pub(crate) const CONDITION: &str = "ClusterSet";
/// Of one Service in one cluster. Each has up to 100 endpoints by default.
const SLICES_MAX: usize = 50;
const NODES_MAX: usize = 5_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Network {
    pub(crate) pods: String,
    pub(crate) services: String,
    pub(crate) nodes: Vec<Peer>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) address: Ipv4Addr,
    pub(crate) pods: String,
    /// Its WireGuard public key, or empty.
    pub(crate) key: String,
}

impl Network {
    fn ranges(&self) -> Option<[Ipv4Net; 2]> {
        Some([self.pods.parse().ok()?, self.services.parse().ok()?])
    }

    /// Why this network cannot be connected to `other`.
    fn clash(&self, other: &Network) -> Option<String> {
        let (ours, theirs) = (self.ranges()?, other.ranges()?);
        for (kind, range) in ["pod", "Service"].into_iter().zip(ours) {
            if let Some(rival) = theirs.iter().find(|rival| rival.contains(&range) || range.contains(*rival)) {
                return Some(format!("its {kind} range {range} overlaps {rival}"));
            }
            if let Some(node) = other.nodes.iter().find(|node| range.contains(&node.address)) {
                return Some(format!("its {kind} range {range} contains the node {}", node.address));
            }
        }
        let inside = self.nodes.iter().find(|node| theirs.iter().any(|range| range.contains(&node.address)))?;
        Some(format!("its node {} is inside a range", inside.address))
    }

    /// The value for this cluster in the nodes' ConfigMap. Routes outside its own range are left out.
    pub(crate) fn routes(&self) -> String {
        let Some([own, _]) = self.ranges() else { return String::new() };
        let line = |node: &Peer| {
            let pods = node.pods.parse::<Ipv4Net>().ok().filter(|pods| own.contains(pods))?;
            let key = Some(&*node.key).filter(|key| key.len() <= 44 && !key.contains(char::is_whitespace))?;
            Some(format!("{pods} {} {key}\n", node.address))
        };
        self.nodes.iter().take(NODES_MAX).filter_map(line).collect()
    }
}

/// Admits the members in their order, and gives the reason for each that clashes with an earlier one.
pub(crate) fn admit(members: &[(String, Network)]) -> BTreeMap<String, Result<Network, String>> {
    let mut verdicts = BTreeMap::<String, Result<Network, String>>::new();
    for (name, network) in members {
        let clash =
            verdicts.iter().find_map(|(other, it)| Some(format!("{} of {other}", network.clash(it.as_ref().ok()?)?)));
        let problem = network.ranges().map_or_else(|| Some("its ranges are not IPv4 CIDRs".into()), |_| clash);
        verdicts.insert(name.clone(), problem.map_or_else(|| Ok(network.clone()), Err));
    }
    verdicts
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Port {
    name: String,
    protocol: String,
    port: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    app_protocol: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Slice {
    ports: Vec<Port>,
    /// The ready addresses, each with its host name or an empty string.
    endpoints: BTreeMap<Ipv4Addr, String>,
}

/// One cluster's export of a Service: the spec of a SharedService.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Export {
    /// Set by the hub.
    pub(crate) cluster: String,
    pub(crate) created: i64,
    pub(crate) headless: bool,
    pub(crate) ports: Vec<Port>,
    pub(crate) session_affinity: String,
    pub(crate) exported_labels: BTreeMap<String, String>,
    pub(crate) exported_annotations: BTreeMap<String, String>,
    slices: Vec<Slice>,
}

fn port(name: &str, protocol: &str, port: i64, app_protocol: Option<&str>) -> Port {
    Port { name: name.into(), protocol: protocol.into(), port, app_protocol: app_protocol.map(Into::into) }
}

impl Export {
    pub(crate) fn of<'a>(
        export: &ServiceExport,
        service: &Service,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) -> Export {
        let slice = |slice: &EndpointSlice| {
            let ports = slice.ports().iter();
            let ports = ports.filter_map(|it| Some(port(it.name().unwrap_or(""), it.protocol()?, it.port()?, None)));
            let ready = slice.endpoints().iter().filter(|it| it.conditions().ready() != Some(false));
            let endpoints = ready
                .filter_map(|it| Some((it.addresses().first()?.parse().ok()?, it.hostname().unwrap_or("").into())));
            Slice { ports: ports.collect(), endpoints: endpoints.collect() }
        };
        let spec = service.spec();
        Export {
            created: export.creation_timestamp().map_or(0, |time| time.seconds),
            headless: spec.cluster_ip() == "None",
            ports: spec.ports().iter().map(|it| port(it.name(), it.protocol(), it.port(), it.app_protocol())).collect(),
            session_affinity: spec.session_affinity().into(),
            slices: slices.map(slice).filter(|slice| !slice.endpoints.is_empty()).take(SLICES_MAX).collect(),
            ..crate::kinds::spec(export)
        }
    }

    /// What the hub passes on: only endpoints among the member's own pods, and none while it is lost.
    pub(crate) fn checked(mut self, cluster: &str, network: &Network, is_lost: bool) -> Export {
        let pods = network.ranges().map(|[pods, _]| pods).filter(|_| !is_lost);
        self.slices.truncate(SLICES_MAX);
        self.slices.retain_mut(|slice| {
            slice.endpoints.retain(|address, _| pods.is_some_and(|pods| pods.contains(address)));
            !slice.endpoints.is_empty()
        });
        Export { cluster: cluster.into(), ..self }
    }

    /// The oldest export with the ports of all, and the reason of a conflict between them.
    pub(crate) fn merge(exports: &[Export]) -> Option<(Export, Option<&'static str>)> {
        let mut by_age = Vec::from_iter(exports);
        by_age.sort_by_key(|export| (export.created, &export.cluster));
        let oldest = *by_age.first()?;
        let (mut merged, mut conflict) = (oldest.clone(), None);
        for export in by_age {
            for new in &export.ports {
                let collides = |old: &Port| {
                    (old.name == new.name || old.name.is_empty() || new.name.is_empty())
                        || (old.port, &old.protocol) == (new.port, &new.protocol)
                };
                if !merged.ports.iter().any(collides) {
                    merged.ports.push(new.clone());
                }
            }
            let has_other_ports =
                export.ports.len() != oldest.ports.len() || export.ports.iter().any(|it| !oldest.ports.contains(it));
            let differences = [
                (export.headless != oldest.headless, "TypeConflict"),
                (has_other_ports, "PortConflict"),
                (export.session_affinity != oldest.session_affinity, "SessionAffinityConflict"),
                (export.exported_labels != oldest.exported_labels, "LabelsConflict"),
                (export.exported_annotations != oldest.exported_annotations, "AnnotationsConflict"),
            ];
            conflict = conflict.or(differences.iter().find(|(differs, _)| *differs).map(|(_, reason)| *reason));
        }
        Some((merged, conflict))
    }

    pub(crate) fn derived_service(&self, namespace: &str, name: &str) -> Service {
        let mut service = Service::named(namespace, &derived_name(name));
        service.meta_mut().set_labels([(IMPORT_LABEL, name)]);
        let port =
            |it: &Port| ServicePort::default().with_name(&*it.name).with_protocol(&*it.protocol).with_port(it.port);
        service.spec_mut().set_ports(self.ports.iter().map(port));
        service.spec_mut().set_session_affinity(&*self.session_affinity);
        if self.headless {
            service.spec_mut().set_cluster_ip("None");
        }
        service
    }

    pub(crate) fn derived_slices(&self, service: &Service, name: &str) -> Vec<EndpointSlice> {
        let endpoint = |(address, host): (&Ipv4Addr, &String)| {
            let ready = EndpointConditions::default().with_ready(true);
            let endpoint = Endpoint::default().with_addresses([address.to_string()]).with_conditions(ready);
            if host.is_empty() { endpoint } else { endpoint.with_hostname(host.as_str()) }
        };
        let port =
            |it: &Port| EndpointPort::default().with_name(&*it.name).with_protocol(&*it.protocol).with_port(it.port);
        let derive = |(index, slice): (usize, &Slice)| {
            let mut derived =
                EndpointSlice::named(service.namespace(), &format!("{}.{}.{index}", service.name(), self.cluster));
            derived.meta_mut().set_owner_references([service.controller_reference()]);
            derived.meta_mut().set_labels([
                (IMPORT_LABEL, name),
                (SOURCE_CLUSTER_LABEL, &self.cluster),
                ("multicluster.kubernetes.io/service-name", name),
                ("kubernetes.io/service-name", service.name()),
                ("endpointslice.kubernetes.io/managed-by", fairlead_federation_api::GROUP),
            ]);
            let derived = derived.with_address_type("IPv4").with_ports(slice.ports.iter().map(port));
            derived.with_endpoints(slice.endpoints.iter().map(endpoint))
        };
        self.slices.iter().enumerate().map(derive).collect()
    }
}

/// The name of the Service that has an import's address.
pub(crate) fn derived_name(name: &str) -> String {
    format!("derived-{}", &short_hash(name)[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(pods: &str, services: &str, node: &str) -> Network {
        let nodes = vec![Peer { address: node.parse().unwrap(), pods: "10.1.1.0/24".into(), key: String::new() }];
        Network { pods: pods.into(), services: services.into(), nodes }
    }

    #[test]
    fn a_member_whose_ranges_clash_is_excluded_alone() {
        let members = [
            ("a", network("10.1.0.0/16", "10.2.0.0/16", "192.0.2.1")),
            ("b", network("10.1.128.0/17", "10.4.0.0/16", "192.0.2.2")),
            ("c", network("10.5.0.0/16", "10.2.0.0/24", "192.0.2.3")),
            ("d", network("192.0.2.0/24", "10.6.0.0/16", "198.18.0.1")),
            ("e", network("fd00::/48", "10.7.0.0/16", "192.0.2.4")),
            ("f", network("10.5.0.0/16", "10.4.0.0/16", "192.0.2.5")),
        ];
        let verdicts = admit(&members.map(|(name, network)| (name.into(), network)));
        let outcomes = verdicts.into_values().map(|it| it.map_or_else(|reason| reason, |network| network.routes()));
        let expected = [
            "10.1.1.0/24 192.0.2.1 \n",
            "its pod range 10.1.128.0/17 overlaps 10.1.0.0/16 of a",
            "its Service range 10.2.0.0/24 overlaps 10.2.0.0/16 of a",
            "its pod range 192.0.2.0/24 contains the node 192.0.2.1 of a",
            "its ranges are not IPv4 CIDRs",
            "",
        ];
        assert_eq!(outcomes.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn only_a_live_members_own_pods_are_passed_on() {
        let endpoints = ["10.1.0.5", "10.9.0.5"].map(|it| (it.parse().unwrap(), String::new())).into();
        let export = Export { slices: vec![Slice { ports: Vec::new(), endpoints }], ..Export::default() };
        let own = network("10.1.0.0/16", "10.2.0.0/16", "192.0.2.1");
        assert_eq!(export.clone().checked("a", &own, false).slices[0].endpoints.len(), 1);
        assert_eq!(export.checked("a", &own, true).slices, []);
    }

    #[test]
    fn the_oldest_export_wins_a_conflict_and_ports_are_united() {
        let export = |created, ports: &[(&str, i64)]| Export {
            created,
            ports: ports.iter().map(|(name, number)| port(name, "TCP", *number, None)).collect(),
            ..Export::default()
        };
        let merged = Export::merge(&[export(2, &[("http", 81), ("admin", 90)]), export(1, &[("http", 80)])]);
        assert_eq!(merged, Some((export(1, &[("http", 80), ("admin", 90)]), Some("PortConflict"))));
    }
}
