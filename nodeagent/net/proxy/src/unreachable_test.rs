//! What a suspicion does to real connections, in the lab of `packets_test`.

use std::io::ErrorKind;

use fairlead_nft::Protocol::{Tcp, Udp};
use fairlead_nft::lab::PATIENCE;
use fairlead_services::Unreachable;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::packets_test::{A, B, FAR, Lab, config, describe, outcomes, request};

const SERVICE: &str = "10.0.0.10:80";
const NODE_PORT: &str = "198.18.0.1:30080";
const NOT_SERVING: &str = "{addresses: [100.64.1.2], nodeName: there, conditions: {ready: false, serving: false}}";

impl Lab {
    async fn suspect_far(&mut self, is_suspected: bool) {
        let ranges = is_suspected.then(|| [100, 64, 1, 0].into()..=[100, 64, 1, 255].into());
        self.unreachable.send_replace(Unreachable::from_iter(ranges));
        self.settle().await;
    }

    /// Both ends of connections to `far`, which must be the only endpoint: from a pod, from outside and from the node.
    async fn connect_to_far(&self) -> Vec<(TcpStream, TcpStream)> {
        let listener = self.far.inside(|| std::net::TcpListener::bind("0.0.0.0:8081")).unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        self.far.shell(
            "nft 'add table ip test; add chain ip test in { type nat hook prerouting priority 0; }; \
             add rule ip test in tcp dport 8080 redirect to 8081'",
        );
        let mut connections = Vec::new();
        for (from, to) in [(&self.pod, SERVICE), (&self.outside, NODE_PORT), (&self.node, SERVICE)] {
            let client = from.inside(TcpSocket::new_v4).unwrap().connect(to.parse().unwrap()).await.unwrap();
            connections.push((client, listener.accept().await.unwrap().0));
        }
        connections
    }
}

/// The server speaks first, as in a watch.
async fn expect_intact(connections: &mut [(TcpStream, TcpStream)]) {
    for (client, server) in connections {
        server.write_u8(7).await.unwrap();
        assert_eq!(tokio::time::timeout(PATIENCE, client.read_u8()).await.unwrap().unwrap(), 7);
    }
}

async fn expect_reset(connections: Vec<(TcpStream, TcpStream)>) {
    for (mut client, _server) in connections {
        let read = tokio::time::timeout(PATIENCE, client.read_u8()).await.unwrap();
        assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}

#[tokio::test]
async fn new_flows_avoid_an_unreachable_endpoint_while_another_remains() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[FAR]).await;
    assert_eq!(request(&lab.pod, Udp, 4000, SERVICE).await, "far from 100.64.0.9");
    lab.suspect_far(true).await;
    assert_eq!(outcomes(&lab.pod, SERVICE).await, ["far from 100.64.0.9"], "there is no other");

    lab.suspect_far(false).await;
    lab.node.shell("ip route replace blackhole 100.64.1.2");
    let stuck = [(&lab.pod, SERVICE), (&lab.outside, NODE_PORT)];
    let stuck = stuck.map(|(from, to)| fairlead_task::spawn(from.request(Tcp, 0, to.parse().unwrap(), PATIENCE)));
    lab.set_endpoints(&[A, FAR]).await;
    lab.suspect_far(true).await;
    for (request, expected) in stuck.into_iter().zip(["a from 100.64.0.9", "a from 198.18.0.1"]) {
        assert_eq!(describe(request.await.unwrap()), expected);
    }
    assert_eq!(request(&lab.pod, Udp, 4000, SERVICE).await, "a from 100.64.0.9");
    assert_eq!(outcomes(&lab.outside, NODE_PORT).await, ["a from 198.18.0.1"]);

    lab.node.shell("ip route replace 100.64.1.2 dev to-far");
    lab.suspect_far(false).await;
    assert_eq!(outcomes(&lab.pod, SERVICE).await, ["a from 100.64.0.9", "far from 100.64.0.9"]);
}

