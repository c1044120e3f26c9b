//! Publishes the ports of the node's own programs on its Node, so that no load balancer on its addresses takes their traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use fairlead_api::object::Map;
use fairlead_client::controller::Context;
use fairlead_client::rest::Patch;
use fairlead_client::typed::{Cached, resource};
use fairlead_cni::Sandbox;
use fairlead_errors::chain;
use fairlead_nft::Protocol;
use fairlead_nft::sockets::{self, Listener};
use fairlead_services::{INGRESS_MARK, USED_PORTS};
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::{InstantExt as _, Kind as _};
use tokio::time::{Instant, sleep};

use crate::problems::{CHECK_INTERVAL, Problems};

/// A program keeps its port for this long, so that a waiting Service does not get it during a restart or a reboot.
const KEPT_FOR: Duration = Duration::from_secs(600);
const JOINED_WITHIN: Duration = Duration::from_secs(20);
/// From here on, UDP sockets without a peer are mostly those of clients.
const EPHEMERAL_MIN: u16 = 32_768;
/// So that the annotation stays within the limit of a Node.
const PORTS_MAX: usize = 2_048;

/// A word of the annotation, without the namespace of a Service.
type Port = String;

/// Whether a Service on the Node's addresses would get the traffic of something that is bound to `address`.
fn is_exposed(address: IpAddr, node: &Node) -> bool {
    address.is_unspecified() || node.status().addresses().iter().any(|it| it.address().parse() == Ok(address))
}

/// Each port that is open now, with the time for which it is kept afterwards.
fn open_ports(node: &Node) -> std::io::Result<Vec<(Port, Duration)>> {
    let mut all = Vec::new();
    for (protocol, name) in [(Protocol::Tcp, "TCP"), (Protocol::Udp, "UDP")] {
        let counts = |it: &Listener| {
            is_exposed(it.address.ip(), node) && (protocol == Protocol::Tcp || it.address.port() < EPHEMERAL_MIN)
        };
        // Our ingress closes a port only when no route needs it.
        let entry = |it: Listener| {
            (format!("{}/{name}", it.address.port()), if it.mark == INGRESS_MARK { Duration::ZERO } else { KEPT_FOR })
        };
        all.extend(sockets::listeners(protocol)?.into_iter().filter(counts).map(entry));
    }
    Ok(all)
}

/// The host ports of pods, each with its namespace.
fn host_ports(sandbox: &Sandbox, node: &Node) -> impl Iterator<Item = (Port, Duration)> {
    let exposed = sandbox.host_ports.iter().filter(|it| it.host_ip.is_none_or(|ip| is_exposed(ip, node)));
    exposed.map(|it| {
        (format!("{}/{}@{}", it.host_port, it.protocol.to_string().to_uppercase(), sandbox.namespace), KEPT_FOR)
    })
}

/// The namespace of the Service that has a port on this node now.
fn served_by(port: &str, services: &[Cached<Service>], node: &Node) -> Option<String> {
    let is_it = |number: i64, protocol: &str| port.split('@').next() == Some(&format!("{number}/{protocol}"));
    // A node that has just joined has its programs before any node port.
    let age =
        node.meta().creation_timestamp().map_or(Duration::MAX, |created| fairlead_client::clock::now().since(created));
    let has_it = |service: &&Cached<Service>| {
        let entries = service.status().load_balancer().ingress().iter();
        let own = entries.filter(|entry| node.status().addresses().iter().any(|it| it.address() == entry.ip()));
        own.flat_map(|entry| entry.ports()).any(|it| is_it(it.port(), it.protocol()))
            || age > JOINED_WITHIN && service.spec().ports().iter().any(|it| is_it(it.node_port(), it.protocol()))
    };
    services.iter().find(has_it).map(|service| service.namespace().to_owned())
}

/// What the annotation's next value depends on besides the open ports.
#[derive(Default)]
struct Memory {
    /// When each port is given up.
    expiries: BTreeMap<Port, Instant>,
    /// The last result of [`Memory::next`].
    last_value: String,
}

