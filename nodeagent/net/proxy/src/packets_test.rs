//! The proxy between an API server in memory and real connections.
//!
//! The node is 198.18.0.1. Pods `a` and `b` and the client pod are on it; `far` stands for a pod of another node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use fairlead_client::controller::Context;
use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::{self, Tcp, Udp};
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE, eventually};
use fairlead_services::Unreachable;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::{Endpoint, EndpointSlice};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::health::Health;
use crate::{Config, NodePortAddresses, Proxy, TABLE};

pub(crate) const A: &str = "{addresses: [100.64.0.2], nodeName: here}";
pub(crate) const B: &str = "{addresses: [100.64.0.3], nodeName: here}";
pub(crate) const FAR: &str = "{addresses: [100.64.1.2], nodeName: there}";
const PORTS: &str =
    "ports: [{name: t, port: 80, nodePort: 30080}, {name: u, port: 80, protocol: UDP, nodePort: 30080}]";
/// How long a packet that must be dropped is given to arrive.
const MOMENT: Duration = Duration::from_millis(150);

pub(crate) struct Lab {
    cluster: Cluster,
    pub(crate) node: Namespace,
    a: Namespace,
    pub(crate) pod: Namespace,
    pub(crate) outside: Namespace,
    pub(crate) far: Namespace,
    _b: Namespace,
    running: Option<(CancellationToken, JoinHandle<()>, watch::Receiver<Health>)>,
    markers: u8,
    pub(crate) unreachable: watch::Sender<Unreachable>,
}

pub(crate) fn config() -> Config {
    let cluster_cidrs = vec!["100.64.0.0/16".parse().unwrap(), "fd00:64::/32".parse().unwrap()];
    Config {
        cluster_cidrs,
        min_sync_period: Duration::ZERO,
        sync_period: Duration::from_secs(600),
        ..Config::new("here")
    }
}

fn slice(service: &str, endpoints: &[&str]) -> EndpointSlice {
    let address_type = if endpoints.iter().any(|each| each.contains("::")) { "IPv6" } else { "IPv4" };
    parse(&format!(
        "metadata: {{name: {service}-{}, labels: {{kubernetes.io/service-name: {service}}}}}\naddressType: {address_type}\n\
         ports: [{{name: t, port: 8080}}, {{name: u, port: 8080, protocol: UDP}}]\nendpoints: [{}]",
        address_type.to_lowercase(),
        endpoints.join(", ")
    ))
}

impl Lab {
    fn new() -> Lab {
        let node = Namespace::enter();
        let pod = |name, addresses: &[&str]| {
            let pod = node.attach(&format!("to-{name}"), addresses);
            pod.serve(name, &[8080]);
            pod
        };
        let (a, b) = (pod("a", &["100.64.0.2", "fd00:64::2"]), pod("b", &["100.64.0.3"]));
        let (far, client) = (pod("far", &["100.64.1.2"]), pod("pod", &["100.64.0.9", "fd00:64::9"]));
        let outside = pod("outside", &["203.0.113.7", "2001:db8::7"]);
        // Without a default route, the node's own packets to a cluster IP fail before any rule sees them.
        node.shell(
            "for address in 198.18.0.1 198.18.5.1 fd00:18::1; do ip addr add $address dev lo; done\n\
             ip link add nowhere type veth peer name void; ip link set nowhere up; ip link set void up\n\
             ip route add default dev nowhere src 198.18.5.1",
        );
        let cluster = Cluster::new();
        cluster.create(parse::<Node>(
            "metadata: {name: here}\nstatus: {addresses: [{type: InternalIP, address: 198.18.0.1}]}",
        ));
        Lab {
            cluster,
            node,
            a,
            pod: client,
            outside,
            far,
            _b: b,
            running: None,
            markers: 0,
            unreachable: watch::Sender::default(),
        }
    }

