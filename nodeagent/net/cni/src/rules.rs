//! The pod network's nftables rules: source checks, outbound masquerade and host ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use fairlead_nft::{Family, Guard, Interface, Item, Name, Protocol, Ruleset, Table, Text, conntrack, text};
use ipnet::Ipv4Net;

use crate::netlink::sysctl;
use crate::veth::veth_name;
use crate::{BRIDGE_PREFIX, During as _, Error, ROUTED_PREFIX, Result, Sandbox};

const PODS_TABLE: &str = "fairlead-pods";
const HOST_PORTS_TABLE: &str = "fairlead-hostports";
const CHECK_SOURCE: &str = "check-source";
const GUARD_TUNNEL: &str = "guard-tunnel";
/// Priorities of chains.
const BEFORE_TRACKING: i32 = -300;
const AFTER_NAT: i32 = 0;
/// The names of this crate's tables.
pub const TABLES: [&str; 2] = [PODS_TABLE, HOST_PORTS_TABLE];

/// A port of the node that leads to a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// The protocol.
    pub protocol: Protocol,
    /// Default: every address of the node except loopback and IPv4 link-local ones.
    pub host_ip: Option<IpAddr>,
    /// The node's port.
    pub host_port: u16,
    /// The pod's port.
    pub container_port: u16,
}

fn pod_interfaces() -> impl Iterator<Item = Interface> {
    [ROUTED_PREFIX, BRIDGE_PREFIX].into_iter().filter_map(Interface::prefix)
}

/// A base chain at which pods' packets arrive. Every packet passes these, so each rule begins with the test that most packets fail.
fn arrival_chain(name: &'static str, priority: i32, rules: Vec<Text>) -> Item {
    Item::base_chain(&Name::new(name), text!("type filter hook prerouting priority ", priority), rules)
}

/// Returns a rule that drops the `packets` that match one of `conditions`, and adds the chain that it needs.
fn drop_any(
    chains: &mut Vec<Item>,
    name: &'static str,
    packets: &Text,
    conditions: impl Iterator<Item = Text>,
) -> Text {
    let name = Name::new(name);
    chains.push(Item::chain(&name, conditions.map(|condition| text!(condition, " drop")).collect()));
    text!(packets, " jump ", name)
}

/// The rules against foreign source addresses and messages that change routes.
fn source_rules(chains: &mut Vec<Item>) -> Vec<Text> {
    let source =
        Interface::prefix(ROUTED_PREFIX).map(|pods| text!("iifname ", pods, " fib saddr . iif oif missing drop"));
    // The sysctls protect only the node's kernel: not its network manager, or the other pods of a bridge.
    let messages = ["icmpv6 type nd-router-advert", "icmpv6 type nd-redirect", "icmp type redirect"];
    let routes = pod_interfaces().flat_map(|pods| messages.map(|message| text!(message, " iifname ", pods)));
    source.into_iter().chain([drop_any(chains, "route-messages", &text!("meta l4proto != tcp"), routes)]).collect()
}

/// The rule that keeps pods from sending `reserved`. It belongs after NAT, so that no Service leads there either.
fn reserved_rule(chains: &mut Vec<Item>, cluster: Ipv4Net, reserved: &Text) -> Text {
    let senders = pod_interfaces().map(|pods| text!("iifname ", pods)).chain([text!("ip saddr ", cluster)]);
    drop_any(chains, "reserved", &text!(reserved, " ct direction original"), senders)
}

/// What must hold while [`PodRules`] and [`HostPorts`] are flushed: the limits on what pods send, and a closed tunnel.
///
/// Its arguments are those of [`PodRules::new`] and [`PodRules::admit_senders`]. Run it in a process that outlives the agent.
pub fn guard(cluster: Ipv4Net, reserved: Option<&Text>, tunnel: Option<&Text>) -> Guard {
    let mut chains =
        Vec::from_iter(tunnel.into_iter().flat_map(|tunnel| Guard::drop_unmarked("input", [tunnel.clone()])));
    let mut rules = source_rules(&mut chains);
    rules.extend(reserved.map(|reserved| reserved_rule(&mut chains, cluster, reserved)));
    let from_pods = || pod_interfaces().map(|pods| text!("iifname ", pods));
    rules.push(drop_any(&mut chains, "from-loopback", &text!("ip saddr 127.0.0.0/8"), from_pods()));
    // NAT has given the replies from a host port on loopback such an address.
    let to_loopback = Name::new("to-loopback");
    let requests = from_pods().map(|pods| text!(pods, " drop"));
    chains.push(Item::chain(&to_loopback, [text!("ct direction reply return")].into_iter().chain(requests).collect()));
    rules.push(text!("ip daddr 127.0.0.0/8 jump ", to_loopback));
    // These checks repeat those of the other tables, so they share one base chain.
    chains.push(arrival_chain(CHECK_SOURCE, AFTER_NAT, rules));
    let chain = Name::new(if tunnel.is_some() { GUARD_TUNNEL } else { CHECK_SOURCE });
    Guard { name: "fairlead-pods-guard", rules: chains.into_iter().collect(), follows: PODS_TABLE, chain }
}

