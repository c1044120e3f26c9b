//! From policies, pods and namespaces to the whole table. No I/O.
//!
//! Each [`Check`] has a verdict map from a pod's address to `return`, or to a chain that returns for what the pod's policies allow
//! and drops the rest. Pods with the same policies share that chain. The peers of a rule are a set, so a change of a peer is a
//! change of one element.
//!
//! A part of a policy that cannot be used allows nothing, and the policy still isolates its pods.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, Lister};
use fairlead_nft::{Family, Item, Name, Protocol, Ruleset, Text, text};
use fairlead_services::INGRESS_MARK;
use fairlead_typed::core_v1::{Namespace, Node, Pod};
use fairlead_typed::networking_v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use fairlead_typed::{IntOrString, Kind as _, List};
use ipnet::IpNet;

use crate::check::{Check, Direction, Size};
use crate::pods::{self, Holders, Leases};
use crate::ranges::{self, Range};
use crate::{Config, hooks, proxy};

#[derive(Clone, Debug)]
pub(crate) struct Caches {
    pub(crate) pods: Lister<Pod>,
    pub(crate) namespaces: Lister<Namespace>,
    pub(crate) policies: Lister<NetworkPolicy>,
    pub(crate) nodes: Lister<Node>,
}

#[derive(Debug, Default)]
pub(crate) struct Compiled {
    pub(crate) ruleset: Ruleset,
    /// The local pods that a policy selects, and those policies.
    pub(crate) isolated: BTreeMap<Key, BTreeSet<Key>>,
    /// What was left out of which policy.
    pub(crate) problems: BTreeSet<(Key, String)>,
}

/// One rule of a policy in one family. It allows what matches any of `peers` and any of the ports.
#[derive(Debug, Default)]
struct Rule {
    peers: Vec<Text>,
    /// Matches that do not depend on the local pod.
    ports: Vec<Text>,
    /// Names of the local pod's ports.
    own_ports: Vec<(Protocol, String)>,
    /// A match for what the rule allows besides, because it selects the ingress proxies.
    to_proxies: Option<Text>,
}

struct Compiler<'a> {
    node: &'a str,
    leases: &'a Leases,
    caches: &'a Caches,
    /// The HTTP and the HTTPS port of the ingress proxies.
    proxy_ports: Option<[u16; 2]>,
    /// All pods of the cluster, which only rules with selectors or named egress ports need.
    holders: &'a OnceCell<Holders>,
    named_sets: BTreeSet<Name>,
    /// The set of each rule's selected pods, by its name without a size.
    peer_sets: BTreeMap<Name, Name>,
    out: Compiled,
}

pub(crate) fn compile(config: &Config, proxy_ports: Option<[u16; 2]>, leases: &Leases, caches: &Caches) -> Compiled {
    let (node, holders, named_sets) = (config.node_name.as_str(), &OnceCell::new(), BTreeSet::new());
    let (peer_sets, out) = (BTreeMap::new(), Compiled::default());
    let mut compiler = Compiler { node, leases, caches, proxy_ports, holders, named_sets, peer_sets, out };
    let (mut compiled, mut policies) = (BTreeMap::new(), BTreeMap::new());
    let local = pods::holders(node, leases, &caches.pods.on_node(node));
    let size = Size::at_least(local.len());
    for (address, pod) in local {
        let family = Family::of(address);
        compiler.add(Item::element(&hooks::self_set(family), text!(address, " . ", address)));
        for check in Check::all() {
            let Some(pod) = &pod else {
                compiler.add(Item::mapping(&check.pods_map(family, size), text!(address), hooks::deny()));
                continue;
            };
            let (mut lines, mut is_isolated) = (Vec::new(), false);
            let nearby =
                policies.entry(pod.namespace().to_owned()).or_insert_with(|| caches.policies.within(pod.namespace()));
            let selects = |policy: &&Cached<NetworkPolicy>| policy.spec().pod_selector().matches(pod.meta().labels());
            for policy in nearby.iter().filter(selects).filter(|policy| check.direction.is_isolated_by(policy)) {
                is_isolated = true;
                compiler.out.isolated.entry(Key::of(pod)).or_default().insert(Key::of(policy));
                let rules = compiled.entry((Key::of(policy), check, family));
                for rule in rules.or_insert_with(|| compiler.rules(policy, check, family)) {
                    lines.extend(rule.lines(pod, check));
                }
            }
            let mut verdict = text!("return");
            if is_isolated {
                lines.push(hooks::denial(check));
                let chain = Item::shared_chain(check.name(), lines);
                verdict = text!("goto ", chain.name());
                compiler.add(chain);
            }
            compiler.add(Item::mapping(&check.pods_map(family, size), text!(address), verdict));
        }
    }
    compiler.add_nodes();
    let has_isolated_pods = !compiler.out.isolated.is_empty();
    hooks::add(&mut compiler.out.ruleset, config, has_isolated_pods, size);
    compiler.out
}

