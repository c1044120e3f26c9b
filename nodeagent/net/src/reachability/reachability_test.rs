//! The probes between real kernels. This node is `n1`; no process runs on `n2`, as if its agent were stopped.

use std::time::Duration;

use fairlead_client::fake;
use fairlead_client::typed::resource;
use fairlead_cni::netlink::Netlink;
use fairlead_nft::lab::{Namespace, eventually};
use fairlead_overlay::{Encapsulation, Overlay, Relay, Routes};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Event;
use tokio_util::sync::CancellationToken;

use super::*;

/// Longer than it takes to find a node unreachable.
const LONG_ENOUGH: Duration = Duration::from_millis(2_800);

fn member(number: u8) -> Member {
    Member::of(&node(number)).unwrap()
}

fn node(number: u8) -> Node {
    let text = format!(
        "apiVersion: v1\nkind: Node\nmetadata: {{name: n{number}}}\nspec: {{podCIDRs: [10.1.{number}.0/24]}}\n\
         status: {{addresses: [{{type: InternalIP, address: 198.18.0.{number}}}]}}"
    );
    let (form, unknown) = (fairlead_api::body::Form::Yaml, fairlead_api::json::Unknown::Ignore);
    Node::from_ref(&fairlead_api::body::decode(text.as_bytes(), form, None, unknown).unwrap().object).clone()
}

/// Connects the two nodes, and runs `steps` beside the probes of the first.
fn run(encapsulation: Encapsulation, path: Path, steps: impl AsyncFnOnce(&Reachability, &Namespace)) {
    let one = Namespace::enter();
    let (two, runtime) = (one.another(), tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap());
    one.shell(&format!("ip link add eth1 type veth peer name eth1 netns {}", two.path()));
    let server = fake::Server::new(vec![resource::<Node>(), resource::<Event>()]);
    for (namespace, own, other) in [(&one, 1, 2), (&two, 2, 1)] {
        server.put(node(own).into_object());
        let (Member { address, pods, .. }, other) = (member(own), member(other));
        namespace.shell(&format!("ip addr add {address}/24 dev eth1; ip link set eth1 up"));
        let connect = async {
            let config = fairlead_overlay::Config { encapsulation, address, pods, mtu: 1400 };
            let mut overlay = Overlay::open(config).await.unwrap();
            overlay.apply(&Routes::from([(other.pods, other.address)]), true).await.unwrap();
            if overlay.is_in_user_space() {
                fairlead_task::spawn(Relay::attach(address).await.unwrap().run());
            }
        };
        namespace.inside(|| runtime.block_on(connect));
    }
    runtime.block_on(async {
        let (context, reachability) =
            (Context::new(server.client(1), CancellationToken::new()), Reachability::default());
        let (recorder, status) = (context.recorder("test", context.client()), watch::Sender::default());
        let problems = Problems { node: "n1", recorder, status: &status };
        let config = Config { cluster: ([10, 1, 0, 0].into(), 16), path };
        tokio::select! {
            () = reachability.run(config, &context, None, &problems) => unreachable!(),
            () = steps(&reachability, &two) => {}
        }
    });
}

fn drop_packets(node: &Namespace, hook: &str, which: &str) {
    node.shell(&format!(
        "nft 'add table ip test; add chain ip test {hook} {{ type filter hook {hook} priority 0; }}; add rule ip test {hook} {which} drop'"
    ));
}

async fn expect_no_change(reachability: &Reachability) {
    let changed = tokio::time::timeout(LONG_ENOUGH, reachability.addresses.subscribe().changed()).await;
    assert!(changed.is_err(), "{reachability:?}");
}

async fn expect(reachability: &Reachability, is_lost: bool) {
    let is_avoided = || reachability.addresses.borrow().contains([10, 1, 2, 7].into());
    eventually("the verdict changes", async || is_avoided() == is_lost).await;
    assert_eq!(reachability.addresses.borrow().contains([198, 18, 0, 2].into()), is_lost);
    let mut status = Status::default();
    status.peers.push(PeerStatus { name: "n2".to_owned(), address: String::new(), state: "routed".to_owned() });
    reachability.describe(&mut status);
    assert_eq!([status.peers[0].is_up(), status.problems.is_empty()], [!is_lost; 2], "{status:?}");
}

async fn block_for_a_while(reachability: &Reachability, node: &Namespace, which: &str) {
    drop_packets(node, "prerouting", which);
    expect(reachability, true).await;
    node.shell("nft delete table ip test");
    expect(reachability, false).await;
}

#[test]
fn a_node_is_unreachable_while_its_tunnel_is_blocked() {
    fairlead_nft::skip_without_root!();
    std::thread::scope(|scope| {
        for (encapsulation, tunnel) in
            [(Encapsulation::Vxlan, "udp dport 8472"), (Encapsulation::Ipip, "ip protocol 4")]
        {
            scope.spawn(move || {
                run(encapsulation, Path::Tunnel, async |reachability, two| {
                    // As policies that deny everything do. Only echo requests get through.
                    drop_packets(two, "forward", "");
                    drop_packets(two, "input", "ip protocol tcp");
                    expect_no_change(reachability).await;
                    block_for_a_while(reachability, two, tunnel).await;
                });
            });
        }
    });
}