    pub(crate) async fn started(config: Config) -> Lab {
        let mut lab = Lab::new();
        lab.start(config);
        lab.settle().await;
        lab
    }

    fn start(&mut self, config: Config) {
        let context = Context::new(self.cluster.client(), CancellationToken::new());
        let proxy = Proxy::new(config, &context).avoiding(self.unreachable.subscribe());
        let health = proxy.health.subscribe();
        self.running = Some((context.shutdown().clone(), fairlead_task::spawn(proxy.run()), health));
    }

    async fn stop(&mut self) {
        let (shutdown, task, _) = self.running.take().unwrap();
        shutdown.cancel();
        task.await.unwrap();
    }

    /// Waits until all earlier changes are in the kernel, which they are when a later Service and its slice work. Then
    /// waits for the rest of that sync, which deletes stale flows and opens health check ports.
    pub(crate) async fn settle(&mut self) {
        self.markers += 1;
        let (name, ip) = (format!("marker-{}", self.markers), format!("10.0.255.{}", self.markers));
        self.service(&name, &format!("clusterIP: {ip}, ports: [{{name: t, port: 80}}]"), &[A]);
        let to = format!("{ip}:80").parse().unwrap();
        let works =
            async || matches!(self.pod.request(Tcp, 0, to, Duration::from_millis(30)).await, Outcome::Reply { .. });
        eventually("the proxy has caught up", works).await;
        let (.., health) = self.running.as_ref().unwrap();
        eventually("the sync has ended", async || health.borrow().deadline.is_none()).await;
    }

    fn service(&self, name: &str, spec: &str, endpoints: &[&str]) {
        let mut service: Service = parse(&format!("metadata: {{name: {name}}}\nspec: {{{spec}}}"));
        if service.spec().cluster_ips().is_empty() {
            let ip = service.spec().cluster_ip().to_owned();
            service.spec_mut().set_cluster_ips([ip]);
            service.spec_mut().set_ip_families(["IPv4"]);
            service.spec_mut().set_ip_family_policy("SingleStack");
        }
        self.cluster.create(service);
        self.cluster.create(slice(name, endpoints));
    }

    /// The LoadBalancer `web`: 10.0.0.10, external IP 192.0.2.10, load balancer 192.0.2.20 and node port 30080.
    pub(crate) async fn web(&mut self, more: &str, endpoints: &[&str]) {
        let spec = format!("type: LoadBalancer, clusterIP: 10.0.0.10, externalIPs: [192.0.2.10], {PORTS}, {more}");
        self.service("web", &spec, endpoints);
        let status =
            parse::<Service>("status: {loadBalancer: {ingress: [{ip: 192.0.2.20}, {ip: 192.0.2.21, ipMode: Proxy}]}}");
        self.cluster.edit_status("web", |web: &mut Service| web.set_status(status.status().clone()));
        self.settle().await;
    }

    /// The Service `kubernetes`, at the cluster IP and node port of [`Lab::web`].
    pub(crate) async fn kubernetes(&mut self, endpoints: &[&str]) {
        self.service("kubernetes", &format!("type: NodePort, clusterIP: 10.0.0.10, {PORTS}"), endpoints);
        self.settle().await;
    }

    pub(crate) async fn set_endpoints(&mut self, endpoints: &[&str]) {
        self.set_endpoints_of("web", endpoints).await;
    }

    pub(crate) async fn set_endpoints_of(&mut self, service: &str, endpoints: &[&str]) {
        let endpoints: Vec<Endpoint> = slice(service, endpoints).endpoints().iter().cloned().collect();
        self.cluster.edit(&format!("{service}-ipv4"), |slice: &mut EndpointSlice| slice.set_endpoints(endpoints));
        self.settle().await;
    }
}

pub(crate) fn describe(outcome: Outcome) -> String {
    match outcome {
        Outcome::Reply { server, client } => format!("{server} from {client}"),
        other => format!("{other:?}"),
    }
}

