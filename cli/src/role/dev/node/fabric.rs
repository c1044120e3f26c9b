//! The network between the nodes of `dev` and `demo`: a bridge in a network namespace of its own, which leads nowhere.
//!
//! The namespace has no name. It ends with the owner's descriptor, so nothing is left even after a kill. The host reaches the
//! nodes' ingress through two ports on its loopback, which the owner relays.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use fairlead_client::rest::{Client, Patch};
use fairlead_client::typed::Api;
use fairlead_cni::netlink::{Netlink, in_namespace, route, sysctl};
use fairlead_typed::core_v1::Service;
use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, unshare};
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::{LinkBridge, LinkUnspec, LinkVeth};
use tokio::net::{TcpSocket, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Site;
use super::network::{listen, serve, splice};

const BRIDGE: &str = "fabric";
const UPLINK: &str = "eth0";
/// The bridge's own address, in the range for benchmarks (RFC 2544). It is the nodes' gateway.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const PREFIX_LENGTH: u8 = 24;
pub(super) const SUBNET: Ipv4Net = Ipv4Net::new_assert(GATEWAY, PREFIX_LENGTH);
const FIRST_NODE: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 11);
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// The network of nodes with containers.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct NetworkArgs {
    /// How pod traffic reaches other nodes.
    #[arg(long, value_name = "NAME", default_value = "vxlan", value_parser = ["vxlan", "host-gw", "ipip", "bgp", "wireguard"])]
    network_backend: String,
    /// The port on 127.0.0.1 that leads to port 80 of the nodes. Default: a free one.
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    ingress_http_port: u16,
    /// The port on 127.0.0.1 that leads to port 443 of the nodes. Default: a free one.
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    ingress_https_port: u16,
    /// A flag for the agents of nodes with containers, as in --agent-flag=--network-disable=policy. Repeatable.
    #[arg(long, value_name = "FLAG", allow_hyphen_values = true)]
    agent_flag: Vec<String>,
}

/// A node's place on the fabric.
pub(crate) struct Uplink {
    pub(super) init_flags: [String; 3],
    pub(super) agent_flags: Vec<String>,
}

pub(crate) struct Fabric {
    namespace: Arc<OwnedFd>,
    args: NetworkArgs,
    site: Site,
    nodes: Arc<AtomicU32>,
    ingress: [SocketAddr; 2],
    /// The control plane's logs and the Events, which the first node ships.
    logs: PathBuf,
    _tasks: [AbortOnDropHandle<()>; 3],
}

fn node_address(index: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(FIRST_NODE.to_bits() + index)
}

fn path_of(namespace: &OwnedFd) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd())
}

impl Fabric {
    /// Creates a network for several clusters. Its path is valid while the descriptor is open.
    pub(crate) async fn shared() -> anyhow::Result<(Arc<OwnedFd>, PathBuf)> {
        let namespace = create().await.context("cannot create the nodes' network")?;
        Ok((Arc::clone(&namespace), path_of(&namespace).into()))
    }

    /// Creates the network, and the objects that the nodes' networks need. `kubeconfig` has all rights too.
    pub(crate) async fn start(
        args: &NetworkArgs,
        site: &Site,
        admin: &Client,
        kubeconfig: &Path,
        logs: &Path,
    ) -> anyhow::Result<Fabric> {
        let namespace = match &site.member_fabric {
            Some(path) => Arc::new(File::open(path).context("cannot open the nodes' network")?.into()),
            None => Fabric::shared().await?.0,
        };
        let offset = site.first_node();
        let (nodes, mut ingress) = (Arc::new(AtomicU32::new(0)), [SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 2]);
        for (address, (outer, inner)) in
            ingress.iter_mut().zip([(args.ingress_http_port, 80), (args.ingress_https_port, 443)])
        {
            let listener = listen((Ipv4Addr::LOCALHOST, outer)).await?;
            *address = listener.local_addr()?;
            let (namespace, nodes, turn) = (Arc::clone(&namespace), Arc::clone(&nodes), AtomicU32::new(0));
            serve(listener, move |client| {
                let (count, first) = (nodes.load(Ordering::Relaxed), turn.fetch_add(1, Ordering::Relaxed));
                let server = connect_to_any(Arc::clone(&namespace), offset, count, first, inner);
                async move { splice(client, server.await?).await }
            });
        }
        fairlead_net::grant_rights(admin).await.context("cannot grant nodes the rights for their networks")?;
        // The apiserver is on the host's loopback, which no endpoint can name. Each node's init relays the Service instead.
        let mut labelled = Service::default();
        labelled.metadata_mut().set_labels([("service.kubernetes.io/service-proxy-name", "fairlead-dev")]);
        let (services, patch) = (Api::<Service>::new(admin).within("default"), Patch::Merge(labelled.fields.clone()));
        services.patch("kubernetes", &patch).await.context("cannot label the Service kubernetes")?;
        let rights = fairlead_task::spawn(fairlead_net::prepare_cluster(admin.clone()));
        let shipping =
            fairlead_task::spawn(fairlead_logs::control(admin.clone(), "dev".to_owned(), logs.to_owned(), None));
        let _tasks = [rights, shipping, start_load_balancers(kubeconfig, site)?].map(AbortOnDropHandle::new);
        Ok(Fabric { namespace, args: args.clone(), site: site.clone(), nodes, ingress, logs: logs.to_owned(), _tasks })
    }

