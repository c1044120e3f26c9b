//! From frontends to nftables items. No I/O.
//!
//! A verdict map leads from an address to a chain. The chain draws an index and looks up the address and that index in a map of
//! endpoints. Chains are named after their rules, so all Services with the same number of endpoints and the same policies share
//! one, and a Service is only map elements. Session affinity and source ranges need chains of their own.
//!
//! All chains of Services are of type `nat`, so only the first packet of a connection passes them.

use std::net::{IpAddr, SocketAddr};

use fairlead_nft::{Family, Item, Name, Protocol, Text, text};

use crate::config::PodTraffic;
use crate::service::{Address, Frontend, Host, Role, networks};

/// In the maps of endpoints, the indexes for the policy `Local` start here.
const LOCAL_INDEXES: usize = 100_000_000;

fn frontends_map(family: Family, is_node_port: bool) -> Name {
    Name::new(text!(if is_node_port { "node-ports-" } else { "frontends-" }, family))
}

fn cluster_ips_set(family: Family) -> Name {
    Name::new(text!("cluster-ips-", family))
}

fn hairpin_set(family: Family) -> Name {
    Name::new(text!("hairpin-", family))
}

fn mark(host: &Host) -> u32 {
    1 << (host.config.masquerade_bit % 32)
}

/// The match for packets from pods, or for all others. `None` if they cannot be told apart.
fn from_pods(host: &Host, family: Family, is_from_pods: bool) -> Option<Text> {
    let operator = if is_from_pods { "" } else { "!= " };
    let cidrs = match &host.config.pod_traffic {
        PodTraffic::Interface(interface) => return Some(text!("iifname ", operator, interface)),
        PodTraffic::ClusterCidrs => &host.config.cluster_cidrs,
        PodTraffic::NodeCidrs => &host.pod_cidrs,
    };
    let cidrs = networks(family, cidrs.iter().copied());
    (!cidrs.is_empty()).then(|| text!(family, " saddr ", operator, Text::any_of(cidrs)))
}

/// The items that do not depend on any Service.
pub(crate) fn base(host: &Host) -> Vec<Item> {
    let (mut items, mut services, mark) = (Vec::new(), Vec::new(), mark(host));
    let mut postrouting =
        vec![text!("meta mark & ", mark, " != 0 meta mark set meta mark ^ ", mark, " masquerade fully-random")];
    for family in Family::ALL {
        let (frontends, node_ports) = (frontends_map(family, false), frontends_map(family, true));
        let (cluster_ips, hairpin, ip) = (cluster_ips_set(family), hairpin_set(family), family.address_type());
        items.extend([
            Item::map(&frontends, text!("type ", ip, " . inet_proto . inet_service : verdict")),
            Item::map(&node_ports, text!("type inet_proto . inet_service : verdict")),
            Item::set(&cluster_ips, text!("type ", ip)),
            Item::set(&hairpin, text!("type ", ip, " . ", ip)),
        ]);
        services.push(text!(family, " daddr . meta l4proto . th dport vmap @", frontends));
        services.push(text!(family, " daddr @", cluster_ips, " goto refuse-connection"));
        let loopback = if family == Family::V4 { "127.0.0.0/8" } else { "::1" };
        let lookup =
            text!(family, " daddr != ", loopback, " fib daddr type local meta l4proto . th dport vmap @", node_ports);
        match host.node_port_networks(family) {
            None => services.push(lookup),
            Some(networks) => services.extend(networks.iter().map(|each| text!(family, " daddr ", each, " ", lookup))),
        }
        postrouting.push(text!(
            "ct status dnat ",
            family,
            " saddr . ",
            family,
            " daddr @",
            hairpin,
            " masquerade fully-random"
        ));
    }
    let hook = |name, priority: i32, rules| {
        Item::base_chain(&Name::new(text!("nat-", name)), text!("type nat hook ", name, " priority ", priority), rules)
    };
    // ICMP errors are rate limited, and resets are not.
    let refuse = vec![text!("meta l4proto 6 reject with tcp reset"), text!("reject")];
    items.extend([
        Item::chain(&Name::new("refuse-connection"), refuse),
        hook("prerouting", -100, services.clone()),
        hook("output", -100, services),
        hook("postrouting", 100, postrouting),
        crate::challenge::untracked(),
    ]);
    items
}