pub(crate) async fn request(from: &Namespace, protocol: Protocol, port: u16, to: &str) -> String {
    describe(from.request(protocol, port, to.parse().unwrap(), PATIENCE).await)
}

/// The distinct outcomes of many new connections over TCP and UDP.
pub(crate) async fn outcomes(from: &Namespace, to: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    for protocol in [Tcp, Udp].repeat(30) {
        seen.insert(request(from, protocol, 0, to).await);
    }
    seen.into_iter().collect()
}

async fn is_dropped(from: &Namespace, to: &str) -> bool {
    from.request(Tcp, 0, to.parse().unwrap(), MOMENT).await == Outcome::Silence
}

/// Identifies the socket that listens on a TCP port.
fn listener_inode(node: &Namespace, port: u16) -> u64 {
    let listing = node.shell(&format!("ss --listening --tcp --numeric --extended sport = :{port}"));
    listing.split_whitespace().find_map(|word| word.strip_prefix("ino:")).expect(&listing).parse().unwrap()
}

pub(crate) async fn http_get(address: SocketAddr, path: &str) -> String {
    let Ok(mut stream) = tokio::net::TcpStream::connect(address).await else { return String::new() };
    let mut response = String::new();
    let _ = stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes()).await;
    let _ = stream.read_to_string(&mut response).await;
    response
}

#[tokio::test]
async fn every_kind_of_address_reaches_every_endpoint() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[A, B, FAR]).await;
    let all_from = |client| ["a", "b", "far"].map(|server| format!("{server} from {client}"));
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, all_from("100.64.0.9"));
    let masqueraded = all_from("198.18.0.1");
    for to in ["10.0.0.10:80", "192.0.2.10:80", "192.0.2.20:80", "198.18.0.1:30080", "198.18.5.1:30080"] {
        assert_eq!(outcomes(&lab.outside, to).await, masqueraded, "{to}");
        assert_eq!(outcomes(&lab.node, to).await, masqueraded, "{to}");
    }
    let hairpin = ["a from 198.18.0.1", "b from 100.64.0.2", "far from 100.64.0.2"];
    assert_eq!(outcomes(&lab.a, "10.0.0.10:80").await, hairpin);
    assert!(is_dropped(&lab.outside, "192.0.2.21:80").await, "ipMode Proxy is left to the load balancer");
    assert_eq!(request(&lab.node, Tcp, 0, "127.0.0.1:30080").await, "Refused");
    assert_eq!(request(&lab.pod, Tcp, 0, "100.64.0.2:30080").await, "Refused", "a pod's address has no node ports");
    assert_eq!(request(&lab.pod, Tcp, 0, "10.0.0.10:81").await, "Refused");
}

#[tokio::test]
async fn settings_restrict_node_ports_and_masquerade_pods() {
    fairlead_nft::skip_without_root!();
    let config = Config { node_port_addresses: NodePortAddresses::Primary, masquerade_all: true, ..config() };
    let mut lab = Lab::started(config).await;
    lab.web("", &[A]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["a from 198.18.0.1"]);
    assert_eq!(outcomes(&lab.outside, "198.18.0.1:30080").await, ["a from 198.18.0.1"]);
    assert_eq!(request(&lab.outside, Tcp, 0, "198.18.5.1:30080").await, "Refused");
    let moved = parse::<Node>("status: {addresses: [{type: InternalIP, address: 198.18.5.1}]}");
    lab.cluster.edit_status("here", |node: &mut Node| node.set_status(moved.status().clone()));
    eventually("node ports move", async || request(&lab.outside, Tcp, 0, "198.18.5.1:30080").await != "Refused").await;
    assert_eq!(request(&lab.outside, Tcp, 0, "198.18.0.1:30080").await, "Refused");
}

