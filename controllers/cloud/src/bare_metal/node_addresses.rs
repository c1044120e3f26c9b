//! Gives Services the addresses of the nodes, as k3s's ServiceLB does. The Service proxy accepts the traffic.
//!
//! The ports in a Service's status are its claim, and the proxy serves no others. If a stale cache lets two Services claim one
//! port, the older keeps it, as it does in the proxy.

use std::collections::BTreeSet;
use std::net::IpAddr;

use async_trait::async_trait;
use fairlead_client::cache::Key;
use fairlead_client::controller::{Controller, Writer};
use fairlead_client::typed::{Cached, Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_services::{USED_PORTS, is_port_taken, service_of, slices_of};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{LoadBalancerIngress, LoadBalancerStatus, Node, PortStatus, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::well_known::NODE_KEY;

use super::ingress_ports;
use super::plan::requested;
use crate::provider::{Error, LoadBalancers};
use crate::service::{BY_TYPE, is_backend, is_load_balancer};

/// Once a Node has this label, only those with the value `true` are used.
const ENABLE_LABEL: &str = "svccontroller.k3s.cattle.io/enablelb";
const NODES_MAX: usize = 32;

type Port<'a> = (&'a str, i64);

pub(super) struct NodeAddresses {
    services: Lister<Service>,
    nodes: Lister<Node>,
    slices: Lister<EndpointSlice>,
}

fn wanted(service: &Service) -> impl Iterator<Item = Port<'_>> {
    service.spec().ports().iter().map(|it| (if it.protocol().is_empty() { "TCP" } else { it.protocol() }, it.port()))
}

fn claimed(service: &Service) -> impl Iterator<Item = Port<'_>> {
    let ports = service.status().load_balancer().ingress().iter().take(1).flat_map(|entry| entry.ports());
    ports.map(|it| (it.protocol(), it.port()))
}

fn is_local(service: &Service) -> bool {
    service.spec().external_traffic_policy() == "Local"
}

fn status(addresses: &[String], ports: &[Port<'_>]) -> LoadBalancerStatus {
    if addresses.is_empty() || ports.is_empty() {
        return LoadBalancerStatus::default();
    }
    let ports = || ports.iter().map(|(protocol, port)| PortStatus::default().with_protocol(*protocol).with_port(*port));
    let entry =
        |ip: &String| LoadBalancerIngress::default().with_ip(ip.as_str()).with_ip_mode("VIP").with_ports(ports());
    LoadBalancerStatus::default().with_ingress(addresses.iter().map(entry))
}

fn addresses_of(node: &Node) -> impl Iterator<Item = &str> {
    node.status().addresses().iter().map(|it| it.address())
}

fn is_served_at(service: &Service, node: &Node) -> bool {
    service.status().load_balancer().ingress().iter().any(|entry| addresses_of(node).any(|it| it == entry.ip()))
}

/// One of `ports` that a program of the node has, or another namespace's pod.
fn used_on<'a>(node: &Node, service: &Service, ports: &[Port<'a>]) -> Option<Port<'a>> {
    let is_taken = |port: &Port<'_>| match node.annotation(USED_PORTS) {
        Some(used) => is_port_taken(used, port.1, port.0, service.namespace()),
        // A node with a key publishes its ports soon after it joins. Until then a Service keeps its ports there, and gets no others.
        None => {
            node.annotation(NODE_KEY).is_some()
                && !(is_served_at(service, node) && claimed(service).any(|it| it == *port))
        }
    };
    ports.iter().copied().find(is_taken)
}

fn unavailable((protocol, port): Port<'_>, holder: &str) -> Error {
    let message = format!("port {port}/{protocol} is used by {holder}; choose another, or set --load-balancer-pool");
    Error::Rejected { reason: "PortUnavailable", message }
}

impl NodeAddresses {
    pub(super) fn new(controller: &mut Controller<Key>) -> NodeAddresses {
        let services = controller.lister::<Service>();
        let (all, by_key) = (services.clone(), services.clone());
        let wake = move |queue: &Queue<Key>| {
            all.indexed(&BY_TYPE, "LoadBalancer").iter().for_each(|it| queue.add(Key::of(it)))
        };
        let wake_too = wake.clone();
        controller.watch::<Service>(move |delta, queue| match &delta {
            Delta::Updated { old, new } if !claimed(old).eq(claimed(new)) => wake(queue),
            Delta::Deleted(old) if is_load_balancer(old) => wake(queue),
            _ => {}
        });
        let nodes = controller.watch::<Node>(move |delta, queue| {
            if let Delta::Updated { old, new } = &delta
                && (old.is_ready(), old.label(ENABLE_LABEL), old.annotation(USED_PORTS))
                    != (new.is_ready(), new.label(ENABLE_LABEL), new.annotation(USED_PORTS))
            {
                wake_too(queue);
            }
        });
        let slices = controller.watch::<EndpointSlice>(move |delta, queue| {
            let keys = delta.states().filter_map(|slice| service_of(slice));
            let is_affected = |it: Cached<Service>| is_local(&it) || is_load_balancer(&it);
            keys.filter(|key| by_key.get(key).is_some_and(is_affected)).for_each(|key| queue.add(key));
        });
        NodeAddresses { services, nodes, slices }
    }

