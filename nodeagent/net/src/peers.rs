//! Derives the other nodes' pod CIDRs and the BGP neighbours from the Nodes. No I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use fairlead_bgp::Neighbor;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};
use ipnet::Ipv4Net;

use crate::Settings;

/// Once a Node has this label with the value `true`, only such Nodes have sessions with all others.
const REFLECTOR_LABEL: &str = "fairlead.io/route-reflector";

/// What routing needs to know about a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) pods: Ipv4Net,
    is_reflector: bool,
    pub(crate) created: i64,
    pub(crate) key: Option<fairlead_overlay::wireguard::Key>,
}

impl Member {
    /// `None` until the Node has an internal IPv4 address and an IPv4 pod CIDR.
    pub(crate) fn of(node: &Node) -> Option<Member> {
        let mut addresses = node.status().addresses().iter().filter(|address| address.type_() == "InternalIP");
        Some(Member {
            name: node.name().to_owned(),
            address: addresses.find_map(|address| address.address().parse().ok())?,
            pods: node.spec().pod_cidrs().iter().find_map(|cidr| cidr.parse::<Ipv4Net>().ok())?.trunc(),
            is_reflector: node.label(REFLECTOR_LABEL) == Some("true"),
            created: node.metadata().creation_timestamp().map_or(0, |time| time.seconds),
            key: crate::wireguard::key_of(node),
        })
    }
}

/// The members other than `own` that can be routed to, and why the rest cannot. Of two that overlap, the older stays.
pub(crate) fn usable(own: &Member, mut all: Vec<Member>, cluster: Ipv4Net) -> (Vec<Member>, Vec<String>) {
    all.retain(|member| member.name != own.name);
    all.sort_by(|a, b| (a.created, &a.name).cmp(&(b.created, &b.name)));
    let (mut accepted, mut problems) = (BTreeMap::from([(own.pods, own.clone())]), Vec::new());
    for member in all {
        let Member { name, address, pods, .. } = &member;
        // The accepted ranges are disjoint, so only the last one that starts before this one's end can overlap it.
        let last = accepted.range(..=Ipv4Net::from(pods.broadcast())).next_back();
        let reason = match last.filter(|(other, _)| other.broadcast() >= pods.network()) {
            Some((other, owner)) => format!("its pod CIDR {pods} overlaps {other} of node {}", owner.name),
            None if !cluster.contains(pods) => format!("its pod CIDR {pods} is outside --cluster-cidr {cluster}"),
            None if cluster.contains(address) => format!("its address {address} is inside --cluster-cidr {cluster}"),
            None if *address == own.address || address.is_loopback() => {
                format!("its address {address} is one of this node's")
            }
            None => {
                accepted.insert(*pods, member);
                continue;
            }
        };
        problems.push(format!("node {name} gets no route: {reason}"));
    }
    accepted.remove(&own.pods);
    (accepted.into_values().collect(), problems)
}

/// The nodes of the other clusters of a ClusterSet. No route may capture this cluster's pods or nodes.
pub(crate) fn remote(routes: &ConfigMap, local: &[Member], cluster: Ipv4Net) -> Vec<Member> {
    let addresses: std::collections::BTreeSet<_> = local.iter().map(|member| member.address).collect();
    let parse = |name: &str, line: &str| {
        let mut words = line.split_whitespace();
        let (pods, address): (Ipv4Net, Ipv4Addr) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let key = words.next().and_then(crate::wireguard::parse_key);
        let is_foreign = !(cluster.contains(&pods) || pods.contains(&cluster) || cluster.contains(&address))
            && addresses.range(pods.network()..=pods.broadcast()).next().is_none()
            && !(addresses.contains(&address) || address.is_loopback());
        // As the oldest, it cannot take a local node's WireGuard key.
        is_foreign.then(|| Member {
            name: name.into(),
            address,
            pods: pods.trunc(),
            is_reflector: false,
            created: i64::MIN,
            key,
        })
    };
    routes.data().iter().flat_map(|(name, lines)| lines.lines().filter_map(move |line| parse(name, line))).collect()
}