#[tokio::test]
async fn dual_stack_service_works_over_ipv6() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    let families = "clusterIPs: [10.0.0.10, 'fd00:96::10'], ipFamilies: [IPv4, IPv6], ipFamilyPolicy: RequireDualStack";
    lab.cluster.create(slice("web", &["{addresses: ['fd00:64::2'], nodeName: here}"]));
    lab.web(families, &[B]).await;
    for _with_and_without_affinity in 0..2 {
        assert_eq!(outcomes(&lab.pod, "[fd00:96::10]:80").await, ["a from fd00:64::9"]);
        assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["b from 100.64.0.9"]);
        lab.cluster.edit("web", |web: &mut Service| web.spec_mut().set_session_affinity("ClientIP"));
        lab.settle().await;
    }
    assert_eq!(outcomes(&lab.outside, "[fd00:18::1]:30080").await, ["a from fd00:18::1"]);
}

#[tokio::test]
async fn service_without_endpoints_refuses_at_once() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &["{addresses: [100.64.0.2], conditions: {ready: false}}"]).await;
    for to in ["10.0.0.10:80", "192.0.2.10:80", "192.0.2.20:80", "198.18.0.1:30080"] {
        for from in [&lab.pod, &lab.outside, &lab.node] {
            assert_eq!(request(from, Tcp, 0, to).await, "Refused", "{to}");
            assert_eq!(request(from, Udp, 0, to).await, "Refused", "{to}");
        }
    }
}

#[tokio::test]
async fn local_policies_keep_traffic_on_the_node() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("externalTrafficPolicy: Local, internalTrafficPolicy: Local, healthCheckNodePort: 30999", &[A, FAR]).await;
    let health = async || http_get("198.18.0.1:30999".parse().unwrap(), "/healthz").await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["a from 100.64.0.9"]);
    for to in ["192.0.2.10:80", "192.0.2.20:80", "198.18.0.1:30080"] {
        assert_eq!(outcomes(&lab.outside, to).await, ["a from 203.0.113.7"]);
        assert_eq!(outcomes(&lab.pod, to).await, ["a from 100.64.0.9", "far from 100.64.0.9"]);
        assert_eq!(outcomes(&lab.node, to).await, ["a from 198.18.0.1", "far from 198.18.0.1"]);
    }
    let response = health().await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains(r#""localEndpoints":1"#), "{response}");
    assert!(response.contains("x-load-balancing-endpoint-weight: 1"), "{response}");

    lab.set_endpoints(&[FAR]).await;
    assert!(is_dropped(&lab.pod, "10.0.0.10:80").await && is_dropped(&lab.outside, "198.18.0.1:30080").await);
    assert_eq!(outcomes(&lab.pod, "192.0.2.20:80").await, ["far from 100.64.0.9"]);
    eventually("the health check fails", async || health().await.starts_with("HTTP/1.1 503")).await;
    lab.cluster.delete::<Service>("web");
    eventually("the health check port closes", async || health().await.is_empty()).await;
}

#[tokio::test]
async fn terminating_endpoints_serve_only_when_none_is_ready() {
    fairlead_nft::skip_without_root!();
    let draining =
        "{addresses: [100.64.0.2], nodeName: here, conditions: {ready: false, serving: true, terminating: true}}";
    let stopped =
        "{addresses: [100.64.0.3], nodeName: here, conditions: {ready: false, serving: false, terminating: true}}";
    let mut lab = Lab::started(config()).await;
    lab.web("externalTrafficPolicy: Local, healthCheckNodePort: 30999", &[draining, stopped, FAR]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["far from 100.64.0.9"]);
    assert_eq!(outcomes(&lab.outside, "192.0.2.20:80").await, ["a from 203.0.113.7"]);
    assert!(http_get("198.18.0.1:30999".parse().unwrap(), "/").await.starts_with("HTTP/1.1 503"));
    lab.set_endpoints(&[draining, stopped]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["a from 100.64.0.9"]);
}

