//! Fail-over at the default timeouts: its bounds, writes that are applied exactly once, and the planted bug of each rule.

use fairlead_etcd_client::kv::delete;

use super::*;

/// The reset, the refused call, the other voter's own check within its round trip, the election, and a resent batch.
const KILL_PAUSE_MAX: u64 = 4 * ROUND_TRIP + ELECTION + REQUEST;
const _: () = assert!(KILL_PAUSE_MAX <= 100);
const LOAD_INTERVAL: u64 = 5;
/// For how long a member with a higher priority must be fit, and the surveys that notice the start and the end of that.
const PRIORITY_DELAY: u64 = 5 * ELECTION_TIMEOUT;
const SURVEYS: u64 = 2 * ELECTION_TIMEOUT;

/// Puts of one key, each sent once.
#[derive(Default)]
pub(super) struct Load {
    puts: JoinSet<Option<Acknowledged>>,
    acknowledged: Vec<Acknowledged>,
    sent: i64,
    failed: i64,
    acknowledged_at: Option<u64>,
    longest_pause: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Acknowledged {
    host: Host,
    sent_at: u64,
    revision: i64,
    took: Duration,
}

impl Load {
    fn put(&mut self, cluster: &Cluster, host: Host) {
        let (client, sent_at) = (cluster.clients[host].clone(), cluster.now());
        let request = async move {
            let began = tokio::time::Instant::now();
            let revision = client.put(put("counted", "")).await.ok()?.header?.revision;
            Some(Acknowledged { host, sent_at, revision, took: began.elapsed() })
        };
        cluster.stage.as_clients(|| self.puts.spawn_boxed(request));
        self.sent += 1;
    }

    /// Steps for `duration`, with puts to each of `hosts` at a fixed rate.
    pub(super) fn run(&mut self, cluster: &mut Cluster, hosts: &[Host], duration: u64) {
        for _ in 0..duration {
            if cluster.now().is_multiple_of(LOAD_INTERVAL) {
                hosts.iter().for_each(|host| self.put(cluster, *host));
            }
            cluster.stage.step().unwrap();
            let since = *self.acknowledged_at.get_or_insert(cluster.now());
            self.longest_pause = self.longest_pause.max(cluster.now() - since);
            while let Some(response) = self.puts.try_join_next() {
                if let Some(acknowledged) = response.unwrap() {
                    self.acknowledged.push(acknowledged);
                    self.acknowledged_at = Some(cluster.now());
                } else {
                    self.failed += 1;
                }
            }
        }
    }

    /// Waits for all responses. Returns the number of failed puts, and by how many the applied puts exceed those sent.
    pub(super) fn finish(&mut self, cluster: &mut Cluster, host: Host) -> (i64, i64) {
        while !self.puts.is_empty() {
            self.run(cluster, &[], 1);
        }
        let response = cluster.call(host, |client| async move { client.range(key("counted")).await });
        (self.failed, response.kvs.first().map_or(0, |it| it.version) - self.sent)
    }

    /// Whether each member's puts were applied as they were sent. They are too far apart to overtake each other on the way to it.
    pub(super) fn is_in_order(&mut self) -> bool {
        self.acknowledged.sort_unstable();
        self.acknowledged.is_sorted_by_key(|it| (it.host, it.revision))
    }

    pub(super) fn slowest(&self) -> u64 {
        self.acknowledged.iter().map(|it| it.took.as_millis() as u64).max().expect("a put was acknowledged")
    }
}

impl Cluster {
    fn move_leader(&mut self, from: Host, to: Host) {
        let id = self.id(to);
        self.call(from, |client| async move { client.move_leader(id).await });
    }

    fn leads(&mut self, host: Host) -> bool {
        self.status(host).leader == self.id(host)
    }