/// A full mesh, unless a node is a reflector or `--bgp-peer` names one in the nodes' AS.
pub(crate) fn neighbors(own: &Member, others: &[Member], settings: &Settings) -> BTreeMap<Ipv4Addr, Neighbor> {
    let (asn, routers) = (settings.bgp_as, &settings.bgp_peers);
    let is_mesh = !others.iter().any(|other| other.is_reflector) && routers.iter().all(|(_, theirs)| *theirs != asn);
    let nodes = others.iter().filter(|other| is_mesh || own.is_reflector || other.is_reflector);
    let nodes =
        nodes.map(|other| (other.address, Neighbor { asn, is_client: own.is_reflector && !other.is_reflector }));
    nodes.chain(routers.iter().map(|&(address, asn)| (address, Neighbor { asn, is_client: false }))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u8, pods: &str) -> Member {
        let (name, address) = (format!("n{number}"), [198, 18, 0, number].into());
        Member { name, address, pods: pods.parse().unwrap(), is_reflector: false, created: number.into(), key: None }
    }

    #[test]
    fn a_node_with_a_bad_cidr_or_address_gets_no_route_and_affects_no_other() {
        let own = member(5, "10.1.5.0/24");
        let all = vec![
            member(4, "10.1.2.0/23"),
            member(1, "10.1.5.128/25"),
            member(2, "10.1.2.0/24"),
            member(3, "10.2.0.0/24"),
            own.clone(),
            member(6, "10.1.6.0/24"),
            Member { address: own.address, ..member(7, "10.1.7.0/24") },
            Member { address: [10, 1, 0, 8].into(), ..member(8, "10.1.8.0/24") },
        ];
        let (others, problems) = usable(&own, all, "10.1.0.0/16".parse().unwrap());
        assert_eq!(others, [member(2, "10.1.2.0/24"), member(6, "10.1.6.0/24")]);
        assert_eq!(
            problems,
            [
                "node n1 gets no route: its pod CIDR 10.1.5.128/25 overlaps 10.1.5.0/24 of node n5",
                "node n3 gets no route: its pod CIDR 10.2.0.0/24 is outside --cluster-cidr 10.1.0.0/16",
                "node n4 gets no route: its pod CIDR 10.1.2.0/23 overlaps 10.1.2.0/24 of node n2",
                "node n7 gets no route: its address 198.18.0.5 is one of this node's",
                "node n8 gets no route: its address 10.1.0.8 is inside --cluster-cidr 10.1.0.0/16",
            ]
        );
    }

    #[test]
    fn another_cluster_gets_no_route_to_this_ones_pods_or_nodes() {
        let lines =
            "10.2.0.0/24 198.18.1.1 \n10.1.9.0/24 198.18.1.2\n198.18.0.0/24 198.18.1.3\n10.2.1.0/24 198.18.0.5\nx";
        let routes = ConfigMap::default().with_data([("east", lines)]);
        let found = remote(&routes, &[member(5, "10.1.5.0/24")], "10.1.0.0/16".parse().unwrap());
        assert_eq!(found.iter().map(|it| it.pods.to_string()).collect::<Vec<_>>(), ["10.2.0.0/24"]);
    }

    #[test]
    fn a_reflector_replaces_the_mesh() {
        let mut settings = Settings {
            cluster_cidrs: Vec::new(),
            cluster_cidr: Ipv4Net::default(),
            backend: crate::Backend::Bgp,
            mtu: None,
            bgp_as: 64_512,
            bgp_peers: vec![([198, 18, 0, 9].into(), 65_000)],
            masquerade: false,
            proxy: false,
            announce: false,
            policy: false,
            dns_domain: None,
            resolv_conf: None,
            ingress_address: [0; 4].into(),
            ingress_ports: None,
        };
        let [one, two, three] = [1, 2, 3].map(|number| member(number, "10.1.0.0/24"));
        let reflector = Member { is_reflector: true, ..one.clone() };
        let sessions = |own, others: [&Member; 2], settings: &Settings| -> Vec<_> {
            let all = neighbors(own, &others.map(Clone::clone), settings);
            all.iter().map(|(address, neighbor)| (address.octets()[3], neighbor.is_client)).collect()
        };
        assert_eq!(sessions(&two, [&one, &three], &settings), [(1, false), (3, false), (9, false)]);
        assert_eq!(sessions(&two, [&reflector, &three], &settings), [(1, false), (9, false)]);
        assert_eq!(sessions(&reflector, [&two, &three], &settings), [(2, true), (3, true), (9, false)]);
        settings.bgp_peers[0].1 = settings.bgp_as;
        assert_eq!(sessions(&two, [&one, &three], &settings), [(9, false)]);
    }
}
