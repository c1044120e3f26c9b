//! A private network for a cluster: a namespace with a firewall for each member, and a bridge in a further namespace.
//!
//! Peers connect to each other without a proxy, so they get the kernel's own errors and timeouts. The machine's own namespace gets
//! no interface, route or rule; clients come in through [`super::relay`]. Needs `ip` and `nft`. Source: nft(8).

use std::fmt::Write as _;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use super::Error;
use super::namespace::Namespace;

const PEER_PORT: u16 = 2380;

/// The members' namespaces. Members are named by their index, from 0. Clones share the namespaces.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    members: Vec<Namespace>,
    _bridge: Namespace,
}

/// A rule in a member's input chain, for the TCP packets from one peer. ICMP always passes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rule {
    pub(crate) from: usize,
    /// Whether it matches only the connections that `from` dials, and lets responses pass.
    pub(crate) peer_port_only: bool,
    /// The statement of nftables that ends the rule, such as `drop`.
    pub(crate) verdict: &'static str,
}

impl Network {
    /// Creates and connects the namespaces. Blocks.
    pub(crate) fn create(members: usize) -> Result<Network, Error> {
        Network::connect(members).map_err(|error| Error::Network { cause: error.to_string() })
    }

    fn connect(count: usize) -> io::Result<Network> {
        const IP: [&str; 3] = ["ip", "-batch", "-"];
        let bridge = Namespace::create()?;
        // Fails now, and not in the middle of a run, if nftables is missing.
        bridge.run(&["nft", "list", "tables"], "")?;
        let members = (0..count).map(|_| Namespace::create()).collect::<io::Result<Vec<_>>>()?;
        let ports = members.iter().enumerate().map(|(index, member)| {
            format!("link add port{index} up master bridge0 type veth peer name eth0 netns {}\n", member.path())
        });
        bridge.run(&IP, &format!("link add bridge0 up type bridge\n{}", ports.collect::<String>()))?;
        for (index, member) in members.iter().enumerate() {
            let address = address(index);
            member.run(&IP, &format!("link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up\n"))?;
        }
        Ok(Network { members, _bridge: bridge })
    }

    pub(super) fn namespace(&self, member: usize) -> &Namespace {
        &self.members[member]
    }

    /// Where a member listens for its peers.
    pub(super) fn peer_address(member: usize) -> SocketAddrV4 {
        SocketAddrV4::new(address(member), PEER_PORT)
    }

    /// Adds rules to a member's firewall at once, in a table for the fault with that number.
    pub(crate) async fn add_rules(&self, member: usize, fault: u64, rules: &[Rule]) -> io::Result<()> {
        let mut script = format!("table ip fault{fault} {{\nchain input {{\ntype filter hook input priority 0;\n");
        for Rule { from, peer_port_only, verdict } in rules {
            let packets = if *peer_port_only { format!("tcp dport {PEER_PORT}") } else { "meta l4proto tcp".into() };
            writeln!(script, "ip saddr {} {packets} counter {verdict}", address(*from)).map_err(io::Error::other)?;
        }
        self.nft(member, script + "}\n}\n").await.map(drop)
    }

    /// How many packets each rule of a fault has stopped at a member.
    pub(crate) async fn stopped_packets(&self, member: usize, fault: u64) -> io::Result<Vec<u64>> {
        let listing = self.nft(member, format!("list table ip fault{fault}\n")).await?;
        let count = |rest: &str| rest.split(' ').next().unwrap_or(rest).parse().map_err(io::Error::other);
        listing.split("counter packets ").skip(1).map(count).collect()
    }

    /// Removes the rules of a fault at a member.
    pub(crate) async fn remove_rules(&self, member: usize, fault: u64) -> io::Result<()> {
        self.nft(member, format!("delete table ip fault{fault}\n")).await.map(drop)
    }

    async fn nft(&self, member: usize, script: String) -> io::Result<String> {
        let namespace = self.members[member].clone();
        fairlead_task::spawn_blocking(move || namespace.run(&["nft", "-f", "-"], &script)).await?
    }
}

/// In TEST-NET-1 (RFC 5737). No route leads out of the network.
fn address(member: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(192, 0, 2, 1).to_bits() + member as u32)
}