    /// The nodes on which one of `ports` is in use, by name. There is none for a Service that leads only to the nodes themselves,
    /// as to pods with `hostNetwork`.
    fn taken<'a>(
        service: &Service,
        ports: &[Port<'a>],
        nodes: &[Cached<Node>],
        slices: &[Cached<EndpointSlice>],
    ) -> Vec<(Cached<Node>, Port<'a>)> {
        let mut taken =
            Vec::from_iter(nodes.iter().filter_map(|node| Some((node.clone(), used_on(node, service, ports)?))));
        let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints()).flat_map(|it| it.addresses()).peekable();
        let is_node = |address: &str| nodes.iter().any(|node| addresses_of(node).any(|it| it == address));
        if !taken.is_empty() && endpoints.peek().is_some() && endpoints.all(is_node) {
            taken.clear();
        }
        taken.sort_by_key(|(node, _)| Key::of(node));
        taken
    }

    /// External addresses come first. The internal ones are needed too, since a cloud's NAT delivers to those.
    fn addresses(&self, service: &Service, ports: &[Port<'_>]) -> Result<Vec<String>, Error> {
        let (mut nodes, slices) = (self.nodes.list(), slices_of(&self.slices, &Key::of(service)));
        let taken = NodeAddresses::taken(service, ports, &nodes, &slices);
        let is_selective = nodes.iter().any(|node| node.label(ENABLE_LABEL).is_some());
        nodes.retain(|node| is_backend(node) && (!is_selective || node.label(ENABLE_LABEL) == Some("true")));
        nodes.retain(|node| taken.iter().all(|(other, _)| other.name() != node.name()));
        // A further port must not cost a Service an address at which it works.
        let is_further = |(node, port): &&(Cached<Node>, Port<'_>)| {
            is_served_at(service, node) && !claimed(service).any(|it| it == *port)
        };
        if let Some((node, port)) = taken.iter().find(is_further).or(taken.first().filter(|_| nodes.is_empty())) {
            return Err(unavailable(*port, &format!("a program of the node {}", node.name())));
        }
        // A node can name any address as its own.
        let is_free = |address: &str| !taken.iter().any(|(node, _)| addresses_of(node).any(|it| it == address));
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints());
        let hosts: BTreeSet<_> =
            endpoints.filter(|it| it.conditions().ready() != Some(false)).filter_map(|it| it.node_name()).collect();
        let serves = |node: &Cached<Node>| node.is_ready() && (!is_local(service) || hosts.contains(node.name()));
        // An empty status would give the ports up.
        if nodes.iter().any(serves) {
            nodes.retain(serves);
        } else if nodes.iter().any(|node| node.is_ready()) {
            nodes.retain(|node| node.is_ready());
        }
        let (requested, families) = (requested(service)?, service.spec().ip_families());
        let fits = |ip: &IpAddr| {
            let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            (families.is_empty() || families.iter().any(|it| it == family))
                && (requested.is_empty() || requested.contains(ip))
        };
        let mut addresses = Vec::new();
        for kind in ["ExternalIP", "InternalIP"] {
            let all = nodes
                .iter()
                .flat_map(|node| node.status().addresses())
                .filter(|it| it.type_() == kind && is_free(it.address()));
            for address in all.filter_map(|it| it.address().parse().ok()).filter(fits).take(NODES_MAX) {
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
            }
        }
        Ok(addresses.iter().map(IpAddr::to_string).collect())
    }

    /// What keeps a Service from having a port, apart from ingress.
    fn holder(&self, service: &Service, port: Port<'_>) -> Option<String> {
        if matches!(port, ("TCP", 22 | 179 | 2379..=2381 | 6443 | 10248..=10259) | ("UDP", 8472 | 51820)) {
            return Some("the nodes or the control plane".into());
        }
        let has = |it: &Service| claimed(it).any(|each| each == port);
        let rank = |it: &Service| (!has(it), it.meta().creation_timestamp().map(|time| time.seconds), Key::of(it));
        let wins = |other: &Service| {
            has(other) && rank(other) < rank(service)
                || other.spec().ports().iter().any(|it| (it.protocol(), it.node_port()) == port)
        };
        let other = self.services.list().into_iter().find(|other| other.uid() != service.uid() && wins(other))?;
        Some(format!("Service {}", Key::of(&other)))
    }
}

#[async_trait]
impl LoadBalancers for NodeAddresses {
    async fn ensure(
        &self,
        service: &Service,
        _: &[Cached<Node>],
        writer: &Writer,
    ) -> Result<LoadBalancerStatus, Error> {
        let current = service.status().load_balancer();
        // A Gateway has a Service in order to stay off the nodes' addresses. A status without ports is a pool's.
        if service.label("app.kubernetes.io/managed-by") == Some("fairlead-gateways")
            || current.ingress().iter().any(|it| it.ports().is_empty())
        {
            return Ok(current.clone());
        }
        let ports = Vec::from_iter(wanted(service));
        if let Some(error) = ports.iter().find_map(|port| Some(unavailable(*port, &self.holder(service, *port)?))) {
            return Err(error);
        }
        let addresses = self.addresses(service, &ports)?;
        if addresses.is_empty() {
            let message = "no usable node has the requested address or family; others need --load-balancer-pool";
            return Err(Error::Rejected { reason: "NoNodeAddress", message: message.into() });
        }
        let new =
            Vec::from_iter(wanted(service).filter(|port| port.0 == "TCP" && !claimed(service).any(|it| it == *port)));
        if !new.is_empty() {
            let users = ingress_ports::read(writer.client(), &addresses).await?;
            if let Some(error) = new.into_iter().find_map(|port| Some(unavailable(port, users.get(&port.1)?))) {
                return Err(error);
            }
        }
        Ok(status(&addresses, &ports))
    }

    async fn retained(&self, service: &Service, _: &Writer) -> Result<LoadBalancerStatus, Error> {
        let ports = claimed(service)
            .filter(|port| wanted(service).any(|it| it == *port) && self.holder(service, *port).is_none());
        let ports = Vec::from_iter(ports);
        Ok(status(&self.addresses(service, &ports).unwrap_or_default(), &ports))
    }

    async fn delete(&self, _: &Service, _: &Writer) -> Result<(), Error> {
        Ok(())
    }
}
