//! From a Service and its EndpointSlices to frontends: the addresses and ports that it claims, with their endpoints. No I/O.
//!
//! A field that cannot be used is left out and reported; the rest of the Service works.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use fairlead_client::typed::Cached;
use fairlead_nft::{Family, Protocol};
use fairlead_services::{USED_PORTS, Unreachable, is_port_taken};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, PortStatus, Service, ServicePort};
use fairlead_typed::discovery_v1::{Endpoint, EndpointSlice};
use ipnet::IpNet;

use crate::config::{Config, NodePortAddresses};

/// A Service with this label belongs to another proxy.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The earlier form of `spec.loadBalancerSourceRanges`.
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const AFFINITY_SECONDS_DEFAULT: i64 = 10_800;
const AFFINITY_SECONDS_MAX: i64 = 86_400;

/// What the rules depend on besides Services: the settings and the Node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) zone: Option<String>,
    /// At most one of each family.
    pub(crate) primary_addresses: Vec<IpAddr>,
    pub(crate) pod_cidrs: Vec<IpNet>,
    /// The Node's [`USED_PORTS`].
    pub(crate) used_ports: String,
}

impl Host {
    pub(crate) fn new(config: &Config, node: Option<&Node>) -> Host {
        let reported = |kind| {
            let addresses = node.into_iter().flat_map(|node| node.status().addresses());
            addresses.filter(move |each| each.type_() == kind).filter_map(|each| each.address().parse().ok())
        };
        let candidates = || config.node_address.into_iter().chain(reported("InternalIP")).chain(reported("ExternalIP"));
        let primary = |family| candidates().find(|address| Family::of(*address) == family);
        let pod_cidrs = node.into_iter().flat_map(|node| node.spec().pod_cidrs());
        Host {
            config: config.clone(),
            zone: node.and_then(|node| node.label(ZONE_LABEL)).map(str::to_owned),
            primary_addresses: Family::ALL.into_iter().filter_map(primary).collect(),
            pod_cidrs: pod_cidrs.filter_map(|cidr| cidr.parse().ok()).collect(),
            used_ports: node.and_then(|node| node.annotation(USED_PORTS)).unwrap_or_default().to_owned(),
        }
    }

    /// The networks in which local addresses have node ports; `None` for all.
    pub(crate) fn node_port_networks(&self, family: Family) -> Option<Vec<IpNet>> {
        match &self.config.node_port_addresses {
            NodePortAddresses::All => None,
            NodePortAddresses::Primary => {
                Some(networks(family, self.primary_addresses.iter().map(|each| (*each).into())))
            }
            NodePortAddresses::Within(all) => {
                Some(networks(family, all.iter().copied())).filter(|some| !some.is_empty())
            }
        }
    }
}

/// The networks of one family, without overlaps.
pub(crate) fn networks(family: Family, all: impl IntoIterator<Item = IpNet>) -> Vec<IpNet> {
    IpNet::aggregate(&all.into_iter().filter(|network| Family::of(network.addr()) == family).collect())
}

/// Where clients connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) family: Family,
    /// `None` for a node port.
    pub(crate) ip: Option<IpAddr>,
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => write!(f, "{}/{}", SocketAddr::new(ip, self.port), self.protocol),
            None => write!(f, "node port {}/{}", self.port, self.protocol),
        }
    }
}

/// The kinds of frontend. When two claim one address, the earlier kind wins: any user can write any external IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    ClusterIp,
    NodePort,
    LoadBalancer,
    ExternalIp,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Frontend {
    pub(crate) address: Address,
    pub(crate) role: Role,
    /// Whether its traffic policy is `Local`.
    pub(crate) is_local: bool,
    /// The only sources that may connect; `None` for all.
    pub(crate) sources: Option<Vec<IpNet>>,
    pub(crate) backends: Arc<Backends>,
}