/// Drops pods' router advertisements and redirects, and routed pods' packets with another's source address. Masquerades packets
/// that leave the cluster.
#[derive(Debug)]
pub struct PodRules {
    table: Table,
    senders: Option<BTreeSet<Ipv4Addr>>,
}

impl PodRules {
    /// `reserved` matches the nodes' own tunnel or routing traffic, which no pod may send: it would pass for a node's.
    pub fn new(cluster: Ipv4Net, masquerades: bool, reserved: Option<Text>) -> PodRules {
        let (mut table, mut chains) = (Table::new(PODS_TABLE), Vec::new());
        table.add(arrival_chain(CHECK_SOURCE, BEFORE_TRACKING, source_rules(&mut chains)));
        if let Some(reserved) = reserved {
            table.add(arrival_chain("guard-nodes", AFTER_NAT, vec![reserved_rule(&mut chains, cluster, &reserved)]));
        }
        chains.into_iter().for_each(|chain| table.add(chain));
        if masquerades {
            let rule = text!(
                "ip saddr ",
                cluster,
                " ip daddr != ",
                cluster,
                " ip daddr != 224.0.0.0/4 masquerade fully-random"
            );
            table.add(Item::base_chain(
                &Name::new("outbound"),
                text!("type nat hook postrouting priority 110"),
                vec![rule],
            ));
        }
        PodRules { table, senders: None }
    }

    /// Drops the packets that match `tunnel` unless they are from one of `nodes`. A tunnel would deliver them with any inner source.
    pub fn admit_senders(&mut self, tunnel: &Text, nodes: BTreeSet<Ipv4Addr>) {
        let set = Name::new("tunnel-peers");
        // A table with changes that are not committed yet is not verified, so nothing is added twice.
        if self.senders.is_none() {
            self.table.add(Item::set(&set, text!("type ipv4_addr")));
            let (hook, rule) =
                (text!("type filter hook input priority 0"), text!(tunnel, " ip saddr != @", set, " drop"));
            self.table.add(Item::base_chain(&Name::new(GUARD_TUNNEL), hook, vec![rule]));
            Guard::marks("input", tunnel, Vec::new()).into_iter().for_each(|chain| self.table.add(chain));
        }
        let old = self.senders.replace(nodes.clone()).unwrap_or_default();
        old.difference(&nodes).for_each(|gone| self.table.remove(&Item::element(&set, text!(gone))));
        nodes.difference(&old).for_each(|new| self.table.add(Item::element(&set, text!(new))));
    }

    /// Writes the rules unless the kernel has them.
    pub async fn ensure(&mut self) -> Result<()> {
        self.table.verify().await;
        self.table.commit().await.map(drop).during("write the rules for masquerade and source checks")
    }

    /// Returns once another program has deleted the rules.
    pub async fn deleted(&self) {
        self.table.deleted().await;
    }
}

/// The host ports of a node's sandboxes. The kernel is not touched until a sandbox has one.
#[derive(Debug)]
pub struct HostPorts {
    table: Table,
    is_used: bool,
}

impl Default for HostPorts {
    fn default() -> HostPorts {
        HostPorts { table: Table::new(HOST_PORTS_TABLE), is_used: false }
    }
}

impl HostPorts {
    /// Checks that a sandbox's ports can be mapped.
    pub fn check(ports: &[HostPort]) -> Result<()> {
        match ports.iter().find_map(|port| port.host_ip.filter(|ip| ip.is_loopback() && ip.is_ipv6())) {
            Some(address) => Err(Error(format!("a hostPort on the IPv6 loopback address {address}"))),
            None => Ok(()),
        }
    }

    /// Maps exactly the ports of `sandboxes`, after those of `changed` were added or removed.
    pub async fn set(&mut self, sandboxes: &[Sandbox], changed: &[HostPort]) -> Result<()> {
        self.is_used = true;
        self.table.replace(ruleset(sandboxes));
        self.table.commit().await.during("write the rules for host ports")?;
        route_loopback(sandboxes)?;
        // A UDP flow would keep its old destination for as long as the client sends.
        let ports: Vec<u16> =
            changed.iter().filter(|port| port.protocol == Protocol::Udp).map(|port| port.host_port).collect();
        if !ports.is_empty() {
            let is_stale = move |flow: &conntrack::Flow| {
                flow.protocol == Protocol::Udp.number() && ports.contains(&flow.destination.port())
            };
            conntrack::delete(is_stale).await.during("remove the UDP flows of a host port")?;
        }
        Ok(())
    }

