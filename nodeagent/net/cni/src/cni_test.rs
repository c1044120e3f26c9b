//! Pods in network namespaces of the test, with real connections. It needs root, `nft` and the plugins in `/usr/lib/cni`.

use std::collections::HashSet;
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use fairlead_nft::lab::{Namespace, Outcome, PATIENCE, eventually};

use super::*;

struct Pod {
    sandbox: Sandbox,
    namespace: Namespace,
    /// Stands for the shim, and exits when its input closes.
    process: Child,
}

impl Pod {
    fn new(node: &Namespace, name: &str) -> Pod {
        let namespace = node.another();
        let process = namespace.inside(|| Command::new("cat").stdin(Stdio::piped()).spawn()).unwrap();
        namespace.serve(name, &[80]);
        Pod { sandbox: Sandbox { id: name.to_owned(), ..Sandbox::default() }, namespace, process }
    }

    async fn attached(node: &Namespace, veth: &mut Veth, name: &str) -> Pod {
        let mut pod = Pod::new(node, name);
        pod.sandbox.addresses = veth.ranges.allocate(&HashSet::new()).unwrap();
        let (sandbox, pid, file) = pod.handles();
        veth.attach(&sandbox, pid, file).await.unwrap();
        pod
    }

    fn handles(&self) -> (Sandbox, u32, Arc<std::os::fd::OwnedFd>) {
        (self.sandbox.clone(), self.process.id(), Arc::new(File::open(self.namespace.path()).unwrap().into()))
    }

    /// Sends a router advertisement, as radvd does. The kernel delivers it during the call.
    fn advertise(&self) {
        use socket2::{Domain, Socket, Type};
        let socket = self.namespace.inside(|| Socket::new(Domain::IPV6, Type::RAW, Some(socket2::Protocol::ICMPV6)));
        let socket = socket.unwrap();
        socket.set_multicast_hops_v6(255).unwrap();
        socket.bind_device(Some(b"eth0")).unwrap();
        let all_nodes: SocketAddr = "[ff02::1]:0".parse().unwrap();
        socket.send_to(&[134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0], &all_nodes.into()).unwrap();
    }
}

impl Drop for Pod {
    fn drop(&mut self) {
        self.process.wait().unwrap();
    }
}

/// The server's name and the client's address as the server saw it.
async fn ask(from: &Namespace, protocol: Protocol, address: IpAddr, port: u16) -> String {
    match from.request(protocol, 0, SocketAddr::new(address, port), PATIENCE).await {
        Outcome::Reply { server, client } => format!("{server} {client}"),
        other => format!("{other:?}"),
    }
}

#[tokio::test]
async fn a_tunnels_port_admits_only_the_nodes() {
    fairlead_nft::skip_without_root!();
    let node = Namespace::enter();
    let outside = node.attach("uplink", &["198.18.0.2"]);
    node.serve("node", &[53, 8472]);
    let (mut rules, own) = (PodRules::new("10.1.0.0/16".parse().unwrap(), true, None), IpAddr::from([169, 254, 1, 1]));
    for (peer, is_admitted) in [(3, false), (2, true), (4, false), (4, false)] {
        // The last round changes nothing, and must repair this.
        if peer == 4 {
            node.shell("nft flush ruleset");
        }
        rules.admit_senders(&fairlead_nft::text!("udp dport 8472"), [[198, 18, 0, peer].into()].into());
        rules.ensure().await.unwrap();
        let patience = if is_admitted { PATIENCE } else { Duration::from_millis(200) };
        let outcome = outside.request(Protocol::Udp, 0, (own, 8472).into(), patience).await;
        assert_eq!(outcome != Outcome::Silence, is_admitted, "{peer}");
        assert!(ask(&outside, Protocol::Udp, own, 53).await.starts_with("node"));
    }
}

/// Runs `steps` while the guard holds its table.
async fn guarded(tunnel: Option<&fairlead_nft::Text>, steps: impl Future<Output = ()>) {
    let guard = guard("10.1.0.0/16".parse().unwrap(), tunnel, tunnel);
    let steps = async {
        eventually("the guard exists", async || fairlead_nft::exists(guard.name).unwrap()).await;
        steps.await;
    };
    tokio::select! {
        () = steps => {}
        never = guard.run(|problem| assert_eq!(problem, None)) => match never {},
    }
}

