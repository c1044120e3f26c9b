//! Time bounds under incidents, at the default timeouts.

use fairlead_store::base::simulated::set_sync_delay;

use super::*;

/// What etcd needs when its leader's peer port is closed.
const MAJORITY_SERVES_WITHIN: u64 = 3_000;

impl Cluster {
    fn block_dialling(&self, host: Host, inbound: bool) {
        for peer in (0..MEMBERS).filter(|peer| *peer != host) {
            let (from, to) = if inbound { (peer, host) } else { (host, peer) };
            self.stage.world.network.block_dialling(from, to);
        }
    }

    /// How long a put and a linearizable read of it take at a member.
    fn put_and_get(&mut self, host: Host, value: String) -> u64 {
        let (begun, request) = (self.now(), put("key", value.clone()));
        self.call(host, |client| async move { client.put(request).await });
        let response = self.call(host, |client| async move { client.range(key("key")).await });
        assert!(response.kvs[0].value == value, "the read misses the put");
        self.now() - begun
    }

    /// Restarts a follower after a copy of its data directory was taken.
    fn copy_data(&mut self, host: Host) {
        self.stage.take_down(host, false);
        self.stage.member(host).copy_data().unwrap();
        self.stage.bring_up(host).unwrap();
        self.stage.steps(ELECTION_TIMEOUT).unwrap();
    }

    fn roll_back(&mut self, host: Host) {
        self.stage.take_down(host, false);
        self.stage.member(host).swap_data().unwrap();
        self.stage.bring_up(host).unwrap();
    }

    fn revision(&mut self, host: Host) -> i64 {
        self.status(host).header.unwrap().revision
    }
}

#[test]
fn followers_serve_within_3_s_when_the_leader_cannot_be_dialled_or_cannot_dial() {
    for inbound in [true, false] {
        simulate(|cluster| {
            cluster.block_dialling(cluster.leader, inbound);
            let [one, other] = cluster.followers[..] else { panic!("there are two followers") };
            let pause = cluster.longest_pause(one, MAJORITY_SERVES_WITHIN);
            assert!(pause < MAJORITY_SERVES_WITHIN, "inbound: {inbound}: no put succeeded");
            // The old leader must not disturb its successor.
            let pause = cluster.longest_pause(other, FAULT);
            assert!(pause <= STEADY_PAUSE_MAX, "inbound: {inbound}: puts paused again for {pause} ms");
            cluster.stage.steps(REQUEST).unwrap();
            assert!(cluster.put_and_get(one, "last".to_owned()) <= 2 * REQUEST);
        });
    }
}

#[test]
fn follower_that_cannot_be_dialled_or_cannot_dial_costs_the_others_nothing() {
    for inbound in [true, false] {
        simulate(|cluster| {
            cluster.block_dialling(cluster.followers[0], inbound);
            let pause = cluster.longest_pause(cluster.followers[1], FAULT);
            assert!(pause <= STEADY_PAUSE_MAX, "inbound: {inbound}: puts paused for {pause} ms");
            assert_eq!(cluster.elections(cluster.leader), 0, "inbound: {inbound}");
        });
    }
}

#[test]
fn members_with_slow_syncs_elect_a_leader_after_a_restart_and_keep_it() {
    for delay in [450, 1_000] {
        simulate(|cluster| {
            (0..MEMBERS).for_each(|host| cluster.stage.take_down(host, false));
            set_sync_delay(Duration::from_millis(delay));
            (0..MEMBERS).for_each(|host| cluster.stage.bring_up(host).unwrap());
            cluster.stage.steps(ROUND_TRIP).unwrap();
            // Two syncs for each of: two rounds of votes, the leader's vote, its first entry, the member's join, and the put.
            let max = 2 * (LEADER_LEASE + CAMPAIGN_DELAY_MAX + ELECTION) + 12 * delay;
            let took = cluster.put_and_get(0, "first".to_owned());
            assert!((delay..=max).contains(&took), "syncs of {delay} ms: the first put took {took} ms, not {max}");
            let elections = cluster.elections(0);
            let pause = cluster.longest_pause(0, FAULT + 2 * delay);
            assert!(pause <= 2 * delay + STEADY_PAUSE_MAX, "syncs of {delay} ms: puts paused for {pause} ms");
            assert_eq!(cluster.elections(0), elections, "syncs of {delay} ms");
        });
    }
}

#[test]
fn rolled_back_follower_of_an_idle_cluster_catches_up_within_an_election_timeout() {
    simulate(|cluster| {
        let follower = cluster.followers[0];
        cluster.copy_data(follower);
        cluster.put_and_get(follower, "forgotten".to_owned());
        cluster.roll_back(follower);
        cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
        assert_eq!(cluster.revision(follower), cluster.revision(cluster.leader));
        assert_eq!(cluster.elections(follower), 0);
    });
}

#[test]
fn rolled_back_follower_does_not_elect_a_member_that_lacks_what_it_has_forgotten() {
    simulate(|cluster| {
        let (leader, rolled_back, lagging) = (cluster.leader, cluster.followers[0], cluster.followers[1]);
        cluster.copy_data(rolled_back);
        cluster.stage.take_down(lagging, false);
        let value = "v".repeat(32 << 10);
        cluster.put_and_get(rolled_back, value.clone());
        // The leader's heartbeats arrive, and the large entry does not.
        cluster.stage.world.network.throttle(leader, rolled_back, 8 << 10);
        cluster.roll_back(rolled_back);
        cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
        assert!(cluster.revision(rolled_back) < cluster.revision(leader), "the member has caught up too early");

        cluster.stage.take_down(leader, false);
        cluster.stage.bring_up(lagging).unwrap();
        assert_eq!(cluster.longest_pause(lagging, FAULT), FAULT, "two members without an acknowledged write serve");
        cluster.stage.take_down(rolled_back, false);
        cluster.stage.bring_up(rolled_back).unwrap();
        assert_eq!(cluster.longest_pause(lagging, FAULT), FAULT, "the member votes again after a restart");

        cluster.stage.world.network.lift_shaping();
        cluster.stage.bring_up(leader).unwrap();
        cluster.stage.steps(FAULT).unwrap();
        let read = |client: Client| async move { client.range(pb::RangeRequest { revision: 2, ..key("key") }).await };
        assert!(cluster.call(rolled_back, read).kvs[0].value == value, "the acknowledged write is lost");
    });
}
