//! Time bounds of failover, lease expiry and shutdown, in simulated time, where the machine's load cannot affect them.
//!
//! The bounds follow from the timeouts (`store/src/raft/base/timing.rs`) and the number of messages. All times are in milliseconds,
//! which are also the simulation's steps. `make proof` asserts the real-time figures.

mod failover_test;
mod incident_test;
mod peer_test;
mod pipeline_test;
mod request_id_test;
mod stop_test;

use std::time::Duration;

use fairlead_etcd_client::kv::{key, put};
use fairlead_etcd_client::{Client, pb};
use fairlead_store::base::config::Config;
use fairlead_task::SpawnBoxed as _;
use futures::FutureExt as _;
use tokio::task::JoinSet;

use super::network::{Host, LATENCY_US};
use super::schedule::{Blow, Strike, Whom};
use super::stage::Stage;
use super::strike::{self, InForce};
use crate::history::{Header, Limits, SCHEMA, SIMULATION};
use crate::record::Recorder;

const SEEDS: [u64; 3] = [1, 2, 3];
const MEMBERS: usize = 3;
const HEARTBEAT: u64 = 100;
const ELECTION_TIMEOUT: u64 = 1_000;

/// For how long a leader is believed without a message.
const LEADER_LEASE: u64 = ELECTION_TIMEOUT * 85 / 100;
/// If no candidate is agreed on, openraft campaigns within this time after the lease.
const CAMPAIGN_DELAY_MAX: u64 = LEADER_LEASE;

/// The longest latency and the step that handles the message, both ways.
const ROUND_TRIP: u64 = 2 * (LATENCY_US.1.div_ceil(1_000) + 1);
/// Client to member, member to leader and leader to quorum, behind one other request.
const REQUEST: u64 = 2 * 3 * ROUND_TRIP;
/// The old leader's last append, the pre-vote, the vote, the probe of the follower's log, and the term's first entry.
const ELECTION: u64 = 5 * ROUND_TRIP;
const PUT_INTERVAL: u64 = 20;
/// The longest time between two acknowledged puts under a stable leader.
const STEADY_PAUSE_MAX: u64 = PUT_INTERVAL + REQUEST;

/// Longer than any bound here.
const FAULT: u64 = 4 * ELECTION_TIMEOUT;
const PATIENCE: u64 = 30 * ELECTION_TIMEOUT;
const LEASE_TTL_SECONDS: i64 = 2;
const LEASE_TTL: u64 = 1_000 * LEASE_TTL_SECONDS.cast_unsigned();

struct Cluster {
    stage: Stage,
    clients: Vec<Client>,
    /// The first leader, its followers in ascending order, and its term.
    leader: Host,
    followers: Vec<Host>,
    term: u64,
}

/// Runs a test on a new cluster for each seed. The seed belongs to the thread, so each run has its own.
fn simulate(test: impl Fn(&mut Cluster) + Sync) {
    simulate_with(|_| {}, &test);
}

fn simulate_with(configure: fn(&mut Config), test: &(dyn Fn(&mut Cluster) + Sync)) {
    let count = if std::env::var_os("FAIRLEAD_QUICK").is_some() { 1 } else { SEEDS.len() };
    for seed in SEEDS.into_iter().take(count) {
        let run = || {
            println!("seed {seed}");
            fairlead_store::base::simulated::this_thread(seed);
            let directory = tempfile::tempdir().unwrap();
            test(&mut Cluster::start(seed, directory.path(), configure));
        };
        std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    }
}