#[tokio::test]
async fn a_flush_closes_the_tunnel_until_its_rules_are_back_or_an_earlier_release_runs() {
    fairlead_nft::skip_without_root!();
    let node = Namespace::enter();
    let [peer, other] = [("peer", "198.18.0.2"), ("other", "198.18.0.3")].map(|(link, at)| node.attach(link, &[at]));
    node.serve("node", &[53, 8472]);
    let (own, tunnel) = (IpAddr::from([169, 254, 1, 1]), fairlead_nft::text!("udp dport 8472"));
    let new_rules = || PodRules::new("10.1.0.0/16".parse().unwrap(), true, Some(tunnel.clone()));
    let is_dropped = async |from: &Namespace| {
        from.request(Protocol::Udp, 0, (own, 8472).into(), Duration::from_millis(300)).await == Outcome::Silence
    };
    let mut rules = new_rules();
    rules.admit_senders(&tunnel, [[198, 18, 0, 2].into()].into());
    guarded(Some(&tunnel), async {
        for _ in 0..2 {
            rules.ensure().await.unwrap();
            assert_eq!(ask(&peer, Protocol::Udp, own, 8472).await, "node 198.18.0.2");
            node.shell("nft flush ruleset");
            rules.deleted().await;
            assert!(is_dropped(&other).await);
            assert_eq!(ask(&other, Protocol::Udp, own, 53).await, "node 198.18.0.3");
        }
        // 0.6.0 writes the table without the senders.
        new_rules().ensure().await.unwrap();
        eventually("the tunnel is open", async || !is_dropped(&peer).await).await;
    })
    .await;
}

#[tokio::test]
async fn a_pod_keeps_to_its_own_addresses_without_the_nodes_rules() {
    fairlead_nft::skip_without_root!();
    let node = Namespace::enter();
    let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24,fd00::/64").unwrap(), is_routed: true, mtu: None };
    let (a, b) = (Pod::attached(&node, &mut veth, "a").await, Pod::attached(&node, &mut veth, "b").await);
    a.namespace.shell("ip addr add 10.1.0.77/32 dev lo; ip addr add fd00::77/128 dev lo");
    let receiver = b.namespace.inside(|| std::net::UdpSocket::bind("[::]:90")).unwrap();
    receiver.set_read_timeout(Some(PATIENCE)).unwrap();
    // Sends from the other address and then from the pod's own, which must be the first to arrive.
    let check = async |family: usize| {
        let (other, own) = (["10.1.0.77", "fd00::77"][family].parse().unwrap(), a.sandbox.addresses[family]);
        assert_eq!(ask(&a.namespace, Protocol::Tcp, b.sandbox.addresses[family], 80).await, format!("b {own}"));
        for source in [other, own] {
            let socket = a.namespace.inside(|| std::net::UdpSocket::bind((source, 0))).unwrap();
            socket.send_to(b"?", (b.sandbox.addresses[family], 90)).unwrap();
        }
        assert_eq!(receiver.recv_from(&mut [0]).unwrap().1.ip().to_canonical(), own);
    };
    node.shell("echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter");
    check(0).await;
    node.shell("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter");
    guarded(None, async {
        node.shell("nft flush ruleset");
        check(0).await;
        check(1).await;
    })
    .await;
}

