//! Finds the nodes whose pods this node cannot reach, so that its proxies avoid their endpoints. It writes no API object.
//!
//! A probe takes the pods' route, and ends at an address of the other node itself. So the kernel there responds, whatever release
//! runs on it and whether that is stopped, and no NetworkPolicy applies. The agent and the data plane process each probe for
//! themselves, because each must work while the other is down. `docs/cluster/networking.md` has the times and the cost.

mod address;
mod detector;
mod probe;
#[cfg(test)]
mod reachability_test;
mod reboots;
mod targets;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_client::typed::{Delta, Lister};
use fairlead_cni::Attachment;
use fairlead_services::{Unreachable, slices_of};
use fairlead_typed::core_v1::Node;
use fairlead_typed::discovery_v1::EndpointSlice;
use futures::FutureExt as _;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub(crate) use address::set_probe_address;
use detector::{Detector, TICK};
use probe::{DISCARD_PORT, NODE_PORT, Prober, batch_socket};
use reboots::Reboots;
pub(crate) use targets::Path;
use targets::Targets;

use crate::peers::{self, Member};
use crate::problems::Problems;
use crate::{Backend, Options, PeerStatus, Settings, Status};

const PART: &str = "probes";
/// An address that has missed this many echo requests is also probed with TCP, and after twice as many on the discard port too.
const CONNECT_AFTER_MISSES: u8 = 2;
/// The most unreachable nodes that a status describes as problems. Its peers show all.
const DESCRIBED_MAX: usize = 20;

/// What the probes depend on besides the Nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Config {
    /// The cluster CIDR, with the length of its prefix.
    cluster: (Ipv4Addr, u8),
    pub(crate) path: Path,
}

impl Config {
    pub(crate) fn new(settings: &Settings, options: &Options, attachment: &Attachment) -> Config {
        let path = match settings.backend {
            _ if options.wireguard => Path::Tunnel,
            Backend::Vxlan | Backend::Ipip => Path::Tunnel,
            Backend::None if *attachment != Attachment::Routed => Path::Foreign,
            Backend::HostGateway | Backend::Bgp | Backend::None => Path::Routed,
        };
        Config { cluster: (settings.cluster_cidr.network(), settings.cluster_cidr.prefix_len()), path }
    }
}

/// What the probes of one process have found.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// The addresses to avoid.
    pub(crate) addresses: watch::Sender<Unreachable>,
    nodes: watch::Sender<Vec<Member>>,
}

/// Those of the Service `kubernetes`, if there is a choice.
fn servers(slices: &Lister<EndpointSlice>) -> BTreeMap<Ipv4Addr, u16> {
    let mut servers = BTreeMap::new();
    for slice in slices_of(slices, &Key::new("default", "kubernetes")) {
        let port = slice.ports().iter().find_map(|port| port.port()?.try_into().ok()).unwrap_or(DISCARD_PORT);
        let addresses = slice.endpoints().iter().filter_map(|it| it.addresses().first()?.parse::<Ipv4Addr>().ok());
        servers.extend(addresses.map(|address| (address, port)));
    }
    if servers.len() > 1 { servers } else { BTreeMap::new() }
}

fn endpoints(slices: &Lister<EndpointSlice>) -> Vec<Ipv4Addr> {
    let all = slices.list();
    all.iter().flat_map(|slice| slice.endpoints()).filter_map(|it| it.addresses().first()?.parse().ok()).collect()
}

