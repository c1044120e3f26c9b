//! Policies and the ingress proxies: this node's, and that of another node whose clients are masqueraded.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::{Tcp, Udp};
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE};
use fairlead_services::{INGRESS_MARK, INGRESS_TTL};
use fairlead_typed::core_v1::{self, Node, Pod};
use fairlead_typed::networking_v1::NetworkPolicy;
use socket2::{Domain, SockRef, Socket, Type};

use super::Agent;
use super::connection::Connection;

/// How long a packet that must be dropped is given to arrive.
const MOMENT: Duration = Duration::from_millis(150);
const SYSTEM: &str = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
const TRAEFIK: &str = "podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}";

struct Lab {
    cluster: Cluster,
    node: Namespace,
    pod: Namespace,
    /// Has the node address 198.18.0.2 and the tunnel address 100.64.1.0.
    other: Namespace,
}

impl Lab {
    fn new() -> Lab {
        let (node, cluster) = (Namespace::enter(), Cluster::new());
        let (pod, other) = (node.attach("pod0", &["100.64.0.2"]), node.attach("other", &["198.18.0.2", "100.64.1.0"]));
        node.shell("ip addr add 198.18.0.1 dev lo");
        cluster.create(parse::<core_v1::Namespace>("metadata: {name: kube-system}"));
        cluster.create(parse::<Node>(
            "metadata: {name: other}\nspec: {podCIDR: 100.64.1.0/24, podCIDRs: [100.64.1.0/24]}\n\
             status: {addresses: [{type: InternalIP, address: 198.18.0.2}]}",
        ));
        cluster
            .create(parse::<Node>("metadata: {name: here}\nspec: {podCIDR: 100.64.0.0/24, podCIDRs: [100.64.0.0/24]}"));
        cluster.create(parse::<Pod>(
            "metadata: {name: app}\nspec: {nodeName: here, containers: [{name: c, image: i, ports: [{name: http, containerPort: 80}]}]}\n\
             status: {podIP: 100.64.0.2, podIPs: [{ip: 100.64.0.2}]}",
        ));
        Lab { cluster, node, pod, other }
    }

    /// Leaves the rules of exactly this policy in the kernel.
    async fn enforce(&self, spec: &str) {
        self.cluster.create(parse::<NetworkPolicy>(&format!("metadata: {{name: p}}\nspec: {{{spec}}}")));
        Agent::start(&self.cluster, &self.node, "here", &[]).synced().await;
        self.cluster.force_delete::<NetworkPolicy>("p");
    }
}

/// Checks whether the pod accepts a connection from this address with this TTL.
async fn expect_connection(from: &Namespace, source: &str, ttl: u8, expected: bool, case: &str) {
    let socket = from.inside(|| Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap();
    socket.set_ttl_v4(ttl.into()).and_then(|()| socket.set_nonblocking(true)).unwrap();
    socket.bind(&SocketAddr::new(source.parse().unwrap(), 0).into()).unwrap();
    let connect = tokio::net::TcpSocket::from_std_stream(socket.into()).connect("100.64.0.2:80".parse().unwrap());
    let result = tokio::time::timeout(if expected { PATIENCE } else { MOMENT }, connect).await;
    assert_eq!(result.map(Result::unwrap).is_ok(), expected, "from {source} with the TTL {ttl}: {case}");
}

#[tokio::test]
async fn selectors_admit_another_nodes_proxy_but_not_the_clients_that_it_masquerades() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.pod.serve("app", &[80]);
    let (client, neighbour) = (lab.other.attach("client", &["203.0.113.7"]), lab.node.attach("lan", &["198.18.0.9"]));
    // Every link of the lab has the same gateway, so the client's needs another.
    client.shell("ip route replace default via 198.18.0.2 dev eth0 onlink");
    lab.other.shell("ip addr del 169.254.1.1/32 dev client; ip route replace 203.0.113.7 dev client");
    lab.other.shell(
        "nft 'add table ip t; add chain ip t c { type nat hook postrouting priority 100; }; \
         add rule ip t c ip saddr 203.0.113.7 snat to 100.64.1.0'",
    );
    // Whether the proxy is admitted, and whether anything else from its address is.
    for (rule, proxy, others) in [
        (format!("from: [{{{SYSTEM}}}]"), true, false),
        (format!("from: [{{{SYSTEM}, {TRAEFIK}}}], ports: [{{port: 80}}]"), true, false),
        ("from: [{namespaceSelector: {}}]".to_owned(), true, false),
        ("from: [{ipBlock: {cidr: 100.64.1.0/32}}, {ipBlock: {cidr: 198.18.0.2/32}}]".to_owned(), true, true),
        (format!("from: [{{{SYSTEM}}}], ports: [{{port: 81}}]"), false, false),
        (format!("from: [{{{SYSTEM}, podSelector: {{matchLabels: {{k8s-app: kube-dns}}}}}}]"), false, false),
        (format!("from: [{{{TRAEFIK}}}, {{namespaceSelector: {{matchLabels: {{a: b}}}}}}]"), false, false),
    ] {
        lab.enforce(&format!("ingress: [{{{rule}}}]")).await;
        tokio::join!(
            expect_connection(&lab.other, "100.64.1.0", INGRESS_TTL, proxy, &rule),
            expect_connection(&lab.other, "198.18.0.2", INGRESS_TTL, proxy, &rule),
            expect_connection(&lab.other, "100.64.1.0", 64, others, &rule),
            expect_connection(&client, "203.0.113.7", INGRESS_TTL, others, &rule),
            expect_connection(&neighbour, "198.18.0.9", INGRESS_TTL, false, &rule),
            expect_connection(&lab.node, "198.18.0.1", INGRESS_TTL, true, &rule),
        );
    }
}

