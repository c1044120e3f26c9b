//! Peers that stop reading or sending, and what that may cost the others.

use fairlead_store::storage::log::Disk as _;

use super::failover_test::holds_unless;
use super::*;

const BUG: &str = "appends-at-peers-pace";
/// More than one append takes, so that the small entry before it is sent alone.
const LARGE: usize = 1_050 << 10;
const SMALL: usize = 100;
/// The log's usual limit. It may grow to 32 times that for a follower.
const LOG_BYTES: u64 = 128 << 10;
/// For an append of a few bytes.
const APPEND_DEADLINE: u64 = 3 * ELECTION_TIMEOUT;
/// When a member whose core stands still has exited. The probe begins within the first interval.
const EXIT_AFTER: u64 = 32 * ELECTION_TIMEOUT;

fn short_log(config: &mut Config) {
    config.log_retained_bytes_max = LOG_BYTES;
}

impl Cluster {
    fn put_sizes(&mut self, host: Host, sizes: impl IntoIterator<Item = usize>) {
        for (number, size) in sizes.into_iter().enumerate() {
            let request = put(format!("k{number}"), vec![7; size]);
            self.call(host, |client| async move { client.put(request).await });
        }
    }

    /// Takes steps without reading the logs, which is slow for large ones, and without restarting a member.
    fn wait(&mut self, duration: u64) {
        (0..duration).for_each(|_| self.stage.world.step());
    }

    fn log_bytes(&mut self, host: Host) -> u64 {
        let (disk, folder) = self.stage.member(host).log();
        disk.list(&folder).unwrap().iter().map(|name| disk.open(&folder.join(name)).unwrap().size().unwrap()).sum()
    }

    #[cfg(feature = "planted")]
    fn fitness(&mut self, host: Host) -> String {
        use crate::simulation::{call::Caller, member::client_url};
        use tower::ServiceExt as _;
        let network = self.stage.world.network.clone();
        let caller = Caller { from: network.sender(MEMBERS), network, url: client_url(host) };
        let page = async move {
            let request = http::Request::get("/readyz/fitness").body(tonic::body::Body::empty()).unwrap();
            let mut body = caller.oneshot(request).await.unwrap().into_body();
            let frame = std::future::poll_fn(|cx| http_body::Body::poll_frame(std::pin::Pin::new(&mut body), cx)).await;
            String::from_utf8_lossy(frame.unwrap().unwrap().data_ref().unwrap()).into_owned()
        };
        self.stage.until_done(PATIENCE, page).unwrap()
    }

    /// Restarts the first follower behind the leader's log, and returns when a snapshot is on its way for two more seconds.
    fn begin_a_snapshot(&mut self) -> Host {
        let receiver = self.followers[0];
        self.stage.take_down(receiver, false);
        self.put_sizes(self.leader, [16 << 10; 24]);
        self.stage.world.network.throttle(self.leader, receiver, 128 << 10);
        self.stage.bring_up(receiver).unwrap();
        self.wait(ELECTION_TIMEOUT);
        assert_eq!(self.status(receiver).header.unwrap().revision, 1, "the snapshot has arrived too early");
        receiver
    }

    /// The first follower falls behind, takes a large entry, and hangs before the small one that follows.
    fn hang_a_follower_between_mixed_entries(&mut self) {
        let (leader, sick) = (self.leader, self.followers[0]);
        // The planted bug is only in streams that are opened after it was switched on.
        self.stage.take_down(sick, false);
        self.stage.bring_up(sick).unwrap();
        self.wait(ELECTION_TIMEOUT);
        self.stage.world.network.throttle(leader, sick, 4 << 20);
        self.stage.world.network.stop_reading(sick);
        self.put_sizes(leader, [LARGE, SMALL, LARGE, SMALL, LARGE]);
        self.wait(ELECTION_TIMEOUT / 2);
        assert_eq!(self.status(sick).header.unwrap().revision, 2, "the follower has only the first entry");
        self.stage.world.disk_faults(sick).syncs_hang = true;
    }

    /// Returns the old leader and the new one.
    fn move_leader_past_a_hung_follower(&mut self) -> (Host, Host) {
        self.hang_a_follower_between_mixed_entries();
        let (old, new) = (self.leader, self.followers[1]);
        let id = self.id(new);
        // A leader whose core stands still does not learn of its successor, and responds with a timeout.
        self.call(old, |client| async move { Ok(client.move_leader(id).await.is_ok()) });
        (old, new)
    }
}