/// The endpoints of one port in one family, sorted.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Backends {
    /// For new connections under the policy `Cluster`.
    pub(crate) cluster: Vec<SocketAddr>,
    /// For new connections under the policy `Local`.
    pub(crate) local: Vec<SocketAddr>,
    /// Those that existing UDP flows may keep.
    pub(crate) serving: Vec<SocketAddr>,
    /// Those that this node cannot reach, if it reaches another. They are in none of the lists above.
    pub(crate) avoided: Vec<SocketAddr>,
    /// Those that serve and that this node cannot reach, whether they are avoided or not.
    pub(crate) suspected: Vec<SocketAddr>,
    /// Those that `cluster` lacks only because some are avoided. Their clients keep their affinity.
    pub(crate) displaced: Vec<SocketAddr>,
    /// Those that can be their own client on this node.
    pub(crate) hairpin: Vec<IpAddr>,
    /// With session affinity: a string that identifies the port, and the timeout in seconds.
    pub(crate) affinity: Option<(String, u32)>,
}

/// What one Service needs on this node.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// In seconds. Of two Services that claim an address in the same role, the older wins.
    pub(crate) created: i64,
    pub(crate) cluster_ips: Vec<IpAddr>,
    /// Each has a different address.
    pub(crate) frontends: Vec<Frontend>,
    /// The `healthCheckNodePort`, with the number of ready endpoints on this node.
    pub(crate) health_check: Option<(u16, usize)>,
    /// The number of distinct endpoint addresses.
    pub(crate) endpoints: usize,
    /// What was left out, and why.
    pub(crate) problems: BTreeSet<String>,
}