#[tokio::test]
async fn affinity_survives_changes_and_restarts_but_not_its_endpoint() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("sessionAffinity: ClientIP", &[FAR]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["far from 100.64.0.9"]);
    lab.set_endpoints(&[A, B, FAR]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["far from 100.64.0.9"]);
    assert_eq!(outcomes(&lab.pod, "198.18.0.1:30080").await, ["far from 198.18.0.1"]);
    lab.stop().await;
    lab.start(config());
    lab.settle().await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["far from 100.64.0.9"]);
    lab.set_endpoints(&[A, B]).await;
    let mut first_choices = BTreeSet::new();
    for client in 10..40 {
        lab.node.shell(&format!(
            "ip addr add 198.18.9.{client} dev lo; ip route replace default dev nowhere src 198.18.9.{client}"
        ));
        let first = request(&lab.node, Tcp, 0, "10.0.0.10:80").await;
        assert_eq!(request(&lab.node, Tcp, 0, "10.0.0.10:80").await, first);
        first_choices.insert(first);
    }
    assert_eq!(Vec::from_iter(first_choices), ["a from 198.18.0.1", "b from 198.18.0.1"]);
    assert!(!request(&lab.pod, Tcp, 0, "10.0.0.10:80").await.starts_with("far"));
}

#[tokio::test]
async fn source_ranges_restrict_only_the_load_balancer() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("loadBalancerSourceRanges: [203.0.113.0/24, 203.0.113.0/28]", &[A]).await;
    assert_eq!(outcomes(&lab.outside, "192.0.2.20:80").await, ["a from 198.18.0.1"]);
    assert!(is_dropped(&lab.pod, "192.0.2.20:80").await);
    assert_eq!(outcomes(&lab.pod, "192.0.2.10:80").await, ["a from 198.18.0.1"]);
}

#[tokio::test]
async fn udp_flows_leave_endpoints_that_are_gone() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    let flows = [(5000, "10.0.0.10:80"), (5001, "198.18.0.1:30080")];
    let reach = async |lab: &Lab, server: &str| {
        for (port, to) in flows {
            let outcome = async || describe(lab.pod.request(Udp, port, to.parse().unwrap(), MOMENT).await);
            eventually(&format!("{to} leads to {server}"), async || outcome().await.starts_with(server)).await;
        }
    };
    // These flows begin without translation.
    for (port, to) in flows {
        assert!(!matches!(lab.pod.request(Udp, port, to.parse().unwrap(), MOMENT).await, Outcome::Reply { .. }));
    }
    lab.web("", &[A]).await;
    reach(&lab, "a from").await;
    lab.set_endpoints(&[B]).await;
    reach(&lab, "b from").await;
    let draining = "{addresses: [100.64.0.3], conditions: {ready: false, serving: true, terminating: true}}";
    lab.set_endpoints(&[A, draining]).await;
    assert_eq!(request(&lab.pod, Udp, 5000, "10.0.0.10:80").await, "b from 100.64.0.9");
    lab.cluster.delete::<Service>("web");
    lab.settle().await;
    assert_eq!(lab.pod.request(Udp, 5000, "10.0.0.10:80".parse().unwrap(), MOMENT).await, Outcome::Silence);
}

#[tokio::test]
async fn rules_outlive_the_proxy_and_wait_for_complete_caches() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[A]).await;
    lab.stop().await;
    let rules = lab.node.listing(TABLE);
    lab.cluster.delete::<Service>("marker-1");
    lab.cluster.delay("endpointslices", Duration::from_secs(3_600));
    let before = lab.cluster.requests("v1/services").len();
    lab.start(config());
    eventually("it has requested Services", async || lab.cluster.requests("v1/services").len() > before).await;
    assert!(is_dropped(&lab.outside, "192.0.2.21:80").await);
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["a from 100.64.0.9"]);
    assert_eq!(lab.node.listing(TABLE), rules);
}