impl Reachability {
    /// Never returns. `slices` show the apiservers, and the endpoints that a reboot has ended.
    pub(crate) async fn run(
        &self,
        config: Config,
        context: &Context,
        slices: Option<Lister<EndpointSlice>>,
        problems: &Problems<'_>,
    ) {
        let cluster = Ipv4Net::new(config.cluster.0, config.cluster.1).unwrap_or_default();
        let mut prober = problems.retry(PART, || async { Prober::open() }).await;
        let nodes = context.informer::<Node>();
        let mut changes = nodes.every_change();
        nodes.synced().await;
        let mut targets =
            Targets { path: config.path, nodes: Vec::new(), servers: BTreeMap::new(), do_probes_pass: false };
        let (mut detector, mut reboots, mut failure) = (Detector::default(), Reboots::default(), None);
        loop {
            let mut have_nodes_changed = false;
            while let Some(delta) = tokio::task::coop::unconstrained(changes.next()).now_or_never().flatten() {
                let Delta::Updated { old, new } = delta else {
                    have_nodes_changed = true;
                    continue;
                };
                let member = Member::of(&new);
                // The machine may have started an earlier release, which lacks the address.
                if let Some(member) = member.as_ref().filter(|_| boot_id(&old) != boot_id(&new)) {
                    detector.forget_response(member.pods.network());
                    detector.has_changed = true;
                }
                have_nodes_changed |= Member::of(&old) != member;
            }
            if have_nodes_changed {
                let all = Vec::from_iter(nodes.lister().list().iter().filter_map(|node| Member::of(node)));
                // As the routes do, the targets stay while the own Node is gone.
                if let Some(own) = all.iter().find(|member| member.name == problems.node).cloned() {
                    targets.nodes = peers::usable(&own, all, cluster).0;
                }
            }
            let servers = slices.as_ref().map(servers).unwrap_or_default();
            detector.has_changed |= have_nodes_changed || servers != targets.servers;
            targets.servers = servers;

            let failed = probe(&mut prober, &mut detector, &targets).err();
            if failed != failure {
                problems.set(PART, &failed);
                failure = failed;
            }
            detector.has_changed |= reboots.tick();
            if std::mem::take(&mut detector.has_changed) {
                detector.watch(&targets.addresses(&detector));
                let (lost, ranges) = targets.verdict(&detector);
                let boot_id =
                    |name: &str| nodes.lister().named("", name).map(|it| boot_id(&it).to_owned()).unwrap_or_default();
                let known = slices.as_ref().filter(|_| config.path != Path::Foreign);
                let gone = reboots.update(&lost, boot_id, || known.map(endpoints).unwrap_or_default());
                self.publish(lost, ranges.into_iter().chain(gone.into_iter().map(|it| it..=it)).collect());
            }
            tokio::time::sleep(TICK).await;
        }
    }

    fn publish(&self, nodes: Vec<Member>, addresses: Unreachable) {
        self.addresses.send_if_modified(|old| std::mem::replace(old, addresses) != *old);
        let names = |nodes: &[Member]| std::collections::BTreeSet::from_iter(nodes.iter().map(|it| it.name.clone()));
        let (new, old) = (names(&nodes), names(&self.nodes.send_replace(nodes)));
        new.difference(&old).for_each(|node| tracing::warn!(node, "a node is unreachable"));
        old.difference(&new).for_each(|node| tracing::info!(node, "a node no longer counts as unreachable"));
    }

    /// Adds the unreachable nodes to a status. They are no events, of which one dead machine would cause one on every node.
    pub(crate) fn describe(&self, status: &mut Status) {
        let traffic = match status.backend.as_str() {
            "vxlan" => format!("UDP port {}", fairlead_overlay::VXLAN_PORT),
            "wireguard" => "UDP port 51820".to_owned(),
            "ipip" => "IP protocol 4".to_owned(),
            _ => "the pods' addresses".to_owned(),
        };
        for (index, Member { name, address, .. }) in self.nodes.borrow().iter().enumerate() {
            match status.peers.iter_mut().find(|peer| peer.name == *name) {
                Some(peer) if peer.is_up() => peer.state = "unreachable".to_owned(),
                Some(peer) => peer.state.insert_str(0, "unreachable: "),
                None => {
                    let (name, address, state) = (name.clone(), address.to_string(), "unreachable".to_owned());
                    status.peers.push(PeerStatus { name, address, state });
                }
            }
            if index < DESCRIBED_MAX {
                status.problems.entry("reachability".to_owned()).or_default().push(format!(
                    "node {name} does not respond over the pods' network; check that it runs, and that firewalls pass {traffic} and ICMP echo"
                ));
            }
        }
    }
}

fn boot_id(node: &Node) -> &str {
    node.status().node_info().boot_id()
}

/// One tick. Without a socket it counts no miss.
fn probe(prober: &mut Prober, detector: &mut Detector, targets: &Targets) -> fairlead_cni::Result<()> {
    if targets.nodes.is_empty() && targets.servers.is_empty() {
        return Ok(());
    }
    prober.responses().into_iter().for_each(|address| detector.responded(address));
    let socket = batch_socket()?;
    for (address, missed) in detector.tick() {
        prober.ping(&socket, address);
        if missed >= CONNECT_AFTER_MISSES {
            prober.connect(SocketAddrV4::new(address, targets.servers.get(&address).copied().unwrap_or(NODE_PORT)));
        }
        if missed >= 2 * CONNECT_AFTER_MISSES && !targets.servers.contains_key(&address) {
            prober.connect(SocketAddrV4::new(address, DISCARD_PORT));
        }
    }
    Ok(())
}
