//! Which addresses may be announced, and by which node. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use fairlead_client::typed::Cached;
use fairlead_nft::Protocol;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::{EndpointConditions, EndpointSlice};
use ipnet::Ipv4Net;

const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// How long a node keeps its rank after its readiness has become unknown.
const GRACE: Duration = Duration::from_secs(15);

/// What the choice of an owner needs to know about a Node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) addresses: Vec<Ipv4Addr>,
    pub(crate) is_cordoned: bool,
    is_eligible: bool,
    /// Whether it would be eligible, had the API heard of it.
    is_unheard: bool,
}

/// When this process last saw each node eligible.
///
/// A server that was cut off returns with all other nodes marked as unknown, and they need some seconds to correct that. Waiting
/// for them costs nothing, because the address of a node that is really dead has long moved.
#[derive(Debug, Default)]
pub(crate) struct Grace(BTreeMap<String, Instant>);

impl Grace {
    pub(crate) fn apply(&mut self, members: &mut [Member], now: Instant) {
        self.0.retain(|_, seen| now - *seen < GRACE);
        for member in members {
            if member.is_eligible {
                self.0.insert(member.name.clone(), now);
            }
            member.is_eligible |= member.is_unheard && self.0.contains_key(&member.name);
        }
    }
}

impl Member {
    pub(crate) fn of(node: &Node) -> Member {
        let is_wanted = !node.is_terminating() && node.label(EXCLUDED_LABEL).is_none();
        Member {
            name: node.name().to_owned(),
            addresses: node.status().addresses().iter().filter_map(|each| each.address().parse().ok()).collect(),
            is_cordoned: node.spec().unschedulable(),
            is_eligible: is_wanted && node.is_ready(),
            is_unheard: is_wanted && node.status().condition("Ready").is_some_and(|it| it.status() == "Unknown"),
        }
    }

    /// The node with the highest score owns an address, so a node that comes or goes moves no address between others.
    fn score(&self, address: Ipv4Addr) -> u64 {
        hash(self.name.bytes().chain(address.octets()))
    }
}

/// FNV-1a with SplitMix64's finalizer. It must not change: nodes of different versions have to agree.
pub(crate) fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let hash =
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// An address that the bare-metal provider has given to a Service.
#[derive(Debug)]
pub(crate) struct Balancer {
    pub(crate) address: Ipv4Addr,
    pub(crate) ports: Vec<(Protocol, u16)>,
    /// With `externalTrafficPolicy: Local`, the nodes that can serve it.
    nodes: Option<BTreeSet<String>>,
    /// The highest resource version of the objects behind it.
    pub(crate) version: u64,
}

/// An object's resource version. Kubernetes defines those of one resource as numbers that grow.
pub(crate) fn version(text: &str) -> u64 {
    text.parse().unwrap_or(0)
}

/// The nodes with a ready endpoint or, if there are none, with one that is terminating and still serves.
fn nodes_with_endpoints(slices: &[Cached<EndpointSlice>]) -> BTreeSet<String> {
    let with = |is_wanted: fn(&EndpointConditions) -> bool| -> BTreeSet<String> {
        let endpoints =
            slices.iter().filter(|slice| slice.address_type() == "IPv4").flat_map(|slice| slice.endpoints());
        endpoints
            .filter(|each| is_wanted(each.conditions()))
            .filter_map(|each| Some(each.node_name()?.to_owned()))
            .collect()
    };
    let ready = with(|conditions| conditions.ready() != Some(false));
    match ready.is_empty() {
        true => with(|conditions| conditions.serving() != Some(false) && conditions.terminating() == Some(true)),
        false => ready,
    }
}

impl Balancer {
    /// `None` unless the Service shows the address, which the provider has claimed for it.
    pub(crate) fn new(address: Ipv4Addr, service: &Service, slices: &[Cached<EndpointSlice>]) -> Option<Balancer> {
        let (spec, ingresses) = (service.spec(), service.status().load_balancer().ingress());
        let ports = spec.ports().iter();
        let ports = ports.filter_map(|port| Some((Protocol::parse(port.protocol())?, port.port().try_into().ok()?)));
        let is_local = spec.external_traffic_policy() == "Local";
        let versions = slices.iter().filter(|_| is_local).map(|slice| version(slice.resource_version()));
        ingresses.iter().any(|ingress| ingress.ip().parse() == Ok(address)).then(|| Balancer {
            address,
            ports: ports.collect(),
            nodes: is_local.then(|| nodes_with_endpoints(slices)),
            version: versions.fold(version(service.resource_version()), u64::max),
        })
    }