/// Makes the proxy refuse connections to other ports of a cluster IP.
pub(crate) fn cluster_ip(ip: IpAddr) -> Item {
    Item::element(&cluster_ips_set(Family::of(ip)), text!(ip))
}

/// The items of one frontend.
pub(crate) fn frontend(host: &Host, frontend: &Frontend) -> Vec<Item> {
    let mut builder = Builder { frontend, items: Vec::new() };
    let mut verdict = builder.route(host);
    let Address { family, ip, protocol, port } = frontend.address;
    if let Some(sources) = &frontend.sources {
        let allowed = sources.iter().map(|source| text!(family, " saddr ", source, " ", verdict));
        verdict = builder.goto("sources", allowed.chain([text!("drop")]).collect());
    }
    let key = text!(ip.map(|ip| text!(ip, " . ")).unwrap_or_default(), protocol.number(), " . ", port);
    builder.items.push(Item::mapping(&frontends_map(family, ip.is_none()), key, verdict));
    let hairpin = hairpin_set(family);
    builder.items.extend(frontend.backends.hairpin.iter().map(|ip| Item::element(&hairpin, text!(ip, " . ", ip))));
    builder.items
}

struct Builder<'a> {
    frontend: &'a Frontend,
    items: Vec<Item>,
}

impl Builder<'_> {
    fn goto(&mut self, prefix: &'static str, rules: Vec<Text>) -> Text {
        let chain = Item::shared_chain(prefix, rules);
        let verdict = text!("goto ", chain.name());
        self.items.push(chain);
        verdict
    }

    /// The verdict that applies the traffic policy and requests masquerading.
    fn route(&mut self, host: &Host) -> Text {
        let Frontend { address: Address { family, .. }, role, is_local, ref backends, .. } = *self.frontend;
        if backends.cluster.is_empty() {
            return text!("goto refuse-connection");
        }
        let masquerade = text!("meta mark set meta mark | ", mark(host));
        let mut rules = Vec::new();
        match (role, is_local) {
            (Role::ClusterIp, _) if !host.config.masquerade_all => {
                rules.extend(from_pods(host, family, false).map(|others| text!(others, " ", masquerade)));
            }
            (Role::ClusterIp, _) | (_, false) => rules.push(masquerade),
            // The external policy `Local` is for clients outside of the cluster.
            (_, true) => {
                let cluster = self.pick(false);
                let cluster = self.goto("cluster", cluster);
                rules.extend(from_pods(host, family, true).map(|pods| text!(pods, " ", cluster)));
                rules.push(text!("fib saddr type local ", masquerade, " ", cluster));
            }
        }
        rules.extend(self.pick(is_local));
        self.goto(if role == Role::ClusterIp { "internal" } else { "external" }, rules)
    }

    /// The rules that choose an endpoint.
    fn pick(&mut self, is_local: bool) -> Vec<Text> {
        let Frontend { address: Address { family, ip, protocol, port }, ref backends, .. } = *self.frontend;
        let (endpoints, first) = if is_local { (&backends.local, LOCAL_INDEXES) } else { (&backends.cluster, 0) };
        if endpoints.is_empty() {
            return vec![text!("drop")];
        }
        if let Some((identity, seconds)) = &backends.affinity {
            let displaced = if is_local { &[][..] } else { &backends.displaced[..] };
            let rules = self.sticky(endpoints, displaced, identity, *seconds);
            return vec![self.goto("affinity", rules)];
        }
        // A map per protocol, because nft 1.0 cannot read a declaration with `th dport` back from the kernel.
        let map = Name::new(text!(if ip.is_some() { "endpoints-" } else { "node-endpoints-" }, family, "-", protocol));
        let lookup =
            text!(ip.map(|_| text!(family, " daddr . ")).unwrap_or_default(), protocol, " dport . numgen random mod ");
        self.items.push(Item::map(&map, text!("typeof ", lookup, "2 : ", family, " daddr . ", protocol, " dport")));
        let key = text!(ip.map(|ip| text!(ip, " . ")).unwrap_or_default(), port, " . ");
        for (index, endpoint) in endpoints.iter().enumerate() {
            self.items.push(Item::mapping(
                &map,
                text!(key, first + index),
                text!(endpoint.ip(), " . ", endpoint.port()),
            ));
        }
        vec![text!(
            family.matcher(),
            " dnat ",
            family,
            " to ",
            lookup,
            endpoints.len(),
            " offset ",
            first,
            " map @",
            map
        )]
    }

    /// Each endpoint has a set of its clients, which is deleted with it. The clients of a `displaced` one stay in its set and enter
    /// no other, so they return to it. Meanwhile a hash of their address chooses. They also enter the set `moved`, so that the
    /// same hash chooses if their endpoint is removed. It chooses anew whenever the number of endpoints changes.
    fn sticky(
        &mut self,
        endpoints: &[SocketAddr],
        displaced: &[SocketAddr],
        identity: &str,
        seconds: u32,
    ) -> Vec<Text> {
        let Address { family, protocol, .. } = self.frontend.address;
        // Returns the match for an endpoint's clients, and the statement that adds one.
        let clients = |items: &mut Vec<Item>, endpoint: &SocketAddr| {
            let set = Name::hashed("clients", &format!("{identity} {endpoint} {seconds}"));
            items.push(Item::dynamic_set(&set, text!("type ", family.address_type()), seconds));
            (text!(family, " saddr @", set, " "), text!("update @", set, " { ", family, " saddr } "))
        };
        let moved = Name::hashed("moved", &format!("{identity} {family:?} {seconds}"));
        self.items.push(Item::dynamic_set(&moved, text!("type ", family.address_type()), seconds));
        let by_hash = |index: usize| text!("jhash ", family, " saddr mod ", endpoints.len(), " seed 1 == ", index, " ");
        let (mut known, mut settling, mut new) = (Vec::new(), Vec::new(), Vec::new());
        if !displaced.is_empty() {
            let mut rules = vec![text!("update @", moved, " { ", family, " saddr }")];
            rules.extend(endpoints.iter().enumerate().map(|(index, to)| text!(by_hash(index), dnat(protocol, *to))));
            let stand_in = self.goto("stand-in", rules);
            for endpoint in displaced {
                let (is_client, remember) = clients(&mut self.items, endpoint);
                known.push(text!(is_client, remember, stand_in));
            }
        }
        for (index, endpoint) in endpoints.iter().enumerate() {
            let ((is_client, remember), dnat) = (clients(&mut self.items, endpoint), dnat(protocol, *endpoint));
            known.push(text!(is_client, remember, dnat));
            // The second rule serves new clients when the set is full.
            let chain = self.goto("endpoint", vec![text!(remember, dnat), dnat]);
            settling.push(text!(family, " saddr @", moved, " ", by_hash(index), chain));
            new.push(text!("numgen random mod ", endpoints.len() - index, " 0 ", chain));
        }
        known.extend(settling);
        known.extend(new);
        known
    }
}

fn dnat(protocol: Protocol, to: SocketAddr) -> Text {
    let ip = if to.is_ipv4() { text!(to.ip()) } else { text!("[", to.ip(), "]") };
    text!("meta l4proto ", protocol.number(), " dnat ", Family::of(to.ip()), " to ", ip, ":", to.port())
}