impl Cluster {
    fn start(seed: u64, directory: &std::path::Path, configure: fn(&mut Config)) -> Cluster {
        let mut config = Config {
            heartbeat_interval: Duration::from_millis(HEARTBEAT),
            election_timeout: Duration::from_millis(ELECTION_TIMEOUT),
            // The stage reads the logs often.
            log_segment_bytes: 64 << 10,
            ..Config::default()
        };
        configure(&mut config);
        let header = Header {
            schema: SCHEMA,
            seed,
            target: SIMULATION.to_owned(),
            version: String::new(),
            argv: Vec::new(),
            members: (1..=MEMBERS as u64).collect(),
            limits: Limits::default(),
            plan: None,
        };
        let recorder = || Ok(Recorder::create(&directory.join("history.jsonl"), &header)?);
        let mut stage = Stage::build((MEMBERS, 0), &config, directory, seed, recorder).unwrap();
        stage.steps(FAULT).unwrap();
        let clients = (0..MEMBERS).map(|host| stage.client(host, Duration::from_millis(PATIENCE)).unwrap()).collect();
        let mut cluster = Cluster { stage, clients, leader: 0, followers: Vec::new(), term: 0 };
        cluster.find_leader();
        cluster
    }

    fn find_leader(&mut self) {
        let status = self.status(0);
        self.term = status.raft_term;
        self.leader = (0..MEMBERS).find(|host| self.id(*host) == status.leader).expect("a leader is elected");
        self.followers = (0..MEMBERS).filter(|host| *host != self.leader).collect();
    }

    fn now(&self) -> u64 {
        self.stage.world.steps()
    }

    /// Steps until a request to a member has its response.
    fn call<T: Send + 'static, F>(&mut self, host: Host, request: impl FnOnce(Client) -> F) -> T
    where
        F: Future<Output = Result<T, fairlead_etcd_client::Error>> + Send + 'static,
    {
        self.stage.until_done(PATIENCE, request(self.clients[host].clone()).boxed()).unwrap().unwrap()
    }

    fn status(&mut self, host: Host) -> pb::StatusResponse {
        self.call(host, |client| async move { client.status().await })
    }

    fn id(&mut self, host: Host) -> u64 {
        self.status(host).header.unwrap().member_id
    }

    /// How many terms a member has seen begin since the first leader's.
    fn elections(&mut self, host: Host) -> u64 {
        self.status(host).raft_term - self.term
    }

    fn inject(&mut self, blow: Blow, host: Host) -> InForce {
        // `Whom::Leader` selects the host that is passed.
        let strike = Strike { number: 1, at_ms: 0, for_ms: FAULT, on: Whom::Leader, blow };
        strike::apply(&mut self.stage, strike, host).unwrap()
    }

    /// Sends puts to a member at a fixed rate for `duration`, and returns the longest time in which none was acknowledged.
    fn longest_pause(&mut self, host: Host, duration: u64) -> u64 {
        let (mut puts, mut acknowledged, mut longest) = (JoinSet::new(), self.now(), 0);
        for step in 0..duration {
            if step.is_multiple_of(PUT_INTERVAL) {
                let client = self.clients[host].clone();
                self.stage
                    .as_clients(|| puts.spawn_boxed(async move { client.put(put("key", "value")).await.is_ok() }));
            }
            self.stage.step().unwrap();
            longest = longest.max(self.now() - acknowledged);
            while let Some(succeeded) = puts.try_join_next() {
                if succeeded.unwrap() {
                    acknowledged = self.now();
                }
            }
        }
        longest
    }

    /// Grants a lease with one key, and returns the times of the grant's request and response.
    fn grant(&mut self) -> (u64, u64) {
        let requested = self.now();
        let lease = self.call(self.leader, |client| async move { client.lease_grant(LEASE_TTL_SECONDS, 0).await }).id;
        let granted = self.now();
        let request = pb::PutRequest { lease, ..put("leased", "") };
        self.call(self.leader, |client| async move { client.put(request).await });
        (requested, granted)
    }

    /// Asserts that the lease's key exists until `earliest`, and is deleted by `latest`.
    #[track_caller]
    fn assert_expiry(&mut self, host: Host, earliest: u64, latest: u64) {
        let read = |client: Client| async move {
            client.range(pb::RangeRequest { serializable: true, ..key("leased") }).await
        };
        self.stage.steps(earliest - ROUND_TRIP - self.now()).unwrap();
        while self.now() <= latest && self.call(host, read).count > 0 {}
        let now = self.now();
        assert!(
            (earliest + 1..=latest).contains(&now),
            "at {now} ms: the key must expire between {earliest} and {latest} ms"
        );
    }
}