async fn check_built_in(is_routed: bool) {
    let node = Namespace::enter();
    let outside = node.attach("uplink", &["198.18.0.2"]);
    node.shell("ip addr add 198.18.0.1/24 dev uplink");
    outside.serve("outside", &[80, 8472]);
    let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24,fd00::/64").unwrap(), is_routed, mtu: Some(1400) };
    veth.prepare().await.unwrap();
    PodRules::new("10.1.0.0/16".parse().unwrap(), true, Some(fairlead_nft::text!("udp dport 8472")))
        .ensure()
        .await
        .unwrap();
    let (a, mut b) = (Pod::attached(&node, &mut veth, "a").await, Pod::attached(&node, &mut veth, "b").await);
    assert!(a.namespace.shell("ip link show eth0").contains("mtu 1400"));
    assert_eq!(ask(&a.namespace, Protocol::Tcp, b.sandbox.addresses[0], 80).await, "b 10.1.0.2");
    assert_eq!(ask(&a.namespace, Protocol::Tcp, b.sandbox.addresses[1], 80).await, "b fd00::2");
    assert_eq!(ask(&a.namespace, Protocol::Tcp, [198, 18, 0, 2].into(), 80).await, "outside 198.18.0.1");
    let tunnel = SocketAddr::from(([198, 18, 0, 2], 8472));
    assert_eq!(a.namespace.request(Protocol::Udp, 0, tunnel, Duration::from_millis(200)).await, Outcome::Silence);
    assert!(ask(&node, Protocol::Udp, tunnel.ip(), tunnel.port()).await.starts_with("outside"));

    let (own, mut ports) = (IpAddr::from([198, 18, 0, 1]), HostPorts::default());
    let port = |protocol| HostPort { protocol, host_ip: None, host_port: 8080, container_port: 80 };
    b.sandbox.host_ports = vec![port(Protocol::Tcp), port(Protocol::Udp)];
    let sandboxes = [b.sandbox.clone()];
    ports.set(&sandboxes, &b.sandbox.host_ports).await.unwrap();
    assert_eq!(ask(&outside, Protocol::Udp, own, 8080).await, "b 198.18.0.2");
    assert_eq!(ask(&node, Protocol::Tcp, own, 8080).await, "b 198.18.0.1");
    assert_eq!(ask(&b.namespace, Protocol::Tcp, own, 8080).await, "b 10.1.0.1");
    node.shell("ip addr add 169.254.20.10/32 dev lo");
    let dns = ask(&a.namespace, Protocol::Tcp, [169, 254, 20, 10].into(), 8080).await;
    assert_eq!(dns, "Refused", "a host port has taken over the address of cluster DNS");
    node.shell("nft delete table inet fairlead-hostports");
    ports.repair(&sandboxes).await.unwrap();
    assert_eq!(ask(&outside, Protocol::Tcp, own, 8080).await, "b 198.18.0.2");
    ports.set(&[], &b.sandbox.host_ports).await.unwrap();
    assert_eq!(ask(&outside, Protocol::Tcp, own, 8080).await, "Refused");

    if is_routed {
        assert_eq!(ask(&a.namespace, Protocol::Tcp, [10, 1, 0, 99].into(), 80).await, "Refused");
        node.shell("echo 2 >/proc/sys/net/ipv4/conf/all/rp_filter");
        node.shell("nft 'add table ip count; add chain ip count seen { type filter hook forward priority 0; }; add rule ip count seen ip saddr 10.1.0.77 counter'");
        a.namespace.shell("ip addr add 10.1.0.77/32 dev eth0; ip route replace default via 10.1.0.1 src 10.1.0.77");
        a.namespace.request(Protocol::Udp, 0, (b.sandbox.addresses[0], 80).into(), Duration::from_millis(200)).await;
        assert!(node.shell("nft list table ip count").contains("packets 0 "), "a forged source was forwarded");
    }
    for id in ["a", "b", "a"] {
        detach(id).await.unwrap();
    }
    veth.remove().await.unwrap();
    assert_eq!(node.shell("ip -o link | wc -l; ip route show proto 70; ip -6 route show proto 70"), "2\n");
}

#[tokio::test]
async fn routed_pods_reach_each_other_the_outside_and_host_ports() {
    fairlead_nft::skip_without_root!();
    check_built_in(true).await;
}

#[tokio::test]
async fn bridged_pods_reach_each_other_the_outside_and_host_ports() {
    fairlead_nft::skip_without_root!();
    check_built_in(false).await;
}

