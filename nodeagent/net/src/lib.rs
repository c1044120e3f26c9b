//! A node's built-in network: it assembles the pod network, the routes between nodes, the Service proxy, NetworkPolicy, DNS and
//! ingress. `docs/cluster/networking.md` describes them.
//!
//! The parts that carry traffic in user space run in the [`data_plane`] process; the others run in the agent and share one set of
//! informers. All use the node's own credentials, whose rights [`prepare_cluster`] grants. A part that fails is reported in an
//! event of the Node and in [`Status`], and is tried again; the others go on.

mod announce;
mod checks;
mod conntrack;
pub mod data_plane;
mod gate;
mod health;
mod network;
mod peers;
mod problems;
mod reachability;
mod reset;
mod rights;
mod routing;
mod status;
mod used_ports;
mod wireguard;

use std::net::Ipv4Addr;
use std::path::PathBuf;

use fairlead_nft::{Text, text};
use fairlead_overlay::Encapsulation;
use ipnet::{IpNet, Ipv4Net};

pub use announce::hand_over_addresses;
pub use network::Network;
pub use reset::{Claim, reset};
pub use rights::{cluster_objects, grant_rights, prepare_cluster};
pub use status::{PeerStatus, Status};

/// Where each node serves DNS to its own pods.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(169, 254, 20, 10);

/// How pod traffic reaches other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Backend {
    /// In a VXLAN tunnel.
    Vxlan,
    /// By direct routes that follow from the Nodes.
    HostGateway,
    /// In an IPIP tunnel.
    Ipip,
    /// By direct routes that are exchanged over BGP.
    Bgp,
    /// By routes that something else sets up.
    None,
}

impl Backend {
    /// Every backend with its name in flags.
    pub const NAMED: [(&str, Backend); 5] = [
        ("vxlan", Backend::Vxlan),
        ("host-gw", Backend::HostGateway),
        ("ipip", Backend::Ipip),
        ("bgp", Backend::Bgp),
        ("none", Backend::None),
    ];

    fn name(self) -> &'static str {
        Backend::NAMED.into_iter().find(|(_, backend)| *backend == self).map_or("", |(name, _)| name)
    }

    /// Matches the packets of the tunnel, if that would accept them from any sender.
    fn tunnel(self) -> Option<Text> {
        match self {
            Backend::Vxlan => Some(text!("udp dport ", fairlead_overlay::VXLAN_PORT)),
            Backend::Ipip => Some(text!("meta l4proto 4")),
            Backend::HostGateway | Backend::Bgp | Backend::None => None,
        }
    }

    /// Matches the packets that only nodes may send.
    fn reserved(self, cluster: Ipv4Net) -> Option<Text> {
        match self {
            Backend::Bgp => Some(text!("ip daddr != ", cluster, " tcp dport ", routing::BGP_PORT)),
            _ => self.tunnel(),
        }
    }

    fn encapsulation(self) -> Encapsulation {
        match self {
            Backend::Vxlan => Encapsulation::Vxlan,
            Backend::Ipip => Encapsulation::Ipip,
            _ => Encapsulation::None,
        }
    }
}

/// The settings of a node's network.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The ranges of all pods of the cluster, at most one for each address family.
    pub cluster_cidrs: Vec<IpNet>,
    /// The IPv4 range among them.
    pub cluster_cidr: Ipv4Net,
    /// How pod traffic reaches other nodes.
    pub backend: Backend,
    /// The pods' MTU. Default: that of the node's interface, less what the backend adds.
    pub mtu: Option<u32>,
    /// The AS number of all nodes.
    pub bgp_as: u32,
    /// BGP speakers that are not nodes, with their AS numbers.
    pub bgp_peers: Vec<(Ipv4Addr, u32)>,
    /// Whether traffic that leaves the cluster is masqueraded.
    pub masquerade: bool,
    /// Whether the Service proxy runs.
    pub proxy: bool,
    /// Whether the node answers ARP for the addresses of load balancers.
    pub announce: bool,
    /// Whether NetworkPolicies are enforced.
    pub policy: bool,
    /// The cluster domain, if DNS is served.
    pub dns_domain: Option<String>,
    /// The file that names the resolvers for other domains.
    pub resolv_conf: Option<PathBuf>,
    /// The address that ingress listens on.
    pub ingress_address: std::net::IpAddr,
    /// The HTTP and the HTTPS port, if Ingresses are served.
    pub ingress_ports: Option<(u16, u16)>,
}

/// Further settings of a node's network.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The proxies in front of ingress, whose `X-Forwarded` headers describe the client.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether pod traffic reaches other nodes through WireGuard, whatever the backend is.
    pub wireguard: bool,
    /// The node agent's directory. Without it, a restart forgets what the announcement of load balancers' addresses has learned.
    pub root_dir: Option<PathBuf>,
}
