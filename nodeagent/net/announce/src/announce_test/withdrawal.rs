//! The address of a deleted Service is withdrawn from nodes with stale caches, but not from another cluster.

use std::time::Duration;

use fairlead_harness::{Cluster, parse};
use fairlead_nft::Protocol::Tcp;
use fairlead_nft::lab::{Namespace, Outcome, eventually};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use fairlead_typed::discovery_v1::EndpointSlice;

use super::{Lab, MOMENT, WEB, expect_frames, node};
use crate::TABLE;
use crate::decisions::REPEATS;
use crate::election::{Frame, Message};

#[tokio::test]
async fn a_stale_node_leaves_the_address_of_a_deleted_service_alone_unless_its_apiserver_confirms_it() {
    fairlead_nft::skip_without_root!();
    for stale in [0, 1] {
        let mut lab = Lab::start(2);
        let copy = lab.assign_with_stale_node(stale).await;
        copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
        lab.cluster.delete::<Service>("web");
        let is_free = || lab.nodes.iter().all(|node| node.held().is_empty());
        eventually("the address is released", async || is_free()).await;
        for _ in 0..20 {
            tokio::time::sleep(Duration::from_millis(200)).await;
            assert!(is_free(), "node {stale} is stale");
        }
        // As if a restore had brought the Service back.
        copy.respond("GET services/web", None);
        eventually("it is taken", async || lab.nodes[stale].addresses() == [WEB]).await;
    }
}

#[tokio::test]
async fn a_withdrawn_address_is_closed_to_a_client_that_keeps_its_arp_entry_and_to_pods() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let copy = lab.assign_with_stale_node(0).await;
    copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    let is_served = async |from: &Namespace| {
        matches!(from.request(Tcp, 0, format!("{WEB}:80").parse().unwrap(), MOMENT).await, Outcome::Reply { .. })
    };
    let pod = lab.nodes[0].namespace.attach("to-other", &["100.64.1.3"]);
    eventually("the pod is served", async || is_served(&pod).await).await;
    eventually("the node's own process is served", async || is_served(&lab.nodes[0].namespace).await).await;
    lab.cluster.delete::<Service>("web");
    eventually("the address is released", async || lab.nodes[0].held().is_empty()).await;
    assert!(lab.client.shell(&format!("ip neighbour show {WEB}")).contains("lladdr"));
    assert!(!is_served(&lab.client).await);
    let ports = || lab.nodes[0].namespace.shell(&format!("nft list set inet {TABLE} service-ports"));
    eventually("the ports are closed", async || !ports().contains(WEB)).await;
    for _ in 0..10 {
        assert!(!is_served(&pod).await && !is_served(&lab.nodes[0].namespace).await);
    }
}

#[tokio::test]
async fn a_node_that_missed_the_withdrawal_releases_the_address_when_its_link_returns() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let copy = lab.assign_with_stale_node(0).await;
    copy.respond("GET services/web", Some(parse::<Service>("metadata: {name: web}").into_object()));
    lab.client.shell("ip link set n1 nomaster");
    let link = lab.listen();
    lab.cluster.delete::<Service>("web");
    let is_withdrawal = |frame: &Frame| matches!(frame.message, Message::Withdrawn(_));
    expect_frames("the other has sent all its withdrawals", &link, REPEATS as usize, is_withdrawal).await;
    assert_eq!(lab.nodes[0].addresses(), [WEB]);
    lab.client.shell("ip link set n1 master lan");
    eventually("the address is released", async || lab.nodes[0].held().is_empty()).await;
}

#[tokio::test]
async fn a_node_of_a_copy_reports_the_originals_address_and_leaves_it_alone() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    let identify =
        |cluster: &Cluster| cluster.create(parse::<EndpointSlice>("metadata: {name: kubernetes}\naddressType: IPv4"));
    lab.nodes[1].stop();
    let slice = identify(&lab.cluster);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;

    let _original = std::mem::replace(&mut lab.cluster, Cluster::new());
    assert_ne!(identify(&lab.cluster).uid(), slice.uid());
    lab.assign("web", WEB);
    // Its Node is newer than the original's.
    lab.cluster.create(node(2, "True"));
    lab.nodes[1].start(&lab.cluster);
    let expected = [format!("{WEB} is not announced, because a node of another cluster holds it")];
    eventually("it is reported", async || *lab.nodes[1].problems.lock().unwrap() == expected).await;
    lab.expect_owner(0).await;

    // After a restart, only its record tells the holder that a withdrawal is another cluster's.
    let unreachable = Cluster::new();
    unreachable.delay("ipaddresses", Duration::from_secs(3_600));
    lab.nodes[0].stop();
    lab.nodes[0].start(&unreachable);
    eventually("the agent runs", async || !unreachable.requests("services").is_empty()).await;
    lab.cluster.delete::<Service>("web");
    eventually("the copy sees it", async || lab.nodes[1].problems.lock().unwrap().is_empty()).await;
    // For as long as a withdrawal is sent unasked.
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(lab.nodes[0].addresses(), [WEB]);
    }
}