#[tokio::test]
async fn a_pod_cannot_become_the_nodes_router() {
    fairlead_nft::skip_without_root!();
    for is_routed in [true, false] {
        let node = Namespace::enter();
        node.shell("echo 0 >/proc/sys/net/ipv6/conf/all/forwarding");
        let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24").unwrap(), is_routed, mtu: None };
        let pod = Pod::attached(&node, &mut veth, "a").await;
        let has_address = |namespace: &Namespace| !namespace.shell("ip -6 addr show scope link -tentative").is_empty();
        eventually("IPv6 is up", async || has_address(&node) && has_address(&pod.namespace)).await;
        let is_router = || {
            pod.advertise();
            !node.shell("ip -6 route show default").is_empty()
        };
        assert!(!is_router());
        let trust = "echo 1 | tee /proc/sys/net/ipv6/conf/fl*/accept_ra";
        node.shell(trust);
        eventually("an unguarded node accepts the advertisement", async || is_router()).await;
        assert_eq!(veth.repair(&[pod.handles()]).await.unwrap(), []);
        assert!(!is_router());
        node.shell(trust);
        PodRules::new("10.1.0.0/16".parse().unwrap(), true, None).ensure().await.unwrap();
        assert!(!is_router(), "the rules alone must drop it");
    }
}

#[tokio::test]
async fn a_damaged_attachment_is_restored_and_an_earlier_range_removed() {
    fairlead_nft::skip_without_root!();
    for (is_routed, damages) in [
        (true, "route del 10.1.0.2, -6 route flush proto 70, addr flush dev flpa, link set flpa down, link del flpa"),
        (false, "route del 10.1.0.0/24, -6 route del fd00::/64, addr flush dev BRIDGE, link set BRIDGE down"),
        (false, "link del BRIDGE, link set vetha nomaster, link set vetha down, link del vetha"),
    ] {
        let node = Namespace::enter();
        let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24,fd00::/64").unwrap(), is_routed, mtu: None };
        let pod = Pod::attached(&node, &mut veth, "a").await;
        for damage in damages.replace("BRIDGE", &veth::bridge_name(veth.ranges.cidrs())).split(',') {
            node.shell(&format!("ip {damage}"));
            assert_eq!(veth.repair(&[pod.handles()]).await.unwrap(), [], "{damage}");
            assert_eq!(ask(&node, Protocol::Tcp, pod.sandbox.addresses[0], 80).await, "a 10.1.0.1", "{damage}");
            assert_eq!(ask(&node, Protocol::Tcp, pod.sandbox.addresses[1], 80).await, "a fd00::1", "{damage}");
        }
        detach("a").await.unwrap();
        pod.namespace.shell("ip link add eth0 type bridge");
        assert!(veth.repair(&[pod.handles()]).await.unwrap()[0].0.contains("failed to restore the network of pod"));

        veth.ranges = Ranges::parse("10.1.1.0/24").unwrap();
        assert_eq!(veth.repair(&[pod.handles()]).await.unwrap(), []);
        remove_other_ranges(veth.ranges.cidrs()).await.unwrap();
        let routes = node.shell("ip route show table all");
        assert!(routes.contains("10.1.1.0/24") && !routes.contains("10.1.0.") && !routes.contains("fd00"), "{routes}");
    }
}

#[tokio::test]
async fn an_interface_that_a_listing_has_missed_is_kept() {
    fairlead_nft::skip_without_root!();
    let node = Namespace::enter();
    let netlink = netlink::Netlink::connect().unwrap();
    let listing = repair::Snapshot::read(&netlink).await.unwrap();
    let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24").unwrap(), is_routed: true, mtu: None };
    let pod = Pod::attached(&node, &mut veth, "a").await;
    veth.repair_sandbox(&netlink, &listing, &pod.handles()).await.unwrap();
    assert_eq!(ask(&node, Protocol::Tcp, pod.sandbox.addresses[0], 80).await, "a 10.1.0.1");
}