fn port_number(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

impl Plan {
    /// `None` for a Service that is not this proxy's: headless, `ExternalName`, or labelled for another.
    pub(crate) fn new(
        host: &Host,
        service: &Service,
        slices: &[Cached<EndpointSlice>],
        unreachable: &Unreachable,
    ) -> Option<Plan> {
        let spec = service.spec();
        if service.label(PROXY_NAME_LABEL).is_some() || matches!(spec.cluster_ip(), "" | "None") {
            return None;
        }
        let created = service.meta().creation_timestamp().map_or(0, |time| time.seconds);
        let mut plan = Plan { created, ..Plan::default() };
        let cluster_ips = std::iter::once(spec.cluster_ip()).chain(spec.cluster_ips().iter().skip(1));
        plan.cluster_ips = plan.addresses("cluster IP", cluster_ips);
        let external_ips = plan.addresses("external IP", spec.external_ips());
        let ingresses = service.status().load_balancer().ingress().iter();
        let ingresses = ingresses.filter(|each| !each.ip().is_empty() && each.ip_mode() != Some("Proxy"));
        let ingresses = Vec::from_iter(ingresses);
        let source_ranges = plan.source_ranges(service);
        let is_external_local = spec.external_traffic_policy() == "Local";
        let (mut claimed, mut all, mut ready_here) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for service_port in spec.ports() {
            let (Some(protocol), Some(port)) =
                (Protocol::parse(service_port.protocol()), port_number(service_port.port()))
            else {
                plan.problems.insert(format!("port {:?} has an invalid number or protocol", service_port.name()));
                continue;
            };
            // On a node's address, a port that the load balancer has not accepted may be the apiserver's.
            let is_same =
                |it: &PortStatus| it.port() == service_port.port() && Protocol::parse(it.protocol()) == Some(protocol);
            let accepting = ingresses.iter().filter(|each| each.ports().is_empty() || each.ports().iter().any(is_same));
            let balancer_ips = plan.addresses("load balancer IP", accepting.map(|each| each.ip()));
            let mut node_port = port_number(service_port.node_port());
            if let Some(taken) = node_port.take_if(|port| {
                is_port_taken(&host.used_ports, (*port).into(), service_port.protocol(), service.namespace())
            }) {
                plan.problems.insert(format!("node port {taken} is left out, because a program of this node has it"));
            }
            for cluster_ip in plan.cluster_ips.clone() {
                let family = Family::of(cluster_ip);
                let candidates = plan.candidates(host, family, service_port, slices);
                all.extend(candidates.iter().map(|each| each.address.ip()));
                ready_here.extend(
                    candidates.iter().filter(|each| each.is_ready && each.is_local).map(|each| each.address.ip()),
                );
                let backends = select_reachable(host, candidates, unreachable);
                let backends = Arc::new(Backends { affinity: affinity(service, service_port), ..backends });
                let claims = std::iter::once((Role::ClusterIp, Some(cluster_ip), port))
                    .chain(node_port.map(|port| (Role::NodePort, None, port)))
                    .chain(balancer_ips.iter().map(|ip| (Role::LoadBalancer, Some(*ip), port)))
                    .chain(external_ips.iter().map(|ip| (Role::ExternalIp, Some(*ip), port)));
                for (role, ip, port) in claims.filter(|(_, ip, _)| ip.is_none_or(|ip| Family::of(ip) == family)) {
                    let address = Address { family, ip, protocol, port };
                    let is_local = match role {
                        Role::ClusterIp => spec.internal_traffic_policy() == Some("Local"),
                        _ => is_external_local,
                    };
                    let restriction = source_ranges.as_deref().zip(ip).filter(|_| role == Role::LoadBalancer);
                    let sources = restriction.map(|(ranges, ip)| allowed_sources(host, ranges, ip));
                    if claimed.insert(address) {
                        plan.frontends.push(Frontend { address, role, is_local, sources, backends: backends.clone() });
                    }
                }
            }
        }
        let health_port = port_number(spec.health_check_node_port()).filter(|_| is_external_local);
        plan.health_check = health_port.map(|port| (port, ready_here.len()));
        plan.endpoints = all.len();
        Some(plan)
    }

    fn addresses<'a>(&mut self, what: &str, texts: impl IntoIterator<Item = &'a str>) -> Vec<IpAddr> {
        texts.into_iter().filter_map(|text| self.address(what, text)).collect()
    }

    fn address(&mut self, what: &str, text: &str) -> Option<IpAddr> {
        let address = text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let address = address.filter(|each| !each.is_unspecified() && !each.is_loopback() && !each.is_multicast());
        if address.is_none() {
            self.problems.insert(format!("{what} {text:?} is not a usable IP address"));
        }
        address
    }

    /// A range that cannot be parsed allows nothing, and the Service stays restricted.
    fn source_ranges(&mut self, service: &Service) -> Option<Vec<IpNet>> {
        let mut texts: Vec<_> = service.spec().load_balancer_source_ranges().iter().collect();
        if texts.is_empty() {
            texts.extend(service.annotation(SOURCE_RANGES_ANNOTATION).unwrap_or_default().trim().split_terminator(','));
        }
        let mut ranges = Vec::new();
        for text in &texts {
            match text.trim().parse() {
                Ok(range) => ranges.push(range),
                Err(_) => drop(self.problems.insert(format!("source range {text:?} is not a CIDR"))),
            }
        }
        (!texts.is_empty()).then_some(ranges)
    }

    /// The endpoints of a port. One that is in several slices counts once, in its most usable state.
    fn candidates<'a>(
        &mut self,
        host: &Host,
        family: Family,
        wanted: &ServicePort,
        slices: &'a [Cached<EndpointSlice>],
    ) -> Vec<Candidate<'a>> {
        let address_type = if family == Family::V4 { "IPv4" } else { "IPv6" };
        let mut candidates = BTreeMap::<SocketAddr, Candidate<'a>>::new();
        for slice in slices.iter().filter(|slice| slice.address_type() == address_type) {
            let port = slice.ports().iter().find(|port| {
                port.name().unwrap_or_default() == wanted.name()
                    && Protocol::parse(port.protocol().unwrap_or_default()) == Protocol::parse(wanted.protocol())
            });
            let Some(port) = port.and_then(|port| port_number(port.port()?)) else { continue };
            for endpoint in slice.endpoints() {
                let ip = self.address("endpoint", endpoint.addresses().first().unwrap_or_default());
                let Some(ip) = ip.filter(|ip| Family::of(*ip) == family) else { continue };
                let conditions = endpoint.conditions();
                let is_ready = conditions.ready() != Some(false);
                let candidate = Candidate {
                    address: SocketAddr::new(ip, port),
                    is_ready,
                    is_draining: conditions.serving() != Some(false) && conditions.terminating() == Some(true),
                    is_local: endpoint.node_name() == Some(&host.config.node_name),
                    endpoint,
                };
                let rank = |each: &Candidate<'_>| (each.is_ready, each.is_draining, each.is_local);
                if candidates.get(&candidate.address).is_none_or(|other| rank(other) < rank(&candidate)) {
                    candidates.insert(candidate.address, candidate);
                }
            }
        }
        candidates.into_values().collect()
    }
}