#[test]
fn a_node_that_ignores_echo_requests_is_reachable() {
    fairlead_nft::skip_without_root!();
    run(Encapsulation::Vxlan, Path::Tunnel, async |reachability, two| {
        two.shell("echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all");
        expect_no_change(reachability).await;
        block_for_a_while(reachability, two, "udp dport 8472").await;
    });
}

#[test]
fn a_limit_on_echo_requests_makes_no_node_unreachable_if_either_port_is_open() {
    fairlead_nft::skip_without_root!();
    std::thread::scope(|scope| {
        for port in [NODE_PORT, DISCARD_PORT] {
            scope.spawn(move || {
                run(Encapsulation::Vxlan, Path::Tunnel, async |reachability, two| {
                    let _listener =
                        two.inside(|| std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, NODE_PORT))).unwrap();
                    drop_packets(two, "input", &format!("tcp dport != {port}"));
                    drop_packets(two, "input", "icmp type echo-request limit rate over 1/minute burst 1 packets");
                    for _ in 0..2 {
                        expect_no_change(reachability).await;
                    }
                    block_for_a_while(reachability, two, "udp dport 8472").await;
                });
            });
        }
    });
}

#[test]
fn without_a_tunnel_the_nodes_own_address_counts_until_it_has_one_for_probes() {
    fairlead_nft::skip_without_root!();
    run(Encapsulation::None, Path::Routed, async |reachability, two| {
        expect_no_change(reachability).await;
        drop_packets(two, "prerouting", "ip daddr 198.18.0.2");
        expect(reachability, true).await;
        let (netlink, wanted) = (two.inside(Netlink::connect).unwrap(), Ipv4Addr::new(10, 1, 2, 0));
        assert!(set_probe_address(&netlink, Some(wanted)).await.unwrap().is_empty());
        expect(reachability, false).await;
        two.shell("nft delete table ip test");
        block_for_a_while(reachability, two, "ip daddr 10.1.0.0/16").await;
        assert_eq!(set_probe_address(&netlink, None).await.unwrap(), [wanted]);
    });
}

#[test]
fn an_apiserver_and_an_address_that_two_nodes_report_are_judged_by_their_own_probes() {
    let mut renamed = member(3);
    renamed.address = member(4).address;
    let servers = BTreeMap::from([2, 9].map(|last| ([198, 18, 0, last].into(), 6443)));
    let nodes = vec![member(2), renamed, member(4), member(5)];
    let mut targets = Targets { path: Path::Tunnel, nodes, servers, do_probes_pass: false };
    let mut detector = Detector::default();
    detector.watch(&targets.addresses(&detector));
    for _ in 0..12 {
        detector.tick();
        [[198, 18, 0, 2], [10, 1, 4, 0]].into_iter().for_each(|address| detector.responded(address.into()));
    }
    let (nodes, avoided) = targets.verdict(&detector);
    let avoided = Unreachable::from_iter(avoided);
    assert_eq!(Vec::from_iter(nodes.iter().map(|node| &*node.name)), ["n2", "n3", "n5"]);
    assert_eq!(Vec::from_iter((0..10).filter(|last| avoided.contains([198, 18, 0, *last].into()))), [5, 9]);
    assert_eq!(Vec::from_iter((0..10).filter(|third| avoided.contains([10, 1, *third, 255].into()))), [2, 3, 5]);
}

#[test]
fn nodes_are_reported_but_not_avoided_until_one_has_responded_to_a_probe() {
    for path in [Path::Tunnel, Path::Routed] {
        let servers = BTreeMap::from([(member(2).address, 6443)]);
        let mut targets = Targets { path, nodes: Vec::from([2, 3, 4].map(member)), servers, do_probes_pass: false };
        let mut detector = Detector::default();
        detector.watch(&targets.addresses(&detector));
        let mut last_node_is_avoided = |responding: &[Ipv4Addr]| {
            for _ in 0..12 {
                detector.tick();
                responding.iter().for_each(|address| detector.responded(*address));
            }
            let (nodes, avoided) = targets.verdict(&detector);
            assert!(nodes.iter().any(|node| node.name == "n4"), "{path:?}");
            let avoided = Unreachable::from_iter(avoided);
            [[10, 1, 4, 7], [198, 18, 0, 4]].map(|address| avoided.contains(address.into()))
        };
        assert_eq!(last_node_is_avoided(&[member(2).address]), [false; 2], "{path:?}");
        assert_eq!(last_node_is_avoided(&[member(3).pods.network()]), [true; 2], "{path:?}");
        assert_eq!(last_node_is_avoided(&[]), [true; 2], "{path:?}");
    }
}

#[test]
fn the_earlier_endpoints_of_a_node_that_has_rebooted_are_avoided_for_a_while() {
    let [old, new, elsewhere] = [[10, 1, 2, 5], [10, 1, 2, 6], [10, 1, 3, 5]].map(Ipv4Addr::from);
    let mut reboots = Reboots::default();
    let mut update =
        |lost: &[Member], boot: &str, endpoint| reboots.update(lost, |_| boot.into(), || vec![endpoint, elsewhere]);
    assert!(update(&[member(2)], "first", old).is_empty());
    assert!(update(&[], "first", old).is_empty(), "it was only cut off");
    assert!(update(&[member(2)], "first", old).is_empty());
    assert!(update(&[member(2)], "second", new).is_empty());
    assert_eq!(update(&[], "second", new), [old]);
    assert_eq!((1..1_000).find(|_| reboots.tick()), Some(120));
    assert!(reboots.update(&[], |_| "second".into(), Vec::new).is_empty());
}
