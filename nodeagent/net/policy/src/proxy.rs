//! What the nodes' ingress proxies are to a policy. No I/O.
//!
//! Selectors see a proxy as k3s's: a pod in `kube-system` with Traefik's labels. Its addresses are its node's, which that node's
//! masqueraded clients have too, so the rules also require the TTL that only a packet from the node itself can have. The
//! addresses are those of earlier releases, so an `ipBlock` keeps matching, also on a node that is not upgraded yet.

use std::net::Ipv4Addr;

use fairlead_client::typed::Lister;
use fairlead_nft::{Family, Name, Protocol};
use fairlead_typed::core_v1::{Namespace, Node, Pod};
use fairlead_typed::networking_v1::{NetworkPolicyPeer, NetworkPolicyPort};
use fairlead_typed::{IntOrString, Kind as _, List};
use ipnet::Ipv4Net;

use crate::ranges::Range;

const NAMESPACE: &str = "kube-system";
const LABELS: [(&str, &str); 2] =
    [("app.kubernetes.io/name", "traefik"), ("app.kubernetes.io/instance", "traefik-kube-system")];
/// The HTTP and the HTTPS port of Traefik's pod, which policies name because they apply after the Service.
const TRAEFIK_PORTS: [(i64, &str); 2] = [(8000, "web"), (8443, "websecure")];

/// The set of all nodes' IPv4 addresses.
pub(crate) fn nodes_set() -> Name {
    Name::new("nodes-ip")
}

/// The addresses at which no `ipBlock` allows the node's own proxy. It also listens on that of DNS, which is in the usual block
/// for the internet, and which some policies allow with all ports.
pub(crate) fn link_local(family: Family) -> Range {
    match family {
        Family::V4 => (0xa9fe_0000, 0xa9fe_ffff),
        Family::V6 => (0xfe80 << 112, (0xfec0 << 112) - 1),
    }
}

/// The addresses that a node sends from: its own, and in a tunnel the first of its pod CIDR.
pub(crate) fn addresses(node: &Node) -> Vec<Ipv4Addr> {
    let internal = node.status().addresses().iter().filter(|address| address.type_() == "InternalIP");
    let tunnel = node.spec().pod_cidrs().iter().filter_map(|cidr| Some(cidr.parse::<Ipv4Net>().ok()?.network()));
    internal.filter_map(|address| address.address().parse().ok()).chain(tunnel).collect()
}

/// Whether a peer of a policy in `namespace` selects the proxies.
pub(crate) fn is_selected(peer: &NetworkPolicyPeer, namespace: &str, namespaces: &Lister<Namespace>) -> bool {
    let mut proxy = Pod::default();
    proxy.meta_mut().set_labels(LABELS);
    let is_in_namespace = match peer.namespace_selector() {
        Some(selector) => namespaces.named("", NAMESPACE).is_some_and(|found| selector.matches(found.meta().labels())),
        None => peer.pod_selector().is_some() && namespace == NAMESPACE,
    };
    is_in_namespace && peer.pod_selector().is_none_or(|selector| selector.matches(proxy.meta().labels()))
}

/// Which of the proxy's HTTP and HTTPS port an egress rule allows, by its own number or by Traefik's number or name.
pub(crate) fn allowed_ports(own: [u16; 2], ports: List<'_, NetworkPolicyPort>) -> Vec<u16> {
    let tcp =
        || ports.iter().filter(|port| Protocol::parse(port.protocol().unwrap_or_default()) == Some(Protocol::Tcp));
    let is_allowed = |own: u16, (number, name): (i64, &str)| {
        tcp().any(|port| match port.port() {
            None => true,
            Some(IntOrString::String(given)) => given == name,
            Some(IntOrString::Int(first)) => {
                [own.into(), number].iter().any(|each| (first..=port.end_port().unwrap_or(first)).contains(each))
            }
        })
    };
    let allowed =
        own.into_iter().zip(TRAEFIK_PORTS).filter(|(own, traefik)| ports.is_empty() || is_allowed(*own, *traefik));
    allowed.map(|(own, _)| own).collect()
}
