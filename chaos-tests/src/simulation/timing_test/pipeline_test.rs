//! Several batches in flight between distant members: latency, and each member's puts in order and exactly once.

use super::failover_test::{Load, holds_unless};
use super::*;

/// Added to each way between two members.
const DELAY: u64 = 20;
/// Up to this much more, so that calls overtake each other.
const JITTER: u64 = 15;

impl Cluster {
    fn links() -> impl Iterator<Item = (Host, Host)> {
        (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| (from, to))).filter(|(from, to)| from != to)
    }

    /// Restarts the members far from each other: one that runs takes a minute to believe a longer round trip.
    fn move_apart(&mut self) {
        (0..MEMBERS).for_each(|host| self.stage.take_down(host, false));
        for (from, to) in Self::links() {
            self.stage.world.network.add_latency(from, to, 1_000 * DELAY.cast_signed());
        }
        (0..MEMBERS).for_each(|host| self.stage.bring_up(host).unwrap());
        self.stage.steps(FAULT).unwrap();
        self.find_leader();
    }

    fn add_jitter(&mut self) {
        Self::links().for_each(|(from, to)| self.stage.world.network.slow(from, to, 1_000 * JITTER));
    }
}

fn is_in_order_and_once(mut load: Load, cluster: &mut Cluster, host: Host) -> bool {
    load.finish(cluster, host) == (0, 0) && load.is_in_order()
}

#[test]
fn put_does_not_wait_for_the_batch_before_it() {
    simulate(|cluster| {
        cluster.move_apart();
        for (host, round_trips) in [(cluster.leader, 1), (cluster.followers[0], 2)] {
            // The only commit time that the member knows so far includes the election.
            cluster.call(host, |client| async move { client.put(put("first", "")).await });
            let mut load = Load::default();
            load.run(cluster, &[host], 3 * HEARTBEAT);
            assert_eq!(load.finish(cluster, host).0, 0);
            let (slowest, least) = (load.slowest(), round_trips * 2 * DELAY);
            // The client's own round trip, and a step for each sync and apply.
            let most = least + (round_trips + 2) * ROUND_TRIP;
            assert!((least..=most).contains(&slowest), "a put over {round_trips} round trips took {slowest} ms");
        }
    });
}

#[test]
fn batches_that_overtake_each_other_are_appended_in_order() {
    holds_unless(
        "append-out-of-order",
        |_| {},
        |cluster| {
            cluster.move_apart();
            cluster.add_jitter();
            let mut load = Load::default();
            load.run(cluster, &[0, 1, 2], 3 * HEARTBEAT);
            is_in_order_and_once(load, cluster, 0)
        },
    );
}

#[test]
fn batches_that_are_repeated_after_a_reset_are_appended_once() {
    holds_unless(
        "only-last-batch-remembered",
        |_| {},
        |cluster| {
            cluster.move_apart();
            cluster.add_jitter();
            let (mut load, followers) = (Load::default(), cluster.followers.clone());
            for turn in 0..6 {
                load.run(cluster, &followers, HEARTBEAT + 17 * turn);
                cluster.stage.world.network.reset(cluster.leader, followers[turn as usize % 2]);
            }
            is_in_order_and_once(load, cluster, 0)
        },
    );
}

#[test]
fn batches_that_were_lost_with_their_leader_precede_newer_ones() {
    holds_unless(
        "resend-out-of-order",
        |_| {},
        |cluster| {
            cluster.move_apart();
            let (mut load, followers) = (Load::default(), cluster.followers.clone());
            load.run(cluster, &followers, 2 * HEARTBEAT);
            cluster.inject(Blow::Kill, cluster.leader);
            // The window must have room for newer ones.
            for _ in 0..20 {
                load.run(cluster, &followers, 5);
                load.run(cluster, &[], 20);
            }
            is_in_order_and_once(load, cluster, followers[0])
        },
    );
}

#[test]
fn puts_at_all_members_keep_their_order_across_transfers_and_a_partition() {
    simulate(|cluster| {
        cluster.move_apart();
        cluster.add_jitter();
        let mut load = Load::default();
        for _ in 0..2 {
            let target = cluster.id(cluster.followers[0]);
            let client = cluster.clients[cluster.leader].clone();
            let moved =
                cluster.stage.as_clients(|| fairlead_task::spawn(async move { client.move_leader(target).await }));
            load.run(cluster, &[0, 1, 2], 5 * HEARTBEAT);
            cluster.stage.until_done(PATIENCE, moved).unwrap().unwrap().unwrap();
            cluster.find_leader();
        }
        load.run(cluster, &[0, 1, 2], HEARTBEAT);
        let fault = cluster.inject(Blow::Partition, cluster.leader);
        load.run(cluster, &[0, 1, 2], 2 * ELECTION_TIMEOUT);
        fault.undo(&mut cluster.stage).unwrap();
        load.run(cluster, &[0, 1, 2], 2 * HEARTBEAT);
        assert_eq!(load.finish(cluster, 0), (0, 0));
        assert!(load.is_in_order() && cluster.elections(0) > 0);
    });
}
