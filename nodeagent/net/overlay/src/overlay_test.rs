//! Two nodes with a pod each, in network namespaces of the test. It needs root.

use fairlead_nft::Protocol;
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE};

use super::*;

fn routes(pairs: &[(&str, &str)]) -> Routes {
    pairs.iter().map(|(pods, node)| (pods.parse().unwrap(), node.parse().unwrap())).collect()
}

/// Runs `work` to its end with the thread in `namespace`. Tasks that it spawns go on with the runtime.
fn inside<T>(runtime: &tokio::runtime::Runtime, namespace: &Namespace, work: impl Future<Output = T>) -> T {
    namespace.inside(|| runtime.block_on(work))
}

#[test]
fn each_backend_carries_pod_traffic_without_nat_and_replaces_the_one_before() {
    fairlead_nft::skip_without_root!();
    let one = Namespace::enter();
    let (two, runtime) = (one.another(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    one.shell(&format!("ip link add eth1 type veth peer name eth1 netns {}", two.path()));
    one.shell("ip addr add 198.18.0.1/24 dev eth1; ip link set eth1 up");
    two.shell("ip addr add 198.18.0.2/24 dev eth1; ip link set eth1 up");
    let (client, server) = (one.attach("pod", &["10.1.1.2"]), two.attach("pod", &["10.1.2.2"]));
    runtime.block_on(async { server.serve("server", &[80]) });
    let (to_one, to_two) = (routes(&[("10.1.1.0/24", "198.18.0.1")]), routes(&[("10.1.2.0/24", "198.18.0.2")]));
    let source_seen =
        |from: &Namespace| match runtime.block_on(from.request(Protocol::Tcp, 0, ([10, 1, 2, 2], 80).into(), PATIENCE))
        {
            Outcome::Reply { client, .. } => client.to_string(),
            other => format!("{other:?}"),
        };
    // Each is opened twice, as by an agent that restarts. The relays go on meanwhile.
    let mut relays = [None, None];
    for encapsulation in
        [Encapsulation::Vxlan, Encapsulation::Ipip, Encapsulation::None].into_iter().flat_map(|each| [each; 2])
    {
        let mtu = 1500 - encapsulation.overhead();
        let mut open = |namespace, number: u8, routes| {
            let pods = format!("10.1.{number}.0/24").parse().unwrap();
            inside(&runtime, namespace, async {
                let mut overlay =
                    Overlay::open(Config { encapsulation, address: [198, 18, 0, number].into(), pods, mtu })
                        .await
                        .unwrap();
                assert_eq!(overlay.apply(routes, true).await.unwrap(), [""; 0], "{encapsulation:?}");
                let relay = &mut relays[usize::from(number) - 1];
                if overlay.is_in_user_space() && relay.is_none() {
                    *relay =
                        Some(fairlead_task::spawn(Relay::attach([198, 18, 0, number].into()).await.unwrap().run()));
                }
                overlay
            })
        };
        let (mut first, _) = (open(&one, 1, &to_two), open(&two, 2, &to_one));
        assert_eq!(source_seen(&client), "10.1.1.2", "{encapsulation:?}");
        assert_eq!(source_seen(&one), if encapsulation == Encapsulation::None { "198.18.0.1" } else { "10.1.1.0" });
        let tunnels = one.shell("ip -o link | grep fairlead- || true");
        assert_eq!(
            tunnels.lines().map(|line| line.contains(&format!("mtu {mtu} "))).collect::<Vec<_>>(),
            vec![true; encapsulation.interface().iter().len()]
        );

        runtime.block_on(async {
            first.apply(&Routes::new(), false).await.unwrap();
            assert_eq!(kernel_routes().await.unwrap(), to_two);
            assert_eq!(first.apply(&Routes::new(), true).await.unwrap(), [""; 0]);
            assert_eq!(kernel_routes().await.unwrap(), Routes::new());
            assert_eq!(one.shell("bridge fdb | grep dst || true; ip -4 neigh show nud permanent"), "");
            let problems = first
                .apply(&routes(&[("10.1.2.0/24", "198.18.0.2"), ("10.1.3.0/24", "198.19.0.3")]), true)
                .await
                .unwrap();
            assert_eq!(problems.len(), usize::from(encapsulation == Encapsulation::None), "{problems:?}");
        });
        assert_eq!(source_seen(&client), "10.1.1.2", "{encapsulation:?}");
    }
    for relay in relays.into_iter().flatten() {
        let ended = runtime.block_on(async { tokio::time::timeout(PATIENCE, relay).await }).unwrap().unwrap();
        assert!(ended.0.contains(ipip::NAME), "{ended}");
    }
}

#[tokio::test]
async fn a_tunnel_follows_the_pod_cidr_and_the_nodes_address() {
    fairlead_nft::skip_without_root!();
    let (node, others) = (Namespace::enter(), routes(&[("10.1.9.0/24", "198.18.0.9")]));
    node.shell("ip addr add 198.18.0.1 dev lo; ip addr add 198.18.0.2 dev lo");
    for encapsulation in [Encapsulation::Vxlan, Encapsulation::Ipip] {
        for (last, range) in [(1, "10.1.1.0"), (1, "10.1.2.0"), (2, "10.1.2.0")] {
            let (address, pods) = ([198, 18, 0, last].into(), format!("{range}/24").parse().unwrap());
            let mut overlay = Overlay::open(Config { encapsulation, address, pods, mtu: 1400 }).await.unwrap();
            assert_eq!(overlay.apply(&others, true).await.unwrap(), [""; 0]);
            assert_eq!(node.shell("ip -o addr show to 10.1.0.0/16").lines().count(), 1);
            assert!(node.shell("ip route get 10.1.9.2").contains(&format!("src {range} ")));
            assert!(overlay.is_in_user_space() || node.shell("ip -d link").contains(&format!("local {address} ")));
        }
    }
}

#[test]
fn ipip_packets_are_accepted_only_whole_and_from_nodes() {
    let header = |source: [u8; 4]| [&[0x45][..], &[0; 11], &source, &[0; 4]].concat();
    let (known, inner) = (routes(&[("10.1.2.0/24", "198.18.0.2")]), header([10, 1, 2, 2]));
    let packet = [header([198, 18, 0, 2]), inner.clone()].concat();
    assert_eq!(decapsulate(&packet, &known), Some(&inner[..]));
    assert_eq!(decapsulate(&[header([198, 18, 0, 3]), inner].concat(), &known), None);
    assert!((0..packet.len()).all(|length| decapsulate(&packet[..length], &known).is_none()));
}

#[tokio::test]
async fn with_wireguard_no_pod_traffic_leaves_in_clear_even_if_the_kernel_lacks_it() {
    fairlead_nft::skip_without_root!();
    let (node, others) = (Namespace::enter(), routes(&[("10.1.9.0/24", "198.18.0.9")]));
    let _router = node.attach("uplink", &["198.18.0.9"]);
    node.shell("ip addr add 198.18.0.1/24 dev uplink; ip route replace default via 198.18.0.9");
    let (address, pods) = ([198, 18, 0, 1].into(), "10.1.1.0/24".parse().unwrap());
    let config = Config { encapsulation: Encapsulation::None, address, pods, mtu: 1420 };
    let is_in_clear = || node.shell("ip route get 10.1.9.2 2>&1 || true").contains("uplink");
    Overlay::open(config).await.unwrap().apply(&others, true).await.unwrap();
    assert!(is_in_clear());
    let mut overlay = Overlay::open_wireguard(config, "10.1.0.0/16".parse().unwrap()).await.unwrap();
    if let Err(error) = overlay.apply(&others, true).await {
        assert!(error.0.contains("has no WireGuard"), "{error}");
    }
    assert!(!is_in_clear());
    Overlay::open(config).await.unwrap();
    assert!(is_in_clear());
}

#[test]
fn wireguard_carries_pod_traffic_only_between_nodes_that_have_each_others_keys() {
    fairlead_nft::skip_without_root!();
    let one = Namespace::enter();
    if !one.shell("ip link add probe type wireguard 2>&1 || true").is_empty() {
        return fairlead_dev::skip!("the kernel has no WireGuard");
    }
    let (two, runtime) = (one.another(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    one.shell(&format!("ip link add eth1 type veth peer name eth1 netns {}", two.path()));
    let (client, server) = (one.attach("pod", &["10.1.1.2"]), two.attach("pod", &["10.1.2.2"]));
    runtime.block_on(async { server.serve("server", &[80]) });
    let node = |n: u8| (Ipv4Addr::new(198, 18, 0, n), Ipv4Net::new_assert([10, 1, n, 0].into(), 24));
    let start = |namespace: &Namespace, n: u8, key: Option<wireguard::Key>| {
        let ((address, pods), other) = (node(n), node(3 - n));
        namespace.shell(&format!("ip addr replace {address}/24 dev eth1; ip link set eth1 up"));
        inside(&runtime, namespace, async {
            let config = Config { encapsulation: Encapsulation::None, address, pods, mtu: 1420 };
            let mut overlay = Overlay::open_wireguard(config, "10.1.0.0/16".parse().unwrap()).await.unwrap();
            assert_eq!(overlay.apply(&[(other.1, other.0)].into(), true).await.unwrap(), [""; 0]);
            wireguard::configure(&key.map(|key| (key, other)).into_iter().collect()).await.unwrap()
        })
    };
    let reaches = |from: &Namespace| {
        matches!(
            runtime.block_on(from.request(Protocol::Tcp, 0, ([10, 1, 2, 2], 80).into(), PATIENCE)),
            Outcome::Reply { .. }
        )
    };
    let first = start(&one, 1, Some([9; 32]));
    let second = start(&two, 2, Some(first));
    for _ in 0..2 {
        assert_eq!(start(&one, 1, Some(second)), first);
        assert!(reaches(&client) && reaches(&one));
    }
    start(&one, 1, None);
    assert!(!reaches(&client));
}

#[test]
fn a_tun_device_counts_as_closed_only_once_nobody_holds_it_open() {
    fairlead_nft::skip_without_root!();
    let namespace = Namespace::enter();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    inside(&runtime, &namespace, async {
        let netlink = fairlead_cni::netlink::Netlink::connect().unwrap();
        let mut device = ipip::open_device().unwrap();
        device.persist().unwrap();
        let mut closed = std::pin::pin!(ipip::until_closed(&netlink));
        assert!(tokio::time::timeout(std::time::Duration::from_millis(200), &mut closed).await.is_err());
        drop(device);
        closed.await.unwrap();
        ipip::open_device().unwrap();
    });
}