#[test]
fn puts_resume_one_election_timeout_after_the_leader_falls_silent() {
    for blow in [Blow::PowerCut, Blow::Pause, Blow::Partition, Blow::Mute, Blow::Deaf] {
        simulate(|cluster| {
            let follower = cluster.followers[0];
            // The followers' timers start at the last append, so there must be one just before the fault.
            let pause = cluster.longest_pause(follower, HEARTBEAT);
            assert!(pause <= STEADY_PAUSE_MAX, "puts paused for {pause} ms before the fault");
            cluster.inject(blow.clone(), cluster.leader);
            let (pause, elections) = (cluster.longest_pause(follower, FAULT), cluster.elections(follower));
            assert_eq!(elections, 1, "{blow:?}");
            // A leader that cannot receive goes on sending until its own lease ends.
            let sending = if blow == Blow::Deaf { LEADER_LEASE } else { 0 };
            let min = ELECTION_TIMEOUT - STEADY_PAUSE_MAX;
            let max = sending + ELECTION_TIMEOUT + ROUND_TRIP + ELECTION + STEADY_PAUSE_MAX;
            assert!((min..=max).contains(&pause), "{blow:?}: puts paused for {pause} ms, not {min} to {max}");
        });
    }
}

#[test]
fn puts_do_not_pause_when_a_follower_is_cut_off_or_returns() {
    for blow in [Blow::HalfPartition, Blow::Partition] {
        simulate(|cluster| {
            let (isolated, connected) = (cluster.followers[0], cluster.followers[1]);
            // A half partition cuts the link between its target and the first other member.
            let fault =
                cluster.inject(blow.clone(), if blow == Blow::HalfPartition { cluster.leader } else { isolated });
            let during = cluster.longest_pause(connected, FAULT);
            assert_eq!(cluster.status(isolated).header.unwrap().revision, 1, "{blow:?}: the follower received puts");
            fault.undo(&mut cluster.stage).unwrap();
            let after = cluster.longest_pause(connected, ELECTION_TIMEOUT);
            assert!(
                during.max(after) <= STEADY_PAUSE_MAX,
                "{blow:?}: puts paused for {during} ms, then for {after} ms"
            );
            assert_eq!([isolated, connected].map(|host| cluster.elections(host)), [0, 0], "{blow:?}");
        });
    }
}

#[test]
fn lease_expires_within_one_request_of_its_ttl() {
    simulate(|cluster| {
        let (requested, granted) = cluster.grant();
        cluster.assert_expiry(cluster.leader, requested + LEASE_TTL, granted + LEASE_TTL + REQUEST);
    });
}

#[test]
fn new_leader_restarts_a_lease_and_adds_one_election_timeout() {
    simulate(|cluster| {
        cluster.grant();
        cluster.stage.steps(LEASE_TTL / 2).unwrap();
        let successor = cluster.followers[0];
        let (id, requested) = (cluster.id(successor), cluster.now());
        cluster.call(cluster.leader, |client| async move { client.move_leader(id).await });
        let extended = LEASE_TTL + ELECTION_TIMEOUT;
        cluster.assert_expiry(successor, requested + extended, cluster.now() + extended + REQUEST);
    });
}

#[test]
fn terminated_leader_hands_over_and_exits_in_time() {
    const HAND_OVER_MAX: u64 = 500;
    const EXIT_MAX: u64 = 1_500;
    simulate(|cluster| {
        let (follower, mut exit) = (cluster.followers[0], None);
        cluster.stage.expect_down(cluster.leader, |member| {
            member.terminate();
            exit = Some(member.ending());
        });
        let pause = cluster.longest_pause(follower, EXIT_MAX);
        assert_eq!(exit.unwrap().borrow().as_deref(), Some("it has shut down"));
        assert!(pause <= HAND_OVER_MAX, "puts paused for {pause} ms");
        assert_eq!(cluster.elections(follower), 1);
    });
}