    fn restart_with_priority(&mut self, host: Host, priority: u32) {
        self.stage.take_down(host, false);
        self.stage.member(host).config.cluster.leader_priority = priority;
        self.stage.bring_up(host).unwrap();
    }
}

/// Asserts that `holds` for the store, and not with the planted bug.
pub(super) fn holds_unless(bug: &str, configure: fn(&mut Config), holds: fn(&mut Cluster) -> bool) {
    simulate_with(configure, &|cluster| assert!(holds(cluster), "the store behaves like {bug}"));
    #[cfg(feature = "planted")]
    simulate_with(configure, &|cluster| {
        use fairlead_store::base::planted::{Bug, on_this_thread};
        on_this_thread(Some(Bug::ALL.iter().copied().find(|(name, _)| *name == bug).expect("the bug exists").1));
        assert!(!holds(cluster), "{bug} is not found");
    });
}

#[test]
fn killed_leader_is_replaced_within_100_ms_and_no_put_fails() {
    simulate(|cluster| {
        for kills in 1..=5 {
            let leader = (0..MEMBERS).find(|host| cluster.leads(*host)).expect("a leader");
            let (mut load, followers) = (Load::default(), [(leader + 1) % MEMBERS, (leader + 2) % MEMBERS]);
            cluster.call(leader, |client| async move { client.delete_range(delete("counted")).await });
            load.run(cluster, &followers, HEARTBEAT + kills);
            let fault = cluster.inject(Blow::Kill, leader);
            load.run(cluster, &followers, 3 * HEARTBEAT);
            assert!(load.longest_pause <= KILL_PAUSE_MAX, "puts paused for {} ms", load.longest_pause);
            assert_eq!(load.finish(cluster, followers[0]), (0, 0));
            assert_eq!(cluster.elections(followers[0]), kills);
            fault.undo(&mut cluster.stage).unwrap();
            cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
        }
    });
}

#[test]
fn idle_leader_that_is_killed_after_a_reset_is_replaced_once_its_heartbeats_stop() {
    simulate(|cluster| {
        cluster.inject(Blow::Reset, cluster.leader);
        cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
        cluster.inject(Blow::Kill, cluster.leader);
        let pause = cluster.longest_pause(cluster.followers[0], ELECTION_TIMEOUT);
        assert!(pause <= 3 * HEARTBEAT + KILL_PAUSE_MAX, "puts paused for {pause} ms");
    });
}

#[test]
fn no_put_at_a_follower_fails_when_the_leader_falls_silent() {
    for blow in [Blow::PowerCut, Blow::Pause, Blow::Mute] {
        simulate(|cluster| {
            let (mut load, followers) = (Load::default(), cluster.followers.clone());
            load.run(cluster, &followers, HEARTBEAT);
            let fault = cluster.inject(blow.clone(), cluster.leader);
            load.run(cluster, &followers, ELECTION_TIMEOUT + 2 * HEARTBEAT);
            fault.undo(&mut cluster.stage).unwrap();
            load.run(cluster, &followers, 2 * HEARTBEAT);
            assert_eq!(load.finish(cluster, followers[0]), (0, 0), "{blow:?}");
        });
    }
}

#[test]
fn resets_between_members_fail_no_put_and_raise_no_term() {
    simulate(|cluster| {
        let (mut load, followers) = (Load::default(), cluster.followers.clone());
        for turn in 0..15 {
            load.run(cluster, &followers, HEARTBEAT + turn);
            for follower in &followers {
                cluster.stage.world.network.reset(cluster.leader, *follower);
            }
        }
        assert_eq!(load.finish(cluster, cluster.leader), (0, 0));
        assert_eq!(cluster.elections(cluster.leader), 0);
    });
}

/// A follower hears nothing from when it forwards a put until another member leads, which has written `bytes` more by then.
/// Returns what [`Load::finish`] does.
fn put_before_a_missed_change_of_leader(cluster: &mut Cluster, bytes: usize) -> (i64, i64) {
    let [sender, other] = cluster.followers[..] else { panic!("there are two followers") };
    let (mut load, network) = (Load::default(), cluster.stage.world.network.clone());
    network.cut(cluster.leader, sender);
    network.cut(other, sender);
    load.put(cluster, sender);
    cluster.stage.steps(REQUEST).unwrap();
    cluster.move_leader(cluster.leader, other);
    for _ in 0..8 {
        cluster.call(other, |client| async move { client.put(put("filler", vec![0; bytes / 8])).await });
    }
    cluster.stage.steps(HEARTBEAT).unwrap();
    network.reset(other, sender);
    network.heal(other, sender);
    load.finish(cluster, other)
}

#[test]
fn batch_that_was_committed_unbeknown_to_its_member_is_not_sent_again() {
    holds_unless("resend-unproven", |_| {}, |cluster| put_before_a_missed_change_of_leader(cluster, 0) == (0, 0));
}

#[test]
fn batch_that_a_snapshot_may_contain_is_not_applied_again() {
    holds_unless(
        "resend-over-snapshot",
        |config| config.log_retained_bytes_max = 64 << 10,
        |cluster| put_before_a_missed_change_of_leader(cluster, 512 << 10) == (1, 0),
    );
}

#[test]
fn delayed_batch_is_not_appended_in_a_later_term_of_the_same_leader() {
    holds_unless(
        "resend-unbound",
        |_| {},
        |cluster| {
            let [sender, other] = cluster.followers[..] else { panic!("there are two followers") };
            let (mut load, network) = (Load::default(), cluster.stage.world.network.clone());
            network.cut(sender, cluster.leader);
            load.put(cluster, sender);
            cluster.stage.steps(REQUEST).unwrap();
            cluster.move_leader(cluster.leader, other);
            assert_eq!(load.finish(cluster, other), (0, 0));
            cluster.move_leader(other, cluster.leader);
            // Slowly, so that the call is served before its cancellation arrives.
            network.heal_paced(sender, cluster.leader, 5_000);
            cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
            load.finish(cluster, other) == (0, 0)
        },
    );
}

#[test]
fn firewall_between_the_leader_and_one_follower_raises_no_term() {
    holds_unless(
        "lone-witness",
        |_| {},
        |cluster| {
            let (follower, network) = (cluster.followers[0], cluster.stage.world.network.clone());
            network.refuse(follower, cluster.leader);
            network.refuse(cluster.leader, follower);
            network.reset(follower, cluster.leader);
            cluster.stage.steps(2 * ELECTION_TIMEOUT).unwrap();
            cluster.elections(cluster.followers[1]) == 0
        },
    );
}

#[test]
fn refusals_are_no_proof_of_death_while_the_leader_is_heard() {
    for has_streams in [true, false] {
        simulate(|cluster| {
            cluster.longest_pause(cluster.leader, HEARTBEAT);
            cluster.stage.steps(HEARTBEAT).unwrap();
            if !has_streams {
                cluster.inject(Blow::Reset, cluster.leader);
                cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
            }
            for follower in &cluster.followers {
                cluster.stage.world.network.refuse(*follower, cluster.leader);
            }
            // After an election timeout, a leader that cannot be dialled hands over.
            cluster.stage.steps(LEADER_LEASE).unwrap();
            assert_eq!(cluster.elections(cluster.leader), 0, "has_streams: {has_streams}");
        });
    }
}

#[test]
fn member_that_has_not_heard_a_leader_since_its_start_is_no_witness() {
    simulate(|cluster| {
        let (restarted, network) = (cluster.followers[0], cluster.stage.world.network.clone());
        cluster.longest_pause(cluster.leader, HEARTBEAT);
        network.refuse(cluster.leader, restarted);
        cluster.restart_with_priority(restarted, 0);
        cluster.stage.steps(HEARTBEAT).unwrap();
        cluster.inject(Blow::Kill, cluster.leader);
        cluster.stage.steps(LEADER_LEASE / 2).unwrap();
        assert_eq!(cluster.elections(cluster.followers[1]), 0);
    });
}

#[test]
fn leadership_moves_to_the_member_with_the_highest_priority_and_stays() {
    simulate(|cluster| {
        let (mut load, preferred) = (Load::default(), cluster.followers[0]);
        cluster.restart_with_priority(cluster.followers[1], 1);
        cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
        cluster.restart_with_priority(preferred, 2);
        cluster.stage.steps(PRIORITY_DELAY).unwrap();
        assert!(cluster.leads(cluster.leader));
        load.run(cluster, &[cluster.leader], SURVEYS);
        assert!(cluster.leads(preferred));
        assert_eq!(load.finish(cluster, preferred), (0, 0));
        cluster.stage.steps(PRIORITY_DELAY + SURVEYS).unwrap();
        assert_eq!(cluster.elections(preferred), 1);
    });
}

#[test]
fn stopping_leader_hands_over_to_the_highest_priority() {
    for preferred in [0, 1] {
        simulate(|cluster| {
            let preferred = cluster.followers[preferred];
            cluster.restart_with_priority(preferred, 1);
            cluster.stage.steps(ELECTION_TIMEOUT).unwrap();
            cluster.stage.expect_down(cluster.leader, |member| member.terminate());
            cluster.stage.steps(HEARTBEAT).unwrap();
            assert!(cluster.leads(preferred));
        });
    }
}

#[test]
fn preferred_member_that_keeps_crashing_does_not_lead() {
    holds_unless(
        "priority-without-delay",
        |_| {},
        |cluster| {
            for _ in 0..3 {
                cluster.restart_with_priority(cluster.followers[0], 1);
                cluster.stage.steps(3 * ELECTION_TIMEOUT).unwrap();
            }
            cluster.elections(cluster.leader) == 0
        },
    );
}