    /// Writes the rules again if another program has removed them.
    pub async fn repair(&mut self, sandboxes: &[Sandbox]) -> Result<()> {
        let is_needed = self.is_used || sandboxes.iter().any(|sandbox| !sandbox.host_ports.is_empty());
        if !is_needed {
            return Ok(());
        }
        if self.table.verify().await { route_loopback(sandboxes) } else { self.set(sandboxes, &[]).await }
    }
}

fn is_on_loopback(port: &HostPort) -> bool {
    port.host_ip.is_some_and(|address| address.is_loopback())
}

/// Lets the kernel route loopback addresses, only on the interfaces of pods that have a host port there.
fn route_loopback(sandboxes: &[Sandbox]) -> Result<()> {
    let entries = std::fs::read_dir("/proc/sys/net/ipv4/conf").during("list the interfaces")?;
    let interfaces: Vec<_> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    let mut on_bridges = "0";
    for sandbox in sandboxes.iter().filter(|sandbox| sandbox.host_ports.iter().any(is_on_loopback)) {
        match veth_name(true, &sandbox.id) {
            name if interfaces.contains(&name) => sysctl(&format!("ipv4/conf/{name}/route_localnet"), "1")?,
            _ => on_bridges = "1",
        }
    }
    let mut bridges = interfaces.iter().filter(|name| name.starts_with(BRIDGE_PREFIX));
    bridges.try_for_each(|name| sysctl(&format!("ipv4/conf/{name}/route_localnet"), on_bridges))
}

/// With `route_localnet` a pod could reach what listens on the node's loopback addresses. Replies get those only after NAT.
fn loopback_rules() -> Vec<Text> {
    let rules =
        |pods: Interface| ["saddr", "daddr"].map(|end| text!("ip ", end, " 127.0.0.0/8 iifname ", pods, " drop"));
    pod_interfaces().flat_map(rules).collect()
}

fn ruleset(sandboxes: &[Sandbox]) -> Ruleset {
    let (mut mappings, mut on_loopback, mut hairpins) = (Vec::new(), Vec::new(), Vec::new());
    for sandbox in sandboxes.iter().filter(|sandbox| !sandbox.host_ports.is_empty()) {
        for &pod in &sandbox.addresses {
            let family = Family::of(pod);
            hairpins.push(text!(family, " saddr ", pod, " ", family, " daddr ", pod, " ct status dnat masquerade"));
            let target = if pod.is_ipv4() { text!(pod) } else { text!("[", pod, "]") };
            for port in sandbox.host_ports.iter().filter(|port| port.host_ip.is_none_or(|ip| Family::of(ip) == family))
            {
                let host = match port.host_ip.filter(|address| !address.is_unspecified()) {
                    Some(address) => text!(family, " daddr ", address),
                    // Cluster DNS is on a link-local address, and must not go to a pod with the host port 53.
                    None if pod.is_ipv4() => text!("ip daddr != 127.0.0.0/8 ip daddr != 169.254.0.0/16"),
                    None => text!("ip6 daddr != ::1"),
                };
                let action = text!("dnat ", family, " to ", target, ":", port.container_port);
                let rule = text!(host, " ", port.protocol, " dport ", port.host_port, " ", action);
                if is_on_loopback(port) {
                    on_loopback.push(rule);
                    hairpins.push(text!("ip saddr 127.0.0.0/8 ip daddr ", pod, " ct status dnat masquerade"));
                } else {
                    mappings.push(rule);
                }
            }
        }
    }
    let (mut ruleset, ports) = (Ruleset::default(), Name::new("host-ports"));
    ruleset.add(arrival_chain("guard-loopback", BEFORE_TRACKING, loopback_rules()));
    for (chain, hook, mut rules) in [("from-others", "prerouting", Vec::new()), ("from-node", "output", on_loopback)] {
        rules.push(text!("fib daddr type local jump ", ports));
        ruleset.add(Item::base_chain(&Name::new(chain), text!("type nat hook ", hook, " priority -90"), rules));
    }
    ruleset.add(Item::chain(&ports, mappings));
    ruleset.add(Item::base_chain(&Name::new("hairpins"), text!("type nat hook postrouting priority 105"), hairpins));
    ruleset
}