fn serve_as_proxy(node: &Namespace, port: u16) {
    let listener = node.inside(|| std::net::TcpListener::bind(("::", port))).unwrap();
    SockRef::from(&listener).set_mark(INGRESS_MARK).and_then(|()| listener.set_nonblocking(true)).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    fairlead_task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            drop(stream.into_std().and_then(|mut stream| stream.write_all(b"proxy 0.0.0.0")));
        }
    });
}

#[tokio::test]
async fn egress_rules_hold_for_the_nodes_own_proxy_and_for_no_other_port_of_the_node() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    [80, 443, 8080].into_iter().for_each(|port| serve_as_proxy(&lab.node, port));
    lab.node.serve("node", &[53, 6443]);
    lab.other.serve("other", &[80, 443, 6443]);
    let proxies = ["198.18.0.1:80", "169.254.1.1:80", "198.18.0.1:443", "198.18.0.1:8080"];
    let targets = [&proxies[..], &["198.18.0.2:80", "198.18.0.2:443", "198.18.0.2:6443"]].concat();
    for (rules, reached) in [
        (String::new(), "-------"),
        ("{}".to_owned(), "xxxxxxx"),
        ("{to: [{podSelector: {}}]}, {ports: [{port: 80, protocol: UDP}, {port: http}]}".to_owned(), "-------"),
        ("{to: [{ipBlock: {cidr: 198.18.0.1/32}}], ports: [{port: 80}]}".to_owned(), "x------"),
        ("{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [198.18.0.0/15, 169.254.169.254/32]}}]}".to_owned(), "-------"),
        ("{to: [{ipBlock: {cidr: 0.0.0.0/0}}]}".to_owned(), "x-xxxxx"),
        (format!("{{to: [{{{SYSTEM}}}]}}"), "xxxxxx-"),
        (format!("{{to: [{{{SYSTEM}}}], ports: [{{port: 53}}, {{port: 53, protocol: UDP}}]}}"), "-------"),
        (format!("{{to: [{{{SYSTEM}, {TRAEFIK}}}], ports: [{{port: 8000}}]}}"), "xx--x--"),
        (format!("{{to: [{{{SYSTEM}, {TRAEFIK}}}], ports: [{{port: websecure}}, {{port: 8080}}]}}"), "--xx-x-"),
    ] {
        lab.enforce(&format!("policyTypes: [Egress], egress: [{rules}]")).await;
        let tcp = targets.iter().zip(reached.chars()).map(|(to, reached)| (&lab.pod, Tcp, *to, reached == 'x'));
        let always = [
            (&lab.pod, Udp, "169.254.1.1:53", true),
            (&lab.pod, Tcp, "198.18.0.1:6443", true),
            (&lab.other, Tcp, "198.18.0.1:80", true),
        ];
        let rules = &rules;
        let checks = tcp.chain(always).map(|(from, protocol, to, expected)| async move {
            let outcome =
                from.request(protocol, 0, to.parse().unwrap(), if expected { PATIENCE } else { MOMENT }).await;
            let is_right =
                if expected { matches!(outcome, Outcome::Reply { .. }) } else { outcome == Outcome::Silence };
            assert!(is_right, "to {to}: {outcome:?}: [{rules}]");
        });
        futures::future::join_all(checks).await;
    }
}