struct Candidate<'a> {
    address: SocketAddr,
    is_ready: bool,
    /// Terminating, and still serving.
    is_draining: bool,
    is_local: bool,
    endpoint: &'a Endpoint,
}

fn affinity(service: &Service, port: &ServicePort) -> Option<(String, u32)> {
    (service.spec().session_affinity() == "ClientIP").then(|| {
        let config = service.spec().session_affinity_config().and_then(|config| config.client_ip());
        let seconds = config.and_then(|config| config.timeout_seconds()).unwrap_or(AFFINITY_SECONDS_DEFAULT);
        let identity = format!("{}/{}:{}", service.namespace(), service.name(), port.name());
        (identity, seconds.clamp(1, AFFINITY_SECONDS_MAX) as u32)
    })
}

/// A node that may connect does so from the load balancer's address if that is one of its own.
fn allowed_sources(host: &Host, ranges: &[IpNet], balancer: IpAddr) -> Vec<IpNet> {
    let ranges = networks(Family::of(balancer), ranges.iter().copied());
    let includes_node = host.primary_addresses.iter().any(|node| ranges.iter().any(|range| range.contains(node)));
    networks(Family::of(balancer), ranges.into_iter().chain(includes_node.then(|| balancer.into())))
}

/// Like [`select`], and avoids the unreachable endpoints unless no other one serves.
fn select_reachable(host: &Host, mut candidates: Vec<Candidate<'_>>, unreachable: &Unreachable) -> Backends {
    let unsuspecting = select(host, &candidates);
    let suspected = unsuspecting.serving.iter().copied().filter(|each| unreachable.contains(each.ip())).collect();
    let is_unreachable = |each: &Candidate<'_>| !each.is_local && unreachable.contains(each.address.ip());
    let has_other = candidates.iter().any(|each| (each.is_ready || each.is_draining) && !is_unreachable(each));
    let avoided = candidates.extract_if(.., |each| has_other && is_unreachable(each));
    let avoided = Vec::from_iter(avoided.map(|each| each.address));
    if avoided.is_empty() {
        return Backends { suspected, ..unsuspecting };
    }
    let backends = select(host, &candidates);
    let displaced = unsuspecting.cluster.into_iter().filter(|each| backends.cluster.binary_search(each).is_err());
    Backends { avoided, suspected, displaced: displaced.collect(), ..backends }
}

/// Ready endpoints are preferred to terminating ones, and topology hints narrow the ready ones.
fn select(host: &Host, candidates: &[Candidate<'_>]) -> Backends {
    let all = |is_wanted: &dyn Fn(&Candidate<'_>) -> bool| -> Vec<SocketAddr> {
        candidates.iter().filter(|each| is_wanted(each)).map(|each| each.address).collect()
    };
    // Hints count only if every ready endpoint has some. `is_for_us` is `None` for an endpoint without.
    let hinted = |is_for_us: &dyn Fn(&Endpoint) -> Option<bool>| {
        let is_complete = candidates.iter().all(|each| !each.is_ready || is_for_us(each.endpoint).is_some());
        all(&|each| is_complete && each.is_ready && is_for_us(each.endpoint) == Some(true))
    };
    let for_node = hinted(&|endpoint| {
        let nodes = endpoint.hints()?.for_nodes();
        (!nodes.is_empty()).then(|| nodes.iter().any(|node| node.name() == host.config.node_name))
    });
    let for_zone = hinted(&|endpoint| {
        let zones = endpoint.hints()?.for_zones();
        (!zones.is_empty()).then(|| zones.iter().any(|zone| Some(zone.name()) == host.zone.as_deref()))
    });
    let first = |choices: Vec<Vec<SocketAddr>>| choices.into_iter().find(|some| !some.is_empty()).unwrap_or_default();
    let may_be_here = |each: &&Candidate<'_>| each.is_local || each.endpoint.node_name().is_none();
    Backends {
        cluster: first(vec![for_node, for_zone, all(&|each| each.is_ready), all(&|each| each.is_draining)]),
        local: first(vec![all(&|each| each.is_local && each.is_ready), all(&|each| each.is_local && each.is_draining)]),
        serving: all(&|each| each.is_ready || each.is_draining),
        hairpin: candidates.iter().filter(may_be_here).map(|each| each.address.ip()).collect(),
        ..Backends::default()
    }
}
