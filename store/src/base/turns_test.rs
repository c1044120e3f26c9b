//! Order, fairness and memory of the queue of turns, and its planted bugs.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

fn flow(client: u32, prefix: u32) -> Flow {
    Flow { client: Client::Address(std::net::Ipv4Addr::from(client).into()), prefix: format!("/{prefix}/").into() }
}

/// Random flows keep the queue busy, some of them with a new name for each item. Fails if a flow's order changes, or if an
/// item at the head of its flow waits for more than its share.
fn check(seed: u64) -> Result<(), String> {
    const LARGEST: usize = 4_000;
    let mut rng = StdRng::seed_from_u64(seed);
    let mut turns = Turns::default();
    let mut waiting: HashMap<Flow, VecDeque<u32>> = HashMap::new();
    // The bytes that had been served when each flow's first item came to its head.
    let mut head_since: HashMap<Flow, usize> = HashMap::new();
    let mut served = 0;
    let mut fresh = 0;
    for number in 0..20_000 {
        let (next, bytes) = match rng.random_range(0..10) {
            0..4 if waiting.get(&flow(0, 0)).map_or(0, VecDeque::len) < 500 => (flow(0, 0), LARGEST),
            4 => (flow(rng.random_range(0..3), rng.random_range(1..3)), rng.random_range(100..=LARGEST)),
            _ if fresh < 2 => (flow(100 + number, 0), 100),
            _ => (flow(0, 0), LARGEST),
        };
        fresh += usize::from(next == flow(100 + number, 0));
        waiting.entry(next.clone()).or_default().push_back(number);
        head_since.entry(next.clone()).or_insert(served);
        turns.push(next.clone(), (next, number, bytes == 100), bytes);
        if turns.len() <= 500 {
            continue;
        }
        let ((owner, popped, is_fresh), bytes) = turns.pop().unwrap();
        fresh = fresh.saturating_sub(usize::from(is_fresh));
        served += bytes;
        let own = waiting.get_mut(&owner).unwrap();
        if own.pop_front() != Some(popped) {
            return Err(format!("seed {seed}: item {popped} overtook its own flow"));
        }
        if own.is_empty() {
            waiting.remove(&owner);
            head_since.remove(&owner);
        } else {
            head_since.insert(owner, served);
        }
        // Five clients at once, three prefixes each, and one largest item of slack on each level.
        if let Some((starved, _)) = head_since.iter().find(|(_, since)| served - **since > 2 * 5 * 2 * 3 * LARGEST) {
            return Err(format!("seed {seed}: {starved} starves"));
        }
    }
    Ok(())
}

/// How many bytes of newcomers pass before a large item that waits already. Each newcomer is a new client.
fn newcomers_before_a_large_item() -> usize {
    let mut turns = Turns::default();
    turns.push(flow(0, 0), true, 10_000);
    let passed = (1..1_000).take_while(|client| {
        turns.push(flow(*client, 0), false, 100);
        !turns.pop().unwrap().0
    });
    100 * passed.count()
}

#[test]
fn no_flow_starves_and_each_keeps_its_order() {
    (0..8).for_each(|seed| check(seed).unwrap());
    assert_eq!(newcomers_before_a_large_item(), 9_900);
}

#[test]
fn planted_bugs_in_turns_are_found() {
    planted::on_this_thread(Some(Bug::TurnsByArrival));
    assert!(check(0).unwrap_err().contains("starves"));
    planted::on_this_thread(Some(Bug::NewFlowsFirst));
    assert!(newcomers_before_a_large_item() > 90_000);
    planted::on_this_thread(None);
}

#[test]
fn a_small_item_overtakes_many_large_ones_whoever_sent_them() {
    let neighbours: [fn(u32) -> Flow; 3] = [|_| flow(0, 0), |n| flow(0, n), |n| flow(n, 0)];
    for neighbour in neighbours {
        for quiet in [flow(0, 999), flow(999, 0)] {
            let mut turns = Turns::default();
            (0..256).for_each(|n| turns.push(neighbour(n), false, 100_000));
            turns.push(quiet, true, 300);
            assert!(turns.pop().unwrap().0);
        }
    }
}

#[test]
fn a_client_gains_nothing_by_many_prefixes() {
    let mut turns = Turns::default();
    for n in 0..100 {
        turns.push(flow(0, n), 0, 1_000);
        turns.push(flow(1, 0), 1, 1_000);
    }
    assert_eq!((0..100).map(|_| turns.pop().unwrap().0).sum::<u32>(), 50);
}

#[test]
fn the_newest_item_of_the_longest_flow_is_shed() {
    let mut turns = Turns::default();
    for (client, prefix, item) in [(0, 0, 1), (0, 1, 2), (0, 1, 3), (1, 0, 4), (1, 0, 5), (0, 2, 6)] {
        turns.push(flow(client, prefix), item, 10);
    }
    assert_eq!(turns.shed(), Some((3, 10)));
    assert_eq!((turns.len(), turns.bytes()), (5, 50));
}

#[test]
fn a_million_flows_leave_nothing_behind() {
    let mut turns = Turns::default();
    for n in 0..1_000_000 {
        turns.push(flow(n, n), (), 100);
        if turns.len() > 8 {
            turns.pop();
        }
    }
    let Fair { entries, by_end, by_bytes, .. } = &turns.clients;
    assert_eq!([entries.len(), by_end.len(), by_bytes.len()], [8; 3]);
}