impl Memory {
    /// The next value of the annotation. A port that has been removed from it by hand stays away unless it is open.
    /// Who had a port first is decided when it is first seen, by `served_by`, and then stays in the annotation.
    fn next(
        &mut self,
        published: &str,
        open: Vec<(Port, Duration)>,
        served_by: impl Fn(&str) -> Option<String>,
    ) -> String {
        let (now, earlier) = (Instant::now(), std::mem::take(&mut self.expiries));
        let known: BTreeMap<_, _> =
            published.split_whitespace().map(|word| (word.split('+').next().unwrap_or(word), word)).collect();
        let kept = known.keys().map(|port| ((*port).to_owned(), earlier.get(*port).copied().unwrap_or(now + KEPT_FOR)));
        self.expiries.extend(kept.filter(|(_, until)| now < *until));
        self.expiries.extend(open.into_iter().map(|(port, kept_for)| (port, now + kept_for)));
        let last = |port: &str| self.last_value.split(' ').find(|word| word.split('+').next() == Some(port));
        let word = |port: &Port| match known.get(port.as_str()).copied().or_else(|| last(port)) {
            Some(word) => word.to_owned(),
            None => served_by(port).map_or(port.clone(), |namespace| format!("{port}+{namespace}")),
        };
        let words = Vec::from_iter(self.expiries.keys().take(PORTS_MAX).map(word));
        // The informer may show the old value once more.
        for (port, until) in earlier.into_iter().filter(|(_, until)| now < *until + KEPT_FOR) {
            self.expiries.entry(port).or_insert(until);
        }
        self.last_value = words.join(" ");
        self.last_value.clone()
    }
}

/// Never returns.
pub(crate) async fn publish(context: &Context, sandboxes: impl Fn() -> Vec<Sandbox>, problems: &Problems<'_>) {
    let (nodes, mut memory) = (context.informer::<Node>(), Memory::default());
    let api = context.client().api(&resource::<Node>()).subresource("status");
    let services = context.informer::<Service>();
    tokio::join!(nodes.synced(), services.synced());
    loop {
        let Some(node) = nodes.lister().named("", problems.node) else {
            sleep(CHECK_INTERVAL / 30).await;
            continue;
        };
        let own = node.clone();
        let found =
            fairlead_task::spawn_blocking(move || open_ports(&own)).await.map_err(std::io::Error::from).flatten();
        let mut failure = found.as_ref().err().map(|error| format!("cannot list this node's sockets: {error}"));
        let mut open = found.unwrap_or_default();
        open.extend(sandboxes().iter().flat_map(|sandbox| host_ports(sandbox, &node)));
        let published = node.annotation(USED_PORTS);
        let ports =
            memory.next(published.unwrap_or_default(), open, |port| served_by(port, &services.lister().list(), &node));
        if published != Some(&ports) {
            let mut patch = Map::new();
            patch.map_entry("metadata").map_entry("annotations").insert(USED_PORTS, ports);
            if let Err(error) = api.patch(problems.node, &Patch::Merge(patch)).await {
                failure = Some(format!("cannot publish the ports of this node's programs: {}", chain(&error)));
            }
        }
        problems.set("used ports", failure);
        sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_ports_that_others_can_reach_are_found() {
        fairlead_nft::skip_without_root!();
        let _node = fairlead_nft::lab::Namespace::enter();
        let _tcp =
            ["0.0.0.0:7001", "[::]:7002", "127.0.0.1:7003", "[::1]:7004"].map(|it| TcpListener::bind(it).unwrap());
        let udp = ["0.0.0.0:7005", "0.0.0.0:40000", "0.0.0.0:7006"].map(|it| UdpSocket::bind(it).unwrap());
        udp[2].connect("127.0.0.1:9").unwrap();
        assert_eq!(
            Memory::default().next("", open_ports(&Node::default()).unwrap(), |_| None),
            "7001/TCP 7002/TCP 7005/UDP"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_outlasts_a_restart_unless_it_is_the_ingresss_or_is_removed_by_hand() {
        let mut memory = Memory::default();
        let open = vec![("80/TCP".to_owned(), Duration::ZERO), ("7001/TCP".to_owned(), KEPT_FOR)];
        let first = memory.next("53/UDP", open, |port| (port != "80/TCP").then(|| "web".to_owned()));
        assert_eq!(first, "53/UDP 7001/TCP+web 80/TCP");
        let mut again = Memory::default();
        for owner in [None, Some("late")] {
            let open = vec![("31000/TCP".to_owned(), KEPT_FOR)];
            assert_eq!(
                again.next("", open, |_| owner.map(str::to_owned)),
                "31000/TCP",
                "an annotation that was removed"
            );
        }
        tokio::time::advance(KEPT_FOR / 2).await;
        let mut after = |published: &str| memory.next(published, Vec::new(), |_| None);
        for _ in 0..2 {
            assert_eq!(after(&first), "53/UDP 7001/TCP+web");
        }
        assert_eq!(after("7001/TCP+web"), "7001/TCP+web");
        tokio::time::advance(KEPT_FOR / 2).await;
        assert_eq!(after("7001/TCP+web"), "");
    }
}
