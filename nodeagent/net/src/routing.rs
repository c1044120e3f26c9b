//! Keeps the routes to other nodes' pods equal to the Nodes, or to what BGP has learned.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use fairlead_bgp::{Prefix, Table};
use fairlead_client::controller::Context;
use fairlead_client::rest::Selection;
use fairlead_client::typed::Delta;
use fairlead_cni::During as _;
use fairlead_cni::netlink::Netlink;
use fairlead_overlay::{Overlay, Routes, wireguard};
use fairlead_typed::core_v1::{ConfigMap, Node};
use futures::FutureExt as _;
use ipnet::Ipv4Net;
use tokio::sync::watch;

use crate::peers::{self, Member};
use crate::problems::{CHECK_INTERVAL, Problems};
use crate::reachability::{Path, set_probe_address};
use crate::{Backend, PeerStatus, Settings};

pub(crate) const BGP_PORT: u16 = 179;
/// The routes to other clusters are waited for no longer, since an older server gives nodes no right to read them.
const REMOTE_WITHIN: std::time::Duration = std::time::Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Topology {
    own: Member,
    others: Vec<Member>,
    /// The nodes of other clusters.
    remote: Vec<Member>,
}

pub(crate) struct Routing<'a> {
    pub(crate) settings: &'a Settings,
    /// Follows the Node, whose address is where the other nodes send to.
    pub(crate) address: &'a watch::Sender<Ipv4Addr>,
    /// Where the addresses of the nodes that have a route are reported.
    pub(crate) gateways: &'a watch::Sender<Option<BTreeSet<Ipv4Addr>>>,
    pub(crate) mtu: u32,
    pub(crate) path: Path,
    /// With WireGuard: where this node's public key is reported.
    pub(crate) key: Option<&'a watch::Sender<Option<wireguard::Key>>>,
    pub(crate) problems: &'a Problems<'a>,
}

fn prefix(range: Ipv4Net) -> Prefix {
    Prefix { network: range.network(), length: range.prefix_len() }
}