    /// Assigns the next node's address.
    pub(crate) fn connect(&mut self) -> Uplink {
        let (index, [pods, services]) = (self.nodes.fetch_add(1, Ordering::Relaxed), self.site.ranges());
        let service = Ipv4Addr::from_bits(services.network().to_bits() + 1);
        let (address, path) = (node_address(self.site.first_node() + index), path_of(&self.namespace));
        let own = [
            "--network".to_owned(),
            format!("--network-backend={}", self.args.network_backend),
            format!("--cluster-cidr={pods}"),
            format!("--node-ip={address}"),
            // The init listens on port 443 of the Service kubernetes.
            format!("--ingress-address={address}"),
            // The machine's resolvers are out of reach.
            "--resolv-conf=".to_owned(),
            // The apiserver reaches the agent through the init's relay.
            format!("--node-external-ip={}", Ipv4Addr::LOCALHOST),
        ];
        // A node whose Service proxy cannot work is not ready.
        let without_nft = Self::limitation().map(|_| "--network-disable=proxy".to_owned());
        let logs = (index == 0).then(|| format!("--component-log={}", self.logs.display()));
        Uplink {
            init_flags: [format!("--fabric={path}"), format!("--address={address}"), format!("--service={service}")],
            agent_flags: [&own, without_nft.as_slice(), logs.as_slice(), &self.args.agent_flag[..]].concat(),
        }
    }

    /// What will not work on this machine, if anything.
    pub(crate) fn limitation() -> Option<&'static str> {
        let has_nft = std::process::Command::new("nft").arg("--version").output().is_ok();
        (!has_nft).then_some("Services and NetworkPolicies do not work: there is no nft in PATH (Debian: nftables)")
    }

    pub(crate) fn ingress_urls(&self) -> String {
        format!("http://{} and https://{}", self.ingress[0], self.ingress[1])
    }
}

fn start_load_balancers(kubeconfig: &Path, site: &Site) -> anyhow::Result<tokio::task::JoinHandle<()>> {
    let mut config = fairlead_cloud::Config::default();
    config.common.kubeconfig = Some(kubeconfig.to_owned());
    (config.common.serving.port, config.common.leader_election.enabled) = (0, false);
    config.pool = site.load_balancer_pool().parse().map_err(anyhow::Error::msg)?;
    let manager = fairlead_cloud::Manager::build(config).context("cannot start the cloud controllers")?;
    Ok(fairlead_task::spawn(async move {
        let stop = CancellationToken::new();
        let _stop_when_dropped = stop.clone().drop_guard();
        if let Err(error) = manager.run(stop).await {
            tracing::error!(%error, "the cloud controllers have stopped");
        }
    }))
}

async fn create() -> anyhow::Result<Arc<OwnedFd>> {
    let thread = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET)?;
        // With no route to forward along, the gateway rejects packets for the outside instead of dropping them.
        sysctl("ipv4/ip_forward", "1")?;
        anyhow::Ok(File::open("/proc/thread-self/ns/net")?)
    });
    let namespace = Arc::new(OwnedFd::from(thread.join().ok().context("a thread has panicked")??));
    let netlink = in_namespace(Arc::clone(&namespace), Netlink::connect).await?;
    // Without an address of its own a bridge takes that of a port, which changes as nodes join.
    netlink.0.link().add(LinkBridge::new(BRIDGE).address(vec![0x0a, 0x5a, 0, 0, 0, 1]).up().build()).execute().await?;
    netlink.add_address(netlink.index_of(BRIDGE).await?, SUBNET.into()).await?;
    Ok(namespace)
}

/// Tries the nodes in turn, as a load balancer would.
async fn connect_to_any(
    namespace: Arc<OwnedFd>,
    offset: u32,
    count: u32,
    first: u32,
    port: u16,
) -> io::Result<TcpStream> {
    for index in (0..count).map(|step| offset + first.wrapping_add(step) % count) {
        let socket =
            in_namespace(Arc::clone(&namespace), || Ok(TcpSocket::new_v4())).await.map_err(io::Error::other)??;
        if let Ok(Ok(stream)) =
            tokio::time::timeout(CONNECT_WITHIN, socket.connect((node_address(index), port).into())).await
        {
            return Ok(stream);
        }
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Gives the calling thread's network namespace an interface on the fabric.
pub(super) async fn plug_in(fabric: File, address: Ipv4Addr) -> anyhow::Result<()> {
    let (node, port) = (Netlink::connect()?, format!("node{}", address.octets()[3]));
    let peer = LinkUnspec::new_with_name(&port).setns_by_fd(fabric.as_raw_fd()).build();
    let pair = LinkVeth::new(UPLINK, &port).set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
    // A node that returns keeps its hardware address, which the others have cached.
    let pair = pair.address([&[0x0a, 0x5a][..], &address.octets()].concat());
    node.0.link().add(pair.up().build()).execute().await?;
    let fabric = in_namespace(Arc::new(fabric.into()), Netlink::connect).await?;
    let attached =
        LinkUnspec::new_with_ifindex(fabric.index_of(&port).await?).controller(fabric.index_of(BRIDGE).await?);
    fabric.0.link().set(attached.up().build()).execute().await?;
    let uplink = node.index_of(UPLINK).await?;
    node.add_address(uplink, Ipv4Net::new(address, PREFIX_LENGTH)?.into()).await?;
    let mut default = route(Ipv4Net::default().into(), Some(GATEWAY.into()), Some(uplink));
    // It is the machine's own route, not one of the agent's.
    default.header.protocol = RouteProtocol::Static;
    Ok(node.set_route(default).await?)
}