#[tokio::test]
async fn ingress_rules_hold_for_the_nodes_own_proxy_and_for_no_other_program_of_the_node() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    lab.pod.serve("app", &[80]);
    for (rules, is_admitted) in [
        (String::new(), false),
        ("{}".to_owned(), true),
        ("{ports: [{port: http}]}".to_owned(), true),
        ("{from: [{podSelector: {}}]}, {ports: [{port: 81}]}".to_owned(), false),
        (format!("{{from: [{{{SYSTEM}, {TRAEFIK}}}], ports: [{{port: 80}}]}}"), true),
        (format!("{{from: [{{{SYSTEM}}}], ports: [{{port: 81}}]}}"), false),
        ("{from: [{ipBlock: {cidr: 100.64.0.0/16}}]}".to_owned(), true),
        ("{from: [{ipBlock: {cidr: 0.0.0.0/0, except: [100.64.0.0/24]}}]}".to_owned(), false),
    ] {
        lab.enforce(&format!("policyTypes: [Ingress], ingress: [{rules}]")).await;
        let socket = lab.node.inside(tokio::net::TcpSocket::new_v4).unwrap();
        SockRef::from(&socket).set_mark(INGRESS_MARK).unwrap();
        let connect = socket.connect("100.64.0.2:80".parse().unwrap());
        let result = tokio::time::timeout(if is_admitted { PATIENCE } else { MOMENT }, connect).await;
        assert_eq!(result.map(Result::unwrap).is_ok(), is_admitted, "{rules}");
        expect_connection(&lab.node, "198.18.0.1", 64, true, &rules).await;
    }
}

#[tokio::test]
async fn a_change_stops_open_connections_both_ways_until_it_is_undone() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    let plain = |_: SockRef<'_>| {};
    let marked = |socket: SockRef<'_>| socket.set_mark(INGRESS_MARK).unwrap();
    let distant = |socket: SockRef<'_>| socket.set_ttl_v4(INGRESS_TTL.into()).unwrap();
    lab.enforce("podSelector: {matchLabels: {app: none}}").await;
    let mut connections = [
        Connection::open(&lab.other, plain, &lab.pod, plain, "100.64.0.2:1001").await,
        Connection::open(&lab.other, distant, &lab.pod, plain, "100.64.0.2:1002").await,
        Connection::open(&lab.node, marked, &lab.pod, plain, "100.64.0.2:1003").await,
        Connection::open(&lab.node, plain, &lab.pod, plain, "100.64.0.2:1004").await,
        Connection::open(&lab.pod, plain, &lab.other, plain, "198.18.0.2:1005").await,
        Connection::open(&lab.pod, plain, &lab.node, marked, "198.18.0.1:1006").await,
        Connection::open(&lab.pod, plain, &lab.node, plain, "198.18.0.1:1007").await,
    ];
    let both = "policyTypes: [Ingress, Egress]";
    for (spec, open) in [
        (format!("{both}, ingress: [{{from: [{{{SYSTEM}}}]}}], egress: [{{ports: [{{port: 1005}}]}}]"), "-xxxx-x"),
        (format!("{both}, ingress: [{{ports: [{{port: 1001}}]}}], egress: [{{ports: [{{port: 1006}}]}}]"), "x--x-xx"),
        (both.to_owned(), "---x--x"),
    ] {
        lab.enforce(&spec).await;
        let checks = connections.iter_mut().zip(open.chars()).map(async |(connection, open)| {
            let wait = if open == 'x' { PATIENCE } else { MOMENT };
            assert_eq!(connection.carries(wait).await, [open == 'x'; 2], "{connection:?}: {spec}");
        });
        futures::future::join_all(checks).await;
    }
    let last = Connection::open(&lab.other, plain, &lab.pod, plain, "100.64.0.2:1008");
    lab.enforce("podSelector: {matchLabels: {app: none}}").await;
    let last = last.await;
    lab.enforce(both).await;
    assert!(last.can_be_closed().await);
}

#[tokio::test]
async fn a_pod_may_send_udp_to_a_peer_that_it_no_longer_admits() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::new();
    let bind = |network: &Namespace, own: &str, peer: &str| {
        let socket = network.inside(|| std::net::UdpSocket::bind(own)).unwrap();
        socket.connect(peer).and_then(|()| socket.set_nonblocking(true)).unwrap();
        tokio::net::UdpSocket::from_std(socket).unwrap()
    };
    let (pod, peer) =
        (bind(&lab.pod, "100.64.0.2:7946", "198.18.0.2:7946"), bind(&lab.other, "198.18.0.2:7946", "100.64.0.2:7946"));
    let arrives = async |from: &tokio::net::UdpSocket, to: &tokio::net::UdpSocket, wait| {
        from.send(b"?").await.unwrap();
        tokio::time::timeout(wait, to.recv(&mut [0])).await.is_ok()
    };
    lab.enforce("ingress: [{}]").await;
    assert!(arrives(&peer, &pod, PATIENCE).await && arrives(&pod, &peer, PATIENCE).await);
    lab.enforce("policyTypes: [Ingress]").await;
    assert!(!arrives(&peer, &pod, MOMENT).await && arrives(&pod, &peer, PATIENCE).await);
    lab.enforce("policyTypes: [Ingress, Egress]").await;
    assert!(!arrives(&pod, &peer, MOMENT).await);
}
