//! Which addresses are announced, and what they lead to.

use std::time::Duration;

use fairlead_cni::netlink::Netlink;
use fairlead_nft::Protocol::{Tcp, Udp};
use fairlead_nft::lab::{Namespace, Outcome, PATIENCE, eventually};
use fairlead_typed::core_v1::Service;
use fairlead_typed::networking_v1::IPAddress;

use super::{Lab, MOMENT, Machine, PROVIDER, WEB, node};
use crate::TABLE;

#[tokio::test]
async fn an_address_that_the_provider_assigns_is_announced_until_its_service_is_deleted() {
    fairlead_nft::skip_without_root!();
    let (lab, mut config) = (Lab::start(1), fairlead_cloud::Config::default());
    config.pool = WEB.parse().unwrap();
    let _provider = lab.cluster.start(move |context| fairlead_cloud::run_controllers(config.clone(), context));
    lab.balancer("web", "", "");
    lab.expect_owner(0).await;
    lab.cluster.delete::<Service>("web");
    eventually("the node has no address", async || lab.nodes[0].held().is_empty()).await;
}

#[tokio::test]
async fn only_the_providers_addresses_are_announced_and_none_of_a_machine() {
    fairlead_nft::skip_without_root!();
    let lab = Lab::start(1);
    let machine = &lab.nodes[0];
    machine.namespace.shell("ip address add 192.0.2.21/24 dev uplink");
    lab.cluster.create(node(3, "False"));
    lab.service("unclaimed", "192.0.2.60");
    lab.service("foreign", "192.0.2.61");
    lab.claim("192.0.2.61", "foreign", "another.example");
    lab.service("impostor", "192.0.2.62");
    lab.claim("192.0.2.62", "unclaimed", PROVIDER);
    for (at, address) in
        ["198.51.100.5", "192.0.2.1", "192.0.2.13", "192.0.2.21", "192.0.2.255", WEB].iter().enumerate()
    {
        lab.assign(&format!("s{at}"), address);
    }
    let expected = [
        ("192.0.2.1", "a gateway"),
        ("192.0.2.13", "an address of node n3"),
        ("192.0.2.21", "this node's"),
        ("192.0.2.255", "reserved in 192.0.2.0/24"),
    ];
    let expected = expected
        .map(|(address, what)| format!("{address} is not announced, because it is {what}; take it out of the pool"));
    eventually("each is reported", async || *machine.problems.lock().unwrap() == expected).await;
    lab.expect_owner(0).await;

    machine.namespace.shell("echo 1 >/proc/sys/net/ipv4/conf/uplink/arp_ignore");
    let obstacle = "ARP for load balancers needs 0 in /proc/sys/net/ipv4/conf/uplink/arp_ignore".to_owned();
    eventually("the sysctl is reported", async || machine.problems.lock().unwrap().contains(&obstacle)).await;
}