#[tokio::test]
async fn a_syn_leaves_an_unreachable_endpoint_and_a_connection_stays_until_that_no_longer_serves() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[FAR]).await;
    let mut connections = lab.connect_to_far().await;
    // Unlike a missing route, this leaves a flow behind.
    lab.far.shell(
        "nft 'add chain ip test syn { type filter hook prerouting priority -300; }; add rule ip test syn tcp flags == syn drop'",
    );
    let stuck = fairlead_task::spawn(lab.pod.request(Tcp, 0, SERVICE.parse().unwrap(), PATIENCE));
    lab.set_endpoints(&[A, FAR]).await;
    lab.suspect_far(true).await;
    assert_eq!(describe(stuck.await.unwrap()), "a from 100.64.0.9");
    expect_intact(&mut connections).await;
    lab.set_endpoints(&[A, NOT_SERVING]).await;
    expect_reset(connections).await;
}

#[tokio::test]
async fn a_removed_endpoint_keeps_its_connections_until_it_is_unreachable() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[FAR]).await;
    let mut connections = lab.connect_to_far().await;
    lab.set_endpoints(&[]).await;
    expect_intact(&mut connections).await;
    lab.suspect_far(true).await;
    expect_reset(connections).await;
}

#[tokio::test]
async fn readers_are_reset_behind_a_firewall_that_drops_invalid_packets() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    for hook in ["input", "output"] {
        lab.node.shell(&format!(
            "nft 'add table inet firewall; add chain inet firewall at-{hook} {{ type filter hook {hook} priority 0; }}; \
             add rule inet firewall at-{hook} ct state invalid drop'"
        ));
    }
    lab.web("", &[FAR]).await;
    let mut connections = lab.connect_to_far().await;
    lab.set_endpoints(&[A]).await;
    expect_intact(&mut connections).await;
    lab.suspect_far(true).await;
    expect_reset(connections).await;
}

#[tokio::test]
async fn an_unreachable_apiserver_keeps_its_connections_when_its_lease_expires() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.kubernetes(&[FAR]).await;
    let mut connections = lab.connect_to_far().await;
    lab.suspect_far(true).await;
    lab.set_endpoints_of("kubernetes", &[A]).await;
    expect_intact(&mut connections).await;
}

#[tokio::test]
async fn a_client_with_affinity_has_one_stand_in_and_returns_to_its_endpoint() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("sessionAffinity: ClientIP", &[FAR]).await;
    assert_eq!(outcomes(&lab.pod, SERVICE).await, ["far from 100.64.0.9"]);
    for others in [&[A, B, FAR][..], &[A, FAR]] {
        lab.set_endpoints(others).await;
        lab.suspect_far(true).await;
        let meanwhile = outcomes(&lab.pod, SERVICE).await;
        assert!(meanwhile == ["a from 100.64.0.9"] || meanwhile == ["b from 100.64.0.9"], "{meanwhile:?}");
        lab.suspect_far(false).await;
        assert_eq!(outcomes(&lab.pod, SERVICE).await, ["far from 100.64.0.9"]);
    }
}

#[tokio::test]
async fn a_client_with_affinity_stays_with_its_stand_in_when_its_endpoint_is_removed() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("sessionAffinity: ClientIP", &[FAR]).await;
    lab.suspect_far(true).await;
    // A random choice would pass one round in two.
    for _ in 0..6 {
        lab.set_endpoints(&[FAR]).await;
        assert_eq!(outcomes(&lab.pod, SERVICE).await, ["far from 100.64.0.9"]);
        lab.set_endpoints(&[A, B, FAR]).await;
        let stand_in = outcomes(&lab.pod, SERVICE).await;
        lab.set_endpoints(&[A, B]).await;
        assert_eq!(outcomes(&lab.pod, SERVICE).await, stand_in);
    }
}

#[tokio::test]
async fn a_flow_to_another_machines_node_port_stays_although_any_address_can_be_bound() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.node.shell("echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind");
    lab.outside.serve("outside", &[30080]);
    assert_eq!(request(&lab.pod, Udp, 4000, "203.0.113.7:30080").await, "outside from 100.64.0.9");
    lab.web("", &[A]).await;
    let flows = fairlead_nft::conntrack::delete(|flow| flow.source.port() == 4000).await;
    assert_eq!(flows.unwrap(), 1);
}