#[test]
fn majority_serves_after_a_hand_over_although_a_follower_has_stopped_reading() {
    holds_unless(BUG, short_log, |cluster| {
        let (_, new) = cluster.move_leader_past_a_hung_follower();
        let has_moved = cluster.status(new).leader == cluster.id(new);
        has_moved && cluster.longest_pause(new, ELECTION_TIMEOUT) <= ELECTION + STEADY_PAUSE_MAX
    });
}

#[test]
fn log_stays_within_its_limit_although_a_follower_has_stopped_reading() {
    holds_unless(BUG, short_log, |cluster| {
        cluster.hang_a_follower_between_mixed_entries();
        cluster.wait(APPEND_DEADLINE);
        cluster.put_sizes(cluster.leader, [LARGE, SMALL, LARGE, SMALL]);
        cluster.wait(ELECTION_TIMEOUT);
        cluster.log_bytes(cluster.leader) <= 32 * LOG_BYTES
    });
}

#[cfg(feature = "planted")]
#[test]
fn former_leader_whose_core_stands_still_is_unready_and_exits() {
    use fairlead_store::base::planted::{Bug, on_this_thread};
    const UNREADY_AFTER: u64 = 5 * ELECTION_TIMEOUT;
    simulate_with(short_log, &|cluster| {
        on_this_thread(Some(Bug::AppendsAtPeersPace));
        let (old, new) = cluster.move_leader_past_a_hung_follower();
        let endings = [old, new, cluster.followers[0]].map(|host| cluster.stage.member(host).ending());
        cluster.wait(UNREADY_AFTER);
        assert!(cluster.fitness(old).contains("the raft core stands still"));
        assert!(endings[0].borrow().is_none());
        cluster.wait(EXIT_AFTER - UNREADY_AFTER);
        let [old, new, hung] = endings.map(|ending| ending.borrow().clone());
        assert!(old.as_ref().is_some_and(|reason| reason.contains("the raft core has stood still")), "{old:?}");
        assert_eq!((new, hung), (None, None));
    });
}

#[test]
fn member_whose_core_waits_for_its_log_does_not_exit() {
    simulate(|cluster| {
        let ending = cluster.stage.member(cluster.followers[0]).ending();
        cluster.stage.world.disk_faults(cluster.followers[0]).syncs_hang = true;
        // Twice the log's buffer.
        cluster.put_sizes(cluster.leader, [16 << 10; 8]);
        cluster.wait(EXIT_AFTER);
        assert_eq!(*ending.borrow(), None);
    });
}

#[test]
fn member_whose_core_waits_for_the_install_of_a_snapshot_does_not_exit() {
    simulate_with(short_log, &|cluster| {
        let receiver = cluster.begin_a_snapshot();
        let ending = cluster.stage.member(receiver).ending();
        cluster.stage.world.disk_faults(receiver).engine_writes_left = Some(0);
        cluster.wait(FAULT + EXIT_AFTER);
        assert_eq!(*ending.borrow(), None);
        cluster.stage.world.disk_faults(receiver).engine_writes_left = None;
        cluster.wait(HEARTBEAT);
        assert!(cluster.status(receiver).header.unwrap().revision > 1, "the snapshot had not arrived");
    });
}

#[test]
fn next_leaders_snapshot_replaces_that_of_a_leader_that_has_fallen_silent() {
    for blow in [Blow::PowerCut, Blow::Pause] {
        simulate_with(short_log, &|cluster| {
            cluster.begin_a_snapshot();
            cluster.inject(blow.clone(), cluster.leader);
            let pause = cluster.longest_pause(cluster.followers[1], 3 * ELECTION_TIMEOUT);
            assert!(pause <= LEADER_LEASE + CAMPAIGN_DELAY_MAX + HEARTBEAT, "{blow:?}: puts paused for {pause} ms");
        });
    }
}

#[test]
fn leader_keeps_its_log_for_a_slow_follower_only_while_it_has_the_space() {
    for is_full in [false, true] {
        simulate_with(short_log, &|cluster| {
            cluster.stage.world.network.throttle(cluster.leader, cluster.followers[0], 256 << 10);
            cluster.put_sizes(cluster.leader, [16 << 10; 220]);
            // A leader with the only full disk would hand over.
            (0..MEMBERS).for_each(|host| cluster.stage.world.disk_faults(host).is_full = is_full);
            cluster.wait(5 * ELECTION_TIMEOUT);
            let bytes = cluster.log_bytes(cluster.leader);
            assert_eq!(bytes < 4 * LOG_BYTES, is_full, "the log has {bytes} bytes");
            assert_eq!(cluster.elections(cluster.leader), 0);
        });
    }
}
