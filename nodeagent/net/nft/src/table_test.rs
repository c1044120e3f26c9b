//! Tables and connection tracking against the kernel.

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::lab::{Namespace, Outcome, PATIENCE, eventually};
use crate::netlink::Socket;
use crate::{Commit, Error, Guard, Item, Name, Protocol, Ruleset, Table, conntrack, delete_table, text};

/// A verdict map that leads to chains, each with a set of its own.
fn ruleset(random: &mut StdRng) -> Ruleset {
    let map = Name::new("by-source");
    let hook = text!("type filter hook forward priority 0");
    let rules = vec![text!("ip saddr vmap @", map), text!("tcp dport ", random.random_range(1..3u16), " accept")];
    let mut items = vec![
        Item::map(&map, text!("type ipv4_addr : verdict")),
        Item::base_chain(&Name::new("filter-forward"), hook, rules),
    ];
    for host in 1..6 {
        if host > 1 && random.random_bool(0.4) {
            continue;
        }
        let set = Name::new(text!("ports-", random.random_range(0..4u8)));
        let chain = Item::shared_chain("allow", vec![text!("tcp dport @", set, " accept")]);
        items.push(Item::mapping(&map, text!(Ipv4Addr::new(10, 0, 0, host)), text!("goto ", chain.name())));
        items.extend([
            chain,
            Item::set(&set, text!("type inet_service")),
            Item::element(&set, text!(random.random_range(1..4u16))),
        ]);
    }
    items.into_iter().collect()
}

async fn committed(ruleset: Ruleset) -> Table {
    let mut table = Table::new("test-table");
    table.replace(ruleset);
    assert_eq!(table.commit().await.unwrap(), Commit::Full);
    table
}

#[tokio::test]
async fn deltas_and_restarts_equal_a_new_table() {
    crate::skip_without_root!();
    let (node, mut random) = (Namespace::enter(), StdRng::seed_from_u64(1));
    let mut table = committed(ruleset(&mut random)).await;
    for round in 0..12 {
        table.replace(ruleset(&mut random));
        table.replace(ruleset(&mut random));
        if round % 4 == 3 {
            table = committed(table.ruleset().clone()).await;
        } else {
            assert_eq!(table.commit().await.unwrap(), Commit::Delta);
        }
        assert_eq!(table.commit().await.unwrap(), Commit::Nothing);
        assert!(table.verify().await);
        let listing = node.listing("test-table");
        delete_table("test-table").await.unwrap();
        committed(table.ruleset().clone()).await;
        assert_eq!(listing, node.listing("test-table"), "round {round}");
    }
}

#[tokio::test]
async fn damage_is_noticed_and_repaired() {
    crate::skip_without_root!();
    let node = Namespace::enter();
    let mut table = committed(ruleset(&mut StdRng::seed_from_u64(2))).await;
    let intact = node.listing("test-table");
    for damage in [
        "flush ruleset",
        "flush table inet test-table",
        "flush chain inet test-table filter-forward",
        "flush map inet test-table by-source",
        "insert rule inet test-table filter-forward accept",
        "add chain inet test-table a/b",
        "add table inet test-table { flags dormant; }",
    ] {
        node.shell("nft add table inet other-table");
        assert!(table.verify().await);
        node.shell(&format!("nft '{damage}'"));
        assert!(!table.verify().await, "{damage}");
        assert_eq!(table.commit().await.unwrap(), Commit::Full);
        assert_eq!(node.listing("test-table"), intact, "{damage}");
    }
}

#[tokio::test]
async fn a_single_changed_element_or_rule_is_noticed_beside_our_own_changes() {
    crate::skip_without_root!();
    let (node, map, seen) = (Namespace::enter(), Name::new("by-port"), Name::new("seen"));
    let entry = |port: u16| Item::mapping(&map, text!(port), text!("drop"));
    let rules = vec![text!("tcp dport vmap @", map), text!("udp dport { 1, 2 } update @", seen, " { ip saddr }")];
    let items = [
        Item::map(&map, text!("type inet_service : verdict")),
        Item::dynamic_set(&seen, text!("type ipv4_addr"), 600),
        Item::base_chain(&Name::new("main"), text!("type filter hook forward priority 0"), rules),
    ];
    let mut table = committed(items.into_iter().chain([entry(1), entry(2)]).collect()).await;
    let first_rule = "handle $(nft -a list chain inet test-table main | sed -n '/vmap/s/.* //p')";
    for (port, damage) in (10..).zip([
        "add element inet test-table by-port { 3 : accept }",
        "delete element inet test-table by-port { 1 }",
        "delete element inet test-table by-port { 1 }; add element inet test-table by-port { 1 : accept }",
        "add chain inet test-table main { policy drop; }",
        &format!("replace rule inet test-table main {first_rule} accept"),
    ]) {
        assert!(table.verify().await);
        node.shell(&format!("nft 'add table inet other-{port}; add element inet test-table seen {{ 10.0.0.{port} }}'"));
        table.add(entry(port));
        assert_eq!(table.commit().await.unwrap(), Commit::Delta);
        assert!(table.verify().await, "our own change, another table and a set that rules fill");
        let intact = node.shell("nft list chain inet test-table main");
        node.shell(&format!("nft \"{damage}\""));
        table.remove(&entry(port));
        table.add(entry(port + 100));
        assert_eq!(table.commit().await.unwrap(), Commit::Delta);
        assert!(!table.verify().await, "{damage}");
        assert_eq!(table.commit().await.unwrap(), Commit::Full);
        assert_eq!(node.shell("nft list chain inet test-table main"), intact);
        let entries = node.shell("nft list map inet test-table by-port");
        assert!(entries.contains("{ 1 : drop") && !entries.contains("accept"), "{entries}");
    }
}

