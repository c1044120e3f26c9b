//! Which address stands for each node, and what follows when it is unreachable. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::detector::Detector;
use crate::peers::Member;

/// How this node's packets reach the pods of other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Path {
    /// Through a tunnel, whose interface has the first address of its node's pod CIDR.
    Tunnel,
    /// By plain routes. That address is on `lo`, but not in earlier releases. So the node's own counts until it has responded.
    Routed,
    /// By other software, which need not follow the pod CIDRs. Only the nodes' own addresses are judged.
    Foreign,
}

#[derive(Debug)]
pub(super) struct Targets {
    pub(super) path: Path,
    pub(super) nodes: Vec<Member>,
    /// The apiservers' addresses and ports. They are reached outside the pods' path, and need not be nodes.
    pub(super) servers: BTreeMap<Ipv4Addr, u16>,
    /// Whether any node has ever responded. Until then a firewall may drop only the probes, so no node is avoided.
    pub(super) do_probes_pass: bool,
}

impl Targets {
    fn deciding(&self, node: &Member, detector: &Detector) -> Ipv4Addr {
        match self.path {
            Path::Tunnel => node.pods.network(),
            Path::Routed if detector.has_responded(node.pods.network()) => node.pods.network(),
            Path::Routed | Path::Foreign => node.address,
        }
    }

    /// The addresses to probe.
    pub(super) fn addresses(&self, detector: &Detector) -> BTreeSet<Ipv4Addr> {
        let first = self.nodes.iter().filter(|_| self.path != Path::Foreign).map(|node| node.pods.network());
        let deciding = self.nodes.iter().map(|node| self.deciding(node, detector));
        first.chain(deciding).chain(self.servers.keys().copied()).collect()
    }

    /// The unreachable nodes, and all addresses to avoid.
    pub(super) fn verdict(&mut self, detector: &Detector) -> (Vec<Member>, Vec<RangeInclusive<Ipv4Addr>>) {
        // An apiserver responds on its own port, which every firewall passes.
        let proves = |address| detector.has_responded(address) && !self.servers.contains_key(&address);
        self.do_probes_pass |= self.nodes.iter().any(|node| proves(self.deciding(node, detector)));
        let (lost, reached): (Vec<&Member>, Vec<_>) =
            self.nodes.iter().partition(|node| detector.is_unreachable(self.deciding(node, detector)));
        // A machine that was renamed has two Nodes with one address.
        let alive: BTreeSet<_> = reached.iter().map(|node| node.address).collect();
        let dead = lost.iter().filter(|_| self.do_probes_pass);
        let hosts = dead.clone().map(|node| node.address);
        let hosts = hosts.filter(|address| !alive.contains(address) && !self.servers.contains_key(address));
        let servers = self.servers.keys().copied().filter(|address| detector.is_unreachable(*address));
        let pods = dead.filter(|_| self.path != Path::Foreign).map(|it| it.pods.network()..=it.pods.broadcast());
        let avoided = hosts.chain(servers).map(|address| address..=address).chain(pods).collect();
        (lost.into_iter().cloned().collect(), avoided)
    }
}