#[tokio::test]
async fn installed_plugins_attach_a_pod_and_release_its_address_without_its_namespace() {
    fairlead_nft::skip_without_root!();
    let (node, directory) = (Namespace::enter(), tempfile::tempdir().unwrap());
    let ipam = serde_json::json!({"type": "host-local", "dataDir": directory.path(), "routes": [{"dst": "0.0.0.0/0"}]});
    let ptp = serde_json::json!({"type": "ptp", "capabilities": {"ipRanges": true}, "ipam": ipam});
    let list = serde_json::json!({"cniVersion": "1.0.0", "name": "test", "plugins": [ptp]});
    std::fs::write(directory.path().join("10-test.conflist"), list.to_string()).unwrap();
    std::fs::write(directory.path().join("20-broken.conf"), "{").unwrap();
    let (plugins, pod) = (PluginList::load(directory.path()).unwrap(), Pod::new(&node, "a"));
    let (ranges, bin_dirs) = (&["10.2.0.0/30".parse().unwrap()], &["/usr/lib/cni".into()]);
    let invocation = Invocation { sandbox: &pod.sandbox, namespace: &pod.namespace.path(), ranges, bin_dirs };
    let (addresses, _) = plugins.add(invocation).await.unwrap();
    assert_eq!(ask(&node, Protocol::Tcp, addresses[0], 80).await, "a 10.2.0.1");

    let next = Pod::new(&node, "b");
    let second = Invocation { sandbox: &next.sandbox, namespace: &next.namespace.path(), ..invocation };
    assert!(plugins.add(second).await.unwrap_err().0.contains("no IP addresses available"));
    pod.namespace.shell("ip link del eth0");
    plugins.delete(Invocation { namespace: "", ..invocation }, "").await.unwrap();
    assert_eq!(plugins.add(second).await.unwrap().0, addresses);

    assert!(plugins.check(bin_dirs, true).unwrap_err().0.contains("portMappings"));
    assert!(plugins.check(&[], false).unwrap_err().0.contains("\"ptp\" is not installed"));
}

