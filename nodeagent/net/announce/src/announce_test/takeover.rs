//! An address moves from one node to another.

use std::time::Duration;

use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::Tcp;
use fairlead_nft::lab::{Outcome, eventually};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, Service};
use fairlead_typed::discovery_v1::EndpointSlice;

use super::{Lab, MOMENT, WEB, expect_frames, node};
use crate::TABLE;
use crate::election::{Extension, Frame, Message};

#[tokio::test]
async fn a_client_on_the_link_follows_the_address_from_node_to_node() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::start(2);
    let set_ready = |number, ready| {
        lab.cluster
            .edit_status(&format!("n{number}"), |it: &mut Node| it.set_status(node(number, ready).status().clone()));
    };
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    // As after it has forwarded a packet to the first owner.
    lab.nodes[1]
        .namespace
        .shell(&format!("ip neighbour replace {WEB} lladdr 02:00:00:00:00:01 nud reachable dev uplink"));
    set_ready(1, "False");
    lab.expect_owner(1).await;
    set_ready(1, "True");
    lab.expect_owner(0).await;

    let set_endpoint = |is_ready| {
        lab.cluster.edit("web", |slice: &mut EndpointSlice| {
            let mut endpoints: Vec<_> = slice.endpoints().iter().cloned().collect();
            endpoints[0].conditions_mut().set_ready(is_ready);
            slice.set_endpoints(endpoints);
        });
    };
    set_endpoint(false);
    lab.expect_owner(1).await;
    set_endpoint(true);
    lab.expect_owner(0).await;

    lab.cluster.edit("n1", |node: &mut Node| {
        node.meta_mut().labels_mut().insert("node.kubernetes.io/exclude-from-external-load-balancers", "");
    });
    lab.expect_owner(1).await;
    lab.cluster.delete::<Service>("web");
    eventually("no node has the address", async || lab.nodes.iter().all(|node| node.held().is_empty())).await;
}

#[tokio::test]
async fn an_address_leaves_a_node_that_is_cut_off_and_one_with_a_stale_cache() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    // For longer than a takeover needs, only the kernel answers, as it does with an earlier release.
    lab.nodes[0].stop();
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(lab.nodes[1].held().is_empty());
    }
    lab.nodes[0].start(&lab.cluster);

    // The Nodes stay ready.
    lab.client.shell("ip link set n1 nomaster");
    eventually("the other node stands in", async || lab.nodes[1].addresses() == [WEB]).await;
    let (to, client) = (format!("{WEB}:80").parse().unwrap(), [192, 0, 2, 100].into());
    let expected = Outcome::Reply { server: "n2".to_owned(), client };
    eventually("the client follows", async || lab.client.request(Tcp, 0, to, MOMENT).await == expected).await;
    assert_eq!(lab.nodes[0].addresses(), [WEB]);
    lab.client.shell("ip link set n1 master lan");
    lab.expect_owner(0).await;

    // The first node reads a copy of the cluster, which misses the next change.
    let current = std::mem::replace(&mut lab.cluster, Cluster::new());
    (1..=2).for_each(|number| _ = lab.cluster.create(node(number, "True")));
    lab.assign("web", WEB);
    lab.nodes[0].stop();
    lab.nodes[0].start(&lab.cluster);
    current.edit_status("n1", |it: &mut Node| it.set_status(node(1, "False").status().clone()));
    lab.expect_owner(1).await;
}

#[tokio::test]
async fn a_stale_holder_gives_way_when_its_node_is_deleted() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let _copy = lab.assign_with_stale_node(0).await;
    lab.cluster.delete::<Node>("n1");
    lab.expect_owner(1).await;
}

#[tokio::test]
async fn a_holder_with_two_interfaces_is_replaced_without_an_apiserver() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let path = lab.nodes[0].namespace.path();
    lab.client
        .shell(&format!("ip link add wifi type veth peer name wlan0 netns {path}; ip link set wifi master lan up"));
    lab.nodes[0].namespace.shell("ip link set wlan0 up");
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    eventually("the other watches", async || lab.nodes[1].namespace.shell("nft list tables").contains(TABLE)).await;
    let names_alias = |frame: &Frame| frame.extension.aliases != Extension::default().aliases;
    expect_frames("the holder names its second interface", &lab.listen(), 1, names_alias).await;
    lab.nodes[0].stop();
    lab.cluster.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    let is_probe = |frame: &Frame| matches!(frame.message, Message::Probe(_));
    expect_frames("the watcher probes, and both interfaces answer", &lab.listen(), 1, is_probe).await;
    lab.client.shell("ip link set n1 nomaster; ip link set wifi nomaster");
    eventually("the other node stands in", async || lab.nodes[1].addresses() == [WEB]).await;
}

#[tokio::test]
async fn an_address_leaves_a_node_that_is_cordoned_or_shuts_down() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    for is_cordoned in [true, false] {
        lab.cluster.edit("n1", |node: &mut Node| node.spec_mut().set_unschedulable(is_cordoned));
        lab.expect_owner(usize::from(is_cordoned)).await;
    }
    let machine = &mut lab.nodes[0];
    machine.stop();
    let record = machine.directory.path().join("record");
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let thread = machine.namespace.inside(|| std::thread::spawn(move || runtime().block_on(crate::hand_over(&record))));
    eventually("the offer has ended", async || thread.is_finished()).await;
    thread.join().unwrap().unwrap();
    assert!(machine.held().is_empty());
    lab.expect_owner(1).await;
}

#[tokio::test]
async fn a_holder_keeps_its_address_when_it_gets_more_interfaces_on_the_link() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::start(1);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let (holder, link) = (&lab.nodes[0].namespace, lab.listen());
    for number in 1..=3 {
        lab.client.shell(&format!(
            "ip link add new{number} type veth peer name new{number} netns {}; ip link set new{number} master lan up",
            holder.path()
        ));
        holder.shell(&format!("ip link set new{number} up"));
        let has_all = |frame: &Frame| {
            assert_ne!(frame.message, Message::Released);
            matches!(frame.message, Message::Holding(_)) && frame.extension.aliases[number - 1] != [0; 6]
        };
        expect_frames("the holder names the new interface as its own", &link, 1, has_all).await;
        assert_eq!(lab.nodes[0].addresses(), [WEB]);
    }
}