impl Routing<'_> {
    /// Never returns. The kernel's routes are left alone until all Nodes are known.
    pub(crate) async fn run(&self, context: &Context) {
        let (sender, mut topology) = watch::channel(None::<Topology>);
        let route = async {
            loop {
                let own = |topology: &Option<Topology>| topology.as_ref().map(|it| (it.own.address, it.own.pods));
                let Ok(Some((address, pods))) = topology.wait_for(Option::is_some).await.map(|now| own(&now)) else {
                    return;
                };
                self.address.send_replace(address);
                self.problems
                    .status
                    .send_modify(|status| (status.address, status.pod_cidr) = (address.to_string(), pods.to_string()));
                let cluster = self.settings.cluster_cidr;
                let outside = || format!("this node's pod CIDR {pods} is outside --cluster-cidr {cluster}");
                self.problems.set("pod CIDR", (!cluster.contains(&pods)).then(outside));
                let current = topology.clone();
                tokio::select! {
                    () = self.route(address, pods, current) => {}
                    () = async { drop(topology.wait_for(|now| own(now) != Some((address, pods))).await) } => {}
                }
            }
        };
        tokio::select! {
            () = self.follow_nodes(context, &sender) => {}
            () = route => {}
        }
    }

    async fn follow_nodes(&self, context: &Context, topology: &watch::Sender<Option<Topology>>) {
        let fields = format!("metadata.name={}", fairlead_services::ROUTES_CONFIG_MAP);
        let routes = context.partial_informer::<ConfigMap>("kube-system", Selection { fields, ..Selection::default() });
        let (nodes, cluster) = (context.informer::<Node>(), self.settings.cluster_cidr);
        let (mut changes, mut route_changes, mut members) = (nodes.every_change(), routes.every_change(), Vec::new());
        nodes.synced().await;
        drop(tokio::time::timeout(REMOTE_WITHIN, routes.synced()).await);
        loop {
            let current: Vec<Member> = nodes.lister().list().iter().filter_map(|node| Member::of(node)).collect();
            // A node whose own Node is gone keeps its last routes.
            if current != members
                && let Some(own) = current.iter().find(|member| member.name == self.problems.node)
            {
                let (others, problems) = peers::usable(own, current.clone(), cluster);
                let remote =
                    routes.lister().list().iter().flat_map(|it| peers::remote(it, &current, cluster)).collect();
                self.problems.set("nodes", problems);
                topology.send_replace(Some(Topology { own: own.clone(), others, remote }));
            }
            members = current;
            // Most changes are heartbeats. One pass covers all that are waiting.
            loop {
                let change = tokio::select! {
                    change = changes.next() => change,
                    Some(_) = route_changes.next() => break members.clear(),
                };
                match change {
                    None => return,
                    Some(Delta::Updated { old, new }) if Member::of(&old) == Member::of(&new) => {}
                    Some(_) => break,
                }
            }
            while changes.next().now_or_never().flatten().is_some() {}
        }
    }

    async fn route(&self, address: Ipv4Addr, pods: Ipv4Net, mut topology: watch::Receiver<Option<Topology>>) {
        let settings = self.settings;
        let config =
            fairlead_overlay::Config { encapsulation: settings.backend.encapsulation(), address, pods, mtu: self.mtu };
        let open = || async {
            match self.key {
                Some(_) => Overlay::open_wireguard(config, settings.cluster_cidr).await,
                None => Overlay::open(config).await,
            }
        };
        let mut overlay = self.problems.retry("overlay", open).await;
        let (neighbors, (learned, mut table)) = (watch::Sender::new(BTreeMap::new()), watch::channel(Table::default()));
        let speak = async {
            let cluster = prefix(settings.cluster_cidr);
            let config =
                fairlead_bgp::Config { address, port: BGP_PORT, asn: settings.bgp_as, pods: prefix(pods), cluster };
            let listen = || async {
                fairlead_bgp::Speaker::bind(config).await.during(format_args!("listen on {address}:{BGP_PORT}"))
            };
            if settings.backend == Backend::Bgp {
                self.problems.retry("bgp", listen).await.run(neighbors.subscribe(), &learned).await;
            }
        };
        let apply = async {
            loop {
                let Some(Topology { own, mut others, remote }) = topology.borrow_and_update().clone() else { return };
                let wanted = peers::neighbors(&own, &others, settings);
                neighbors.send_if_modified(|old| std::mem::replace(old, wanted.clone()) != wanted);
                let (mut routes, is_complete, peers) = self.plan(&others, &table.borrow_and_update());
                if settings.backend != Backend::None {
                    routes.extend(remote.iter().map(|node| (node.pods, node.address)));
                }
                others.extend(remote);
                let gateways = Some(routes.values().copied().collect());
                self.gateways.send_if_modified(|old| std::mem::replace(old, gateways) != *old);
                let mut applied = overlay.apply(&routes, is_complete).await;
                if let Some(published) = self.key.filter(|_| applied.is_ok()) {
                    match wireguard::configure(&crate::wireguard::peers(&others)).await {
                        Ok(key) => _ = published.send_if_modified(|old| old.replace(key) != Some(key)),
                        Err(error) => applied = Err(error),
                    }
                }
                let probed = (self.path == Path::Routed).then_some(pods.network());
                let set = async { set_probe_address(&Netlink::connect()?, probed).await };
                self.problems.set("probe address", set.await.err());
                self.problems.set("overlay", applied.as_ref().err());
                self.problems.set("routes", applied.unwrap_or_default());
                self.problems.status.send_modify(|status| {
                    (status.peers, status.user_space_tunnel) = (peers, overlay.is_in_user_space())
                });
                tokio::select! {
                    _ = topology.changed() => {}
                    _ = table.changed() => {}
                    // Each check lists the routes, so its cost for each node is kept constant.
                    () = tokio::time::sleep(CHECK_INTERVAL.mul_f32(1.0 + others.len() as f32 / 100.0)) => {}
                }
            }
        };
        // The neighbours must be set before the speaker starts, or it would wait for none.
        tokio::join!(biased; apply, speak);
    }

    /// The routes, whether they are complete, and the peers.
    fn plan(&self, others: &[Member], table: &Table) -> (Routes, bool, Vec<PeerStatus>) {
        let names: BTreeMap<_, _> = others.iter().map(|other| (other.address, other.name.as_str())).collect();
        let peer = |address: &Ipv4Addr, state: &str| {
            let name = names.get(address).copied().unwrap_or_default().to_owned();
            PeerStatus { name, address: address.to_string(), state: state.to_owned() }
        };
        match self.settings.backend {
            Backend::None => (Routes::new(), true, Vec::new()),
            Backend::Bgp => {
                let routes =
                    table.routes.iter().filter_map(|(to, via)| Some((Ipv4Net::new(to.network, to.length).ok()?, *via)));
                let peers = table
                    .sessions
                    .iter()
                    .map(|(at, state)| peer(at, state.as_ref().err().map_or("established", String::as_str)));
                (routes.collect(), table.is_complete, peers.collect())
            }
            _ => {
                let routes = others.iter().map(|other| (other.pods, other.address)).collect();
                let state =
                    |it: &Member| if self.key.is_some() && it.key.is_none() { "no WireGuard key" } else { "routed" };
                let states: BTreeMap<_, _> = others.iter().map(|other| (other.address, state(other))).collect();
                (routes, true, states.iter().map(|(address, state)| peer(address, state)).collect())
            }
        }
    }
}