#[test]
fn bad_configurations_are_rejected() {
    for (text, message) in [
        ("[]", "parse JSON"),
        (r#"{"cniVersion": "1.0.0", "type": "ptp"}"#, "\"name\" is missing"),
        (r#"{"cniVersion": "0.2.0", "name": "a", "type": "ptp"}"#, "is not one of"),
        (r#"{"cniVersion": "1.0.0", "name": "a", "plugins": []}"#, "is empty"),
        (r#"{"cniVersion": "1.0.0", "name": "a", "type": "../ptp"}"#, "not a file name"),
    ] {
        assert!(PluginList::parse(text).unwrap_err().0.contains(message), "{text}");
    }
}

/// No free UDP port is checked twice: a child that a parallel test forks can keep the first check's socket open.
#[tokio::test]
async fn a_host_port_is_taken_only_where_it_would_get_a_listeners_traffic() {
    use std::net::{TcpListener, UdpSocket};
    fairlead_nft::skip_without_root!();
    let node = Namespace::enter();
    node.shell("for address in 198.18.0.1 198.18.0.2 169.254.20.10; do ip addr add $address/32 dev lo; done");
    node.shell("ip addr add fd00::1/128 dev lo nodad");
    let _tcp = ["0.0.0.0:22", "198.18.0.2:80", "[fd00::1]:443", "127.0.0.53:53", "169.254.20.10:53"]
        .map(|address| TcpListener::bind(address).unwrap());
    let _udp = ["[::]:123", "169.254.20.10:53"].map(|address| UdpSocket::bind(address).unwrap());
    let check = async |protocol, host_ip: &str, host_port, has_ipv6: bool| {
        let port = HostPort { protocol, host_ip: host_ip.parse().ok(), host_port, container_port: 1 };
        check_ports_are_free(&[port], |address| address.is_ipv4() || has_ipv6).await
    };
    let error = check(Protocol::Tcp, "", 80, true).await.unwrap_err();
    assert_eq!(error.0, "hostPort 80/tcp is taken: a process of the node uses that port on 198.18.0.2");
    for (protocol, host_ip, port, has_ipv6, is_free) in [
        (Protocol::Tcp, "", 22, false, false),
        (Protocol::Tcp, "198.18.0.1", 22, false, false),
        (Protocol::Udp, "", 22, false, true),
        (Protocol::Tcp, "198.18.0.1", 80, false, true),
        (Protocol::Tcp, "0.0.0.0", 80, false, false),
        (Protocol::Tcp, "", 443, true, false),
        (Protocol::Tcp, "", 443, false, true),
        (Protocol::Tcp, "0.0.0.0", 443, true, true),
        (Protocol::Tcp, "", 53, true, true),
        (Protocol::Udp, "", 53, true, true),
        (Protocol::Udp, "", 123, false, false),
    ] {
        let result = check(protocol, host_ip, port, has_ipv6).await;
        assert_eq!(result.is_ok(), is_free, "{host_ip}:{port}/{protocol}: {result:?}");
    }
}

#[tokio::test]
async fn a_host_port_on_loopback_is_for_the_node_alone() {
    fairlead_nft::skip_without_root!();
    for is_routed in [true, false] {
        let (node, loopback) = (Namespace::enter(), IpAddr::from([127, 0, 0, 1]));
        let mut veth = Veth { ranges: Ranges::parse("10.1.0.0/24").unwrap(), is_routed, mtu: None };
        let mut pod = Pod::attached(&node, &mut veth, "a").await;
        pod.sandbox.host_ports =
            vec![HostPort { protocol: Protocol::Tcp, host_ip: Some(loopback), host_port: 8080, container_port: 80 }];
        HostPorts::check(&pod.sandbox.host_ports).unwrap();
        HostPorts::default().set(&[pod.sandbox.clone()], &[]).await.unwrap();
        assert_eq!(ask(&node, Protocol::Tcp, loopback, 8080).await, "a 10.1.0.1");
        assert_eq!(ask(&node, Protocol::Tcp, [10, 1, 0, 1].into(), 8080).await, "Refused");

        node.serve("node", &[81]);
        pod.namespace.shell("ip addr flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet");
        let guarded = pod.namespace.request(Protocol::Tcp, 0, (loopback, 81).into(), Duration::from_millis(200));
        assert_eq!(guarded.await, Outcome::Silence);
        node.shell("nft flush chain inet fairlead-hostports guard-loopback");
        assert_eq!(ask(&pod.namespace, Protocol::Tcp, loopback, 81).await, "node 10.1.0.2");
        self::guarded(None, async {
            assert_eq!(ask(&node, Protocol::Tcp, loopback, 8080).await, "a 10.1.0.1");
            node.shell("nft flush ruleset");
            let flushed = pod.namespace.request(Protocol::Tcp, 0, (loopback, 81).into(), Duration::from_millis(200));
            assert_eq!(flushed.await, Outcome::Silence);
        })
        .await;
    }
}

#[tokio::test]
async fn a_listing_starts_again_after_an_interruption_and_skips_what_it_cannot_decode() {
    use rtnetlink::Error::{IncompleteDump, NetlinkError, NetlinkProtoError};
    use rtnetlink::packet_core::{DecodeError, ErrorMessage};
    let errno = |errno: nix::errno::Errno| Err(NetlinkError(ErrorMessage::new(-(errno as i32), vec![], vec![])));
    let undecodable = NetlinkProtoError(rtnetlink::proto::NetlinkProtoError::MalformedMessage {
        header: Default::default(),
        source: rtnetlink::sys::SocketAddr::new(0, 0),
        error: DecodeError::buffer_too_small(0, 4),
    });
    let interruptions = (0..netlink::LIST_ATTEMPTS_MAX).map(|_| vec![Err(IncompleteDump)]);
    for (dumps, expected) in [
        (vec![vec![Ok(1), Err(IncompleteDump)], vec![errno(nix::errno::Errno::EBUSY)], vec![Ok(2)]], Some(vec![2])),
        (vec![vec![Ok(1), Err(undecodable), Ok(2)]], Some(vec![1, 2])),
        (vec![vec![Ok(1), errno(nix::errno::Errno::EPERM)]], None),
        (interruptions.collect(), None),
    ] {
        let mut dumps = dumps.into_iter();
        assert_eq!(netlink::list(|| futures::stream::iter(dumps.next().unwrap())).await.ok(), expected);
        assert_eq!(dumps.len(), 0);
    }
}