impl Rule {
    fn lines(&self, pod: &Pod, check: Check) -> Vec<Text> {
        let own = self.own_ports.iter().flat_map(|(protocol, name)| {
            pods::named_ports(pod, *protocol, name).map(move |port| text!(protocol, check.port_field(), port, " "))
        });
        let ports: Vec<Text> = self.ports.iter().cloned().chain(own).collect();
        let matches = self.peers.iter().flat_map(|peers| ports.iter().map(move |ports| text!(peers, ports)));
        matches.chain(self.to_proxies.clone()).map(|matches| text!(matches, "return")).collect()
    }
}

impl<'a> Compiler<'a> {
    fn add(&mut self, item: Item) {
        self.out.ruleset.add(item);
    }

    fn pods_of(&self, family: Family) -> impl Iterator<Item = (IpAddr, &'a Pod)> + use<'a> {
        let holders = self.holders.get_or_init(|| pods::holders(self.node, self.leases, &self.caches.pods.list()));
        let known = holders.iter().filter_map(|(address, pod)| Some((*address, &**pod.as_ref()?)));
        known.filter(move |(address, _)| Family::of(*address) == family)
    }

    fn rules(&mut self, policy: &NetworkPolicy, check: Check, family: Family) -> Vec<Rule> {
        let direction = check.direction;
        let rules: Vec<_> = if direction.is_egress() {
            policy.spec().egress().iter().map(|rule| (rule.to(), rule.ports())).collect()
        } else {
            policy.spec().ingress().iter().map(|rule| (rule.from(), rule.ports())).collect()
        };
        let compile = |(index, (peers, ports)): (usize, (List<'_, NetworkPolicyPeer>, _))| {
            let mut rule = self.ports(policy, ports, check, family);
            if direction == Direction::FromProxy {
                rule.peers.extend((peers.is_empty() || self.covers_this_node(peers)).then(Text::default));
            } else {
                let set = Name::hashed(text!("peers-", family), &format!("{} {direction:?} {index}", Key::of(policy)));
                let sets = self.peers(policy, peers, family, &set, direction);
                rule.peers.extend(sets.into_iter().map(|set| text!(family, check.peer_field(), set, " ")));
            }
            if peers.iter().any(|peer| proxy::is_selected(peer, policy.namespace(), &self.caches.namespaces)) {
                self.allow_proxies(&mut rule, ports, check, family);
            }
            rule
        };
        rules.into_iter().enumerate().map(compile).collect()
    }

    /// Whether an `ipBlock` admits this node's proxy at the pods of other nodes. It then does so at those of this one.
    fn covers_this_node(&self, peers: List<'_, NetworkPolicyPeer>) -> bool {
        let own = self.caches.nodes.named("", self.node).map(|node| proxy::addresses(&node)).unwrap_or_default();
        let blocks = peers.iter().filter_map(NetworkPolicyPeer::ip_block);
        let mut ranges = blocks.flat_map(|block| block_ranges(block, Family::V4, None).unwrap_or_default());
        ranges.any(|(first, last)| own.iter().any(|address| (first..=last).contains(&address.to_bits().into())))
    }

    fn allow_proxies(&self, rule: &mut Rule, ports: List<'_, NetworkPolicyPort>, check: Check, family: Family) {
        let allowed = self.proxy_ports.into_iter().flat_map(|own| proxy::allowed_ports(own, ports));
        let allowed = ranges::port_set(allowed.map(|port| (port.into(), port.into())).collect());
        let allowed = allowed.map(|ports| text!("tcp", check.port_field(), ports, " "));
        match (check.direction, family) {
            // Only the proxy's connections reach these two chains.
            (Direction::ToProxy, _) => (rule.peers, rule.to_proxies) = (vec![Text::default()], allowed),
            (Direction::FromProxy, _) => rule.peers = vec![Text::default()],
            (Direction::Ingress, Family::V4) => rule.peers.push(text!("ct mark ", INGRESS_MARK, " ")),
            (Direction::Egress, Family::V4) => {
                rule.to_proxies =
                    allowed.map(|ports| text!("ip", check.peer_field(), "@", proxy::nodes_set(), " ", ports));
            }
            // IPv6 is not routed between nodes.
            (_, Family::V6) => {}
        }
    }

    fn add_nodes(&mut self) {
        let set = proxy::nodes_set();
        self.add(Item::set(&set, text!("type ipv4_addr")));
        for address in self.caches.nodes.list().iter().flat_map(|node| proxy::addresses(node)) {
            self.add(Item::element(&set, text!(address)));
        }
    }

    /// The sets of addresses that a rule allows.
    fn peers(
        &mut self,
        policy: &NetworkPolicy,
        peers: List<'_, NetworkPolicyPeer>,
        family: Family,
        set: &Name,
        direction: Direction,
    ) -> Vec<Text> {
        if peers.is_empty() {
            return vec![text!(if family == Family::V4 { "0.0.0.0/0" } else { "::/0" })];
        }
        let (has_pods, mut blocks) = (direction != Direction::ToProxy, Vec::new());
        let excepted = if has_pods { None } else { Some(proxy::link_local(family)) };
        for block in peers.iter().filter_map(NetworkPolicyPeer::ip_block) {
            match block_ranges(block, family, excepted) {
                Ok(ranges) => blocks.extend(ranges),
                Err(problem) => drop(self.out.problems.insert((Key::of(policy), problem))),
            }
        }
        let mut sets = Vec::from_iter(ranges::address_set(family, blocks));
        let selectors =
            peers.iter().filter(|peer| has_pods && peer.pod_selector().or(peer.namespace_selector()).is_some());
        if selectors.clone().next().is_some() {
            sets.push(text!("@", self.peer_set(policy, selectors, family, set)));
        }
        sets
    }

    /// The set of the pods that `selectors` select. The check of the replies shares it.
    fn peer_set<'p>(
        &mut self,
        policy: &NetworkPolicy,
        selectors: impl Iterator<Item = &'p NetworkPolicyPeer>,
        family: Family,
        prefix: &Name,
    ) -> Name {
        if let Some(set) = self.peer_sets.get(prefix) {
            return set.clone();
        }
        let mut addresses = BTreeSet::new();
        for peer in selectors {
            let (namespaces, mut is_selected) = (&self.caches.namespaces, BTreeMap::new());
            let selects_namespace = |name: &str| match peer.namespace_selector() {
                Some(selector) => {
                    namespaces.named("", name).is_some_and(|found| selector.matches(found.meta().labels()))
                }
                None => name == policy.namespace(),
            };
            for (address, pod) in self.pods_of(family) {
                if *is_selected.entry(pod.namespace()).or_insert_with(|| selects_namespace(pod.namespace()))
                    && peer.pod_selector().is_none_or(|selector| selector.matches(pod.meta().labels()))
                {
                    addresses.insert(address);
                }
            }
        }
        let size = Size::at_least(addresses.len());
        let set = size.name(text!(prefix));
        self.add(Item::set(&set, size.declaration(text!(family.address_type()))));
        addresses.into_iter().for_each(|address| self.add(Item::element(&set, text!(address))));
        self.peer_sets.insert(prefix.clone(), set.clone());
        set
    }

    /// A rule without peers.
    fn ports(
        &mut self,
        policy: &NetworkPolicy,
        ports: List<'_, NetworkPolicyPort>,
        check: Check,
        family: Family,
    ) -> Rule {
        let (mut rule, mut numbers) = (Rule::default(), BTreeMap::<Protocol, Vec<Range>>::new());
        if ports.is_empty() {
            rule.ports.push(Text::default());
        }
        for port in ports {
            match (Protocol::parse(port.protocol().unwrap_or_default()), port.port()) {
                (Some(protocol), None) => rule.ports.push(text!("meta l4proto ", protocol.number(), " ")),
                (Some(protocol), Some(IntOrString::String(name))) if !check.direction.is_egress() => {
                    rule.own_ports.push((protocol, name));
                }
                (Some(_), Some(IntOrString::String(_))) if check.direction == Direction::ToProxy => {}
                (Some(protocol), Some(IntOrString::String(name))) => {
                    let set = self.named_port_set(family, protocol, &name);
                    rule.ports.push(text!(
                        family,
                        check.peer_field(),
                        ". ",
                        protocol,
                        check.port_field(),
                        "@",
                        set,
                        " "
                    ));
                }
                (Some(protocol), Some(IntOrString::Int(first)))
                    if let Some(range) = port_range(first, port.end_port()) =>
                {
                    numbers.entry(protocol).or_default().push(range);
                }
                _ => {
                    self.out.problems.insert((Key::of(policy), "a port has an invalid number or protocol".into()));
                }
            }
        }
        let matches = |(protocol, ranges)| Some(text!(protocol, check.port_field(), ranges::port_set(ranges)?, " "));
        rule.ports.extend(numbers.into_iter().filter_map(matches));
        rule
    }

    /// The set of all pods that have a port of this name, each with its number there.
    fn named_port_set(&mut self, family: Family, protocol: Protocol, name: &str) -> Name {
        let set = Name::hashed(text!("port-", family, "-", protocol), name);
        if self.named_sets.insert(set.clone()) {
            self.add(Item::set(&set, text!("type ", family.address_type(), " . inet_service")));
            for (address, pod) in self.pods_of(family) {
                for port in pods::named_ports(pod, protocol, name) {
                    self.add(Item::element(&set, text!(address, " . ", port)));
                }
            }
        }
        set
    }
}

fn port_range(first: i64, last: Option<i64>) -> Option<Range> {
    let (first, last) = (u16::try_from(first).ok()?, u16::try_from(last.unwrap_or(first)).ok()?);
    (first <= last).then_some((first.into(), last.into()))
}

fn block_ranges(block: &IPBlock, family: Family, excepted: Option<Range>) -> Result<Vec<Range>, String> {
    let parse = |cidr: &str| {
        let network =
            cidr.parse::<IpNet>().map_err(|_| format!("{cidr:?} is not a CIDR, so its ipBlock allows nothing"))?;
        Ok::<_, String>((Family::of(network.addr()) == family).then(|| ranges::of_network(network)))
    };
    let holes = block.except().iter().map(parse).filter_map(Result::transpose);
    let holes = holes.chain(excepted.map(Ok)).collect::<Result<_, _>>()?;
    Ok(parse(block.cidr())?.map(|whole| ranges::without(whole, holes)).unwrap_or_default())
}