    /// Whether it leads to a pod. With the policy `Local` and no endpoints, no node may announce it.
    pub(crate) fn is_open(&self) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| !nodes.is_empty())
    }

    /// The position of `node` among those that may announce it, with its score. `None` if it may not. If no Node reports an
    /// address in `subnet`, all are taken to be attached to it.
    pub(crate) fn rank(&self, node: &str, subnet: Ipv4Net, members: &[Member]) -> Option<(usize, u64)> {
        let is_attached = |member: &Member| member.addresses.iter().any(|address| subnet.contains(address));
        let is_reported = members.iter().any(is_attached);
        let candidates = members
            .iter()
            .filter(|member| member.is_eligible && (!is_reported || is_attached(member)))
            .filter(|member| self.nodes.as_ref().is_none_or(|nodes| nodes.contains(&member.name)));
        let own = candidates.clone().find(|member| member.name == node)?.score(self.address);
        Some((candidates.filter(|other| (other.score(self.address), &*other.name) > (own, node)).count(), own))
    }
}

#[cfg(test)]
mod tests {
    use fairlead_harness::parse;

    use super::*;

    impl Balancer {
        fn owner<'a>(&self, subnet: Ipv4Net, members: &'a [Member]) -> Option<&'a str> {
            members.iter().map(|it| &*it.name).find(|name| matches!(self.rank(name, subnet, members), Some((0, _))))
        }
    }

    fn members(numbers: impl IntoIterator<Item = u8>) -> Vec<Member> {
        let member = |n| Member {
            name: format!("n{n}"),
            addresses: vec![[192, 0, 2, n].into()],
            is_cordoned: false,
            is_eligible: true,
            is_unheard: false,
        };
        numbers.into_iter().map(member).collect()
    }

    fn owners(subnet: &str, members: &[Member]) -> Vec<Option<String>> {
        let subnet: Ipv4Net = subnet.parse().unwrap();
        let balancers = subnet.hosts().map(|address| Balancer { address, ports: Vec::new(), nodes: None, version: 0 });
        balancers.map(|balancer| balancer.owner(subnet, members).map(str::to_owned)).collect()
    }

    #[test]
    fn addresses_are_spread_and_move_only_from_a_node_that_leaves() {
        let before = owners("192.0.2.0/24", &members([1, 2, 3]));
        assert_eq!(before, owners("192.0.2.0/24", &members([3, 1, 2])));
        let count = |name| before.iter().filter(|owner| owner.as_deref() == Some(name)).count();
        assert_eq!(["n1", "n2", "n3"].map(count), [75, 98, 81], "nodes of different versions must agree");
        for (old, new) in before.iter().zip(owners("192.0.2.0/24", &members([1, 2]))) {
            assert!(new.is_some() && (*old == new || old.as_deref() == Some("n3")), "{old:?} {new:?}");
        }
    }

    #[test]
    fn a_node_that_was_ready_keeps_its_rank_for_a_while_unless_it_reports_otherwise() {
        let (mut grace, begun) = (Grace::default(), Instant::now());
        for (seconds, ready, expected) in [
            (0, "Unknown", false),
            (1, "True", true),
            (2, "False", false),
            (15, "Unknown", true),
            (16, "Unknown", false),
        ] {
            let node = format!("metadata: {{name: n1}}\nstatus: {{conditions: [{{type: Ready, status: '{ready}'}}]}}");
            let mut members = [Member::of(&parse::<Node>(&node))];
            grace.apply(&mut members, begun + Duration::from_secs(seconds));
            assert_eq!(members[0].is_eligible, expected, "after {seconds} s");
        }
    }

    #[test]
    fn only_nodes_on_the_subnet_own_its_addresses() {
        let distinct = |subnet, members: &[Member]| BTreeSet::from_iter(owners(subnet, members).into_iter().flatten());
        let mut all = members([1, 200]);
        assert_eq!(distinct("192.0.2.0/25", &all), ["n1".to_owned()].into());
        assert_eq!(distinct("198.51.100.0/24", &all).len(), 2);
        all[0].is_eligible = false;
        assert_eq!(distinct("192.0.2.0/25", &all), [].into());
    }

    #[test]
    fn the_policy_local_prefers_ready_endpoints_to_terminating_ones() {
        let service: Service =
            parse("spec: {externalTrafficPolicy: Local}\nstatus: {loadBalancer: {ingress: [{ip: 192.0.2.50}]}}");
        let owner = |endpoints: &[&str]| {
            let slice: EndpointSlice = parse(&format!("addressType: IPv4\nendpoints: [{}]", endpoints.join(", ")));
            let balancer = Balancer::new([192, 0, 2, 50].into(), &service, &[slice.into()]).unwrap();
            balancer.owner("192.0.2.0/24".parse().unwrap(), &members(1..=3)).map(str::to_owned)
        };
        let stopped = "{nodeName: n3, conditions: {ready: false, serving: false, terminating: true}}";
        for (ready, draining) in [("n1", "n2"), ("n2", "n1")] {
            let serving =
                format!("{{nodeName: {draining}, conditions: {{ready: false, serving: true, terminating: true}}}}");
            assert_eq!(owner(&[&format!("{{nodeName: {ready}}}"), &serving, stopped]).as_deref(), Some(ready));
            assert_eq!(owner(&[&serving, stopped]).as_deref(), Some(draining));
        }
        assert_eq!(owner(&[stopped]), None);
        assert!(Balancer::new([192, 0, 2, 51].into(), &service, &[]).is_none());
    }
}