#[tokio::test]
async fn a_guard_reports_its_failures_and_holds_its_table_without_a_socket() {
    crate::skip_without_root!();
    let (node, chain) = (Namespace::enter(), Name::new("main"));
    let guard = |name, rule: &'static str| {
        let rules = Ruleset::from_iter([Item::chain(&chain, vec![text!(rule)])]);
        Guard { name, rules, follows: "test-table", chain: chain.clone() }
    };
    let (good, bad, can_open) = (guard("good", "drop"), guard("bad", "jump missing-chain"), Cell::new(false));
    let problems = [RefCell::new(None), RefCell::new(None)];
    let has_problem =
        |index: usize, text| problems[index].borrow().as_ref().is_some_and(|it: &String| it.contains(text));
    let open = || if can_open.get() { Socket::open() } else { Err(std::io::Error::other("no descriptors")) };
    let steps = async {
        eventually("the table exists", async || crate::exists("good").unwrap()).await;
        eventually("both report", async || has_problem(0, "no descriptors") && has_problem(1, "No such file")).await;
        can_open.set(true);
        eventually("the problem has ended", async || problems[0].borrow().is_none()).await;
        assert_eq!(node.shell("nft flush ruleset; nft list tables"), "table inet good\n");
        node.shell("nft add table inet test-table");
        eventually("neither is wanted", async || !crate::exists("good").unwrap() && problems[1].borrow().is_none())
            .await;
    };
    tokio::select! {
        () = steps => {}
        never = good.run_with(open, |problem| drop(problems[0].replace(problem))) => match never {},
        never = bad.run(|problem| drop(problems[1].replace(problem))) => match never {},
    }
}

#[tokio::test]
async fn failed_transaction_changes_nothing_and_is_repaired() {
    crate::skip_without_root!();
    let (node, mut random) = (Namespace::enter(), StdRng::seed_from_u64(3));
    let mut table = committed(ruleset(&mut random)).await;
    node.shell("nft flush ruleset");
    table.replace(ruleset(&mut random));
    assert_eq!(table.commit().await.unwrap(), Commit::Full);
    let intact = node.listing("test-table");
    let bad = Item::chain(&Name::new("bad-chain"), vec![text!("jump missing-chain")]);
    table.add(bad.clone());
    assert!(matches!(table.commit().await, Err(Error::Rejected(message)) if message.contains("missing-chain")));
    assert_eq!(node.listing("test-table"), intact);
    table.remove(&bad);
    assert_eq!(table.commit().await.unwrap(), Commit::Full);
    assert_eq!(node.listing("test-table"), intact);
}

#[tokio::test]
async fn conntrack_deletes_only_the_chosen_flows() {
    crate::skip_without_root!();
    let node = Namespace::enter();
    node.shell("nft 'add table inet t; add chain inet t c { type filter hook output priority 0; }; add rule inet t c ct state new'");
    node.serve("node", &[80, 81]);
    for to in ["127.0.0.1:80", "[::1]:80", "127.0.0.1:81"] {
        let outcome = node.request(Protocol::Udp, 0, to.parse().unwrap(), PATIENCE).await;
        assert!(matches!(outcome, Outcome::Reply { .. }));
    }
    assert_eq!(conntrack::delete(|flow| flow.backend.port() == 80).await.unwrap(), 2);
    assert_eq!(conntrack::delete(|flow| flow.destination.port() == 80).await.unwrap(), 0);
    assert_eq!(conntrack::delete(|flow| flow.protocol == 17).await.unwrap(), 1);
}

#[test]
fn truncated_netlink_messages_are_ignored() {
    let message = [&24u32.to_ne_bytes()[..], &[0; 12], &[2, 0, 0, 0], &[200, 0, 1, 0]].concat();
    assert_eq!(
        crate::netlink::messages(&message).map(|(_, payload)| conntrack::parse(payload)).collect::<Vec<_>>(),
        [None]
    );
    for length in 0..message.len() {
        assert_eq!(crate::netlink::messages(&message[..length]).count(), 0);
        crate::fuzz_netlink(&message[length..]);
    }
}