#[tokio::test]
async fn the_address_leads_only_to_the_service_and_outlasts_the_agent() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(1);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let request = |from: &Namespace, protocol, to: &str, wait| from.request(protocol, 0, to.parse().unwrap(), wait);
    let reply =
        |server: &str, client: &str| Outcome::Reply { server: server.to_owned(), client: client.parse().unwrap() };
    let machine = &mut lab.nodes[0];
    machine.namespace.serve("node", &[22, 80]);
    lab.client.serve("client", &[22]);
    for (protocol, port, server) in [(Tcp, 22, "node"), (Udp, 80, "node"), (Tcp, 30010, "n1")] {
        assert_eq!(
            request(&lab.client, protocol, &format!("192.0.2.11:{port}"), PATIENCE).await,
            reply(server, "192.0.2.100")
        );
        assert_eq!(request(&lab.client, protocol, &format!("{WEB}:{port}"), MOMENT).await, Outcome::Silence, "{port}");
    }
    assert_eq!(request(&machine.namespace, Tcp, "192.0.2.100:22", PATIENCE).await, reply("client", "192.0.2.11"));

    let unsettled = || machine.namespace.shell(&format!("nft list set inet {TABLE} unsettled"));
    eventually("the rules are final", async || !unsettled().contains(WEB)).await;
    let rules = machine.namespace.listing(TABLE);
    machine.namespace.shell(&format!("nft delete table inet {TABLE}"));
    eventually("the table is back", async || machine.namespace.shell("nft list tables").contains(TABLE)).await;
    assert_eq!(machine.namespace.listing(TABLE), rules);

    machine.stop();
    assert!(matches!(machine.held()[..], [(_, 1..=60)]), "it stays, and expires");
    lab.client.shell("ip neighbour flush dev lan");
    lab.expect_owner(0).await;
    let machine = &mut lab.nodes[0];
    machine.namespace.shell("nft delete table inet fairlead-proxy");
    assert_eq!(request(&lab.client, Tcp, &format!("{WEB}:80"), MOMENT).await, Outcome::Silence, "not the node's port");

    // It is renewed by an agent that has read the API, and by one that cannot.
    for delay in [0, 3_600] {
        lab.cluster.delay("ipaddresses", Duration::from_secs(delay));
        machine.namespace.shell(&format!("ip address change {WEB}/32 dev lo valid_lft 40 preferred_lft 40"));
        machine.start(&lab.cluster);
        eventually("it is renewed", async || matches!(machine.held()[..], [(_, 41..)])).await;
        machine.stop();
    }
    let netlink = machine.namespace.inside(Netlink::connect).unwrap();
    assert_eq!(crate::remove_addresses(&netlink).await.unwrap(), [WEB.parse::<std::net::Ipv4Addr>().unwrap()]);
    assert_eq!(machine.namespace.shell("ip -oneline -4 address show dev lo").lines().count(), 1);
}

#[tokio::test]
async fn rules_for_an_address_that_expired_while_the_agent_was_down_are_removed() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(1);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let machine = &mut lab.nodes[0];
    machine.stop();
    machine.namespace.shell(&format!("ip address delete {WEB}/32 dev lo"));
    lab.cluster.delete::<IPAddress>(WEB);
    machine.start(&lab.cluster);
    eventually("the table is gone", async || !machine.namespace.shell("nft list tables").contains(TABLE)).await;
    lab.claim(WEB, "web", PROVIDER);
    lab.expect_owner(0).await;
    assert!(lab.nodes[0].namespace.shell("nft list tables").contains(TABLE));
}

#[tokio::test]
async fn a_node_that_does_not_hold_the_address_serves_its_pods_and_passes_the_links_clients_on() {
    fairlead_nft::skip_without_root!();
    let mut lab = Lab::start(2);
    lab.assign("web", WEB);
    lab.expect_owner(0).await;
    let other = &lab.nodes[1].namespace;
    let (pod, to) = (other.attach("to-other", &["100.64.2.3"]), format!("{WEB}:80").parse().unwrap());
    other.shell("ip route add unreachable 100.64.1.2");
    for from in [&pod, other] {
        let is_served =
            async || matches!(from.request(Tcp, 0, to, MOMENT).await, Outcome::Reply { server, .. } if server == "n2");
        eventually("the node's own proxy serves it", is_served).await;
    }
    eventually("it is guarded", async || other.shell("nft list tables").contains(TABLE)).await;
    let hardware = other.shell("ip -brief link show uplink").split_whitespace().nth(2).unwrap().to_owned();
    lab.client.shell(&format!("ip neighbour replace {WEB} lladdr {hardware} nud permanent dev lan"));
    lab.expect_owner(0).await;

    // As when the address expires under a stopped agent, whose rules stay.
    lab.nodes.iter_mut().for_each(Machine::stop);
    lab.nodes[0].namespace.shell(&format!("ip address delete {WEB}/32 dev lo"));
    let outcome = lab.client.request(Tcp, 0, to, MOMENT).await;
    assert!(!matches!(outcome, Outcome::Reply { .. }), "{outcome:?}");
}