#[tokio::test]
async fn flushed_rules_come_back() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    lab.web("", &[A]).await;
    let rules = lab.node.listing(TABLE);
    lab.node.shell("nft flush ruleset");
    eventually("the table is back", async || lab.node.shell("nft list tables").contains(TABLE)).await;
    assert_eq!(lab.node.listing(TABLE), rules);
}

#[tokio::test]
async fn conflicts_are_reported_and_affect_nothing_else() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    let taken = std::net::TcpListener::bind("0.0.0.0:30999").unwrap();
    lab.service("thief", "clusterIP: 10.0.0.11, externalIPs: [10.0.0.10], ports: [{name: t, port: 80}]", &[B]);
    lab.service("sctp", "clusterIP: 10.0.0.12, ports: [{name: t, port: 80, protocol: SCTP}]", &[B]);
    lab.web("externalTrafficPolicy: Local, healthCheckNodePort: 30999", &[A]).await;
    assert_eq!(outcomes(&lab.pod, "10.0.0.10:80").await, ["a from 100.64.0.9"]);
    assert_eq!(request(&lab.pod, Tcp, 0, "10.0.0.11:80").await, "b from 100.64.0.9");
    for expected in ["10.0.0.10:80/tcp is not served, because another Service uses it", "health check port 30999"] {
        eventually(expected, async || lab.cluster.events().iter().any(|event| event.contains(expected))).await;
    }
    drop(taken);
    let health = async || http_get("198.18.0.1:30999".parse().unwrap(), "/").await.starts_with("HTTP/1.1 200");
    eventually("the health check port opens", health).await;
}

#[tokio::test]
async fn pods_on_a_bridge_reach_themselves_and_are_refused() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(config()).await;
    let pod = lab.node.another();
    lab.node.shell(&format!(
        "ip link add pods type bridge; ip addr add 100.64.7.1/24 dev pods; ip link set pods up\n\
         ip link add port type veth peer name eth0 netns {}; ip link set port master pods up\n\
         ip link set port type bridge_slave hairpin on; echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables",
        pod.path()
    ));
    pod.shell("ip addr add 100.64.7.2/24 dev eth0; ip link set eth0 up; ip route add default via 100.64.7.1");
    pod.serve("bridged", &[8080]);
    lab.web("", &["{addresses: [100.64.7.2], nodeName: here}"]).await;
    assert_eq!(outcomes(&pod, "10.0.0.10:80").await, ["bridged from 100.64.7.1"]);
    lab.set_endpoints(&[]).await;
    assert_eq!(request(&pod, Tcp, 0, "10.0.0.10:80").await, "Refused");
    assert_eq!(request(&pod, Udp, 6000, "10.0.0.10:80").await, "Refused");
}

#[tokio::test]
async fn a_health_check_port_stays_open_when_the_node_changes() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::started(Config { node_port_addresses: NodePortAddresses::Primary, ..config() }).await;
    lab.web("externalTrafficPolicy: Local, healthCheckNodePort: 30999", &[A]).await;
    let health = async || http_get("198.18.0.1:30999".parse().unwrap(), "/").await;
    eventually("the port opens", async || health().await.starts_with("HTTP/1.1 200")).await;
    let listener = listener_inode(&lab.node, 30999);
    lab.cluster.edit("here", |node: &mut Node| {
        node.metadata_mut().set_labels([("topology.kubernetes.io/zone", "a")]);
    });
    lab.settle().await;
    let moved = parse::<Node>("status: {addresses: [{type: InternalIP, address: 198.18.5.1}]}");
    lab.cluster.edit_status("here", |node: &mut Node| node.set_status(moved.status().clone()));
    let elsewhere = async || http_get("198.18.5.1:30999".parse().unwrap(), "/").await.starts_with("HTTP/1.1 200");
    eventually("it follows the node's address", elsewhere).await;
    assert_eq!(health().await, "");
    assert_eq!(listener_inode(&lab.node, 30999), listener, "the port was closed and opened again");
    assert_eq!(lab.cluster.events(), [""; 0]);
}
