//! Planned stops. The clients never repeat a write that a member has accepted.

use std::io;

use fairlead_etcd_client::{Channel, Error, Options};
use fairlead_store::base::simulated::set_sync_delay;
use http::{HeaderValue, Request};
use tonic::body::Body;
use tower::ServiceExt as _;

use super::super::call::Caller;
use super::super::member::client_url;
use super::*;

const REQUEST_INTERVAL: u64 = 2;
/// The store's bounds: for accepted calls, for a missing leader, and for its tasks.
const CALLS_WAIT: u64 = 3_000;
const LEADER_WAIT: u64 = 500;
const TASKS_WAIT: u64 = 300;

/// A put and a linearizable read, which require a leader, at a fixed rate and to each member in turn.
struct Load {
    client: Client,
    requests: JoinSet<Result<(), Error>>,
}

impl Load {
    fn new(cluster: &Cluster) -> Load {
        let network = &cluster.stage.world.network;
        let channel = |host| {
            let caller = Caller { network: network.clone(), from: network.sender(MEMBERS), url: client_url(host) };
            let service = caller.map_request(require_leader).map_err(as_connect_error);
            (client_url(host), Channel::service(service))
        };
        let client = cluster.stage.as_clients(|| Client::over((0..MEMBERS).map(channel), Options::default()).unwrap());
        Load { client, requests: JoinSet::new() }
    }

    fn step(&mut self, cluster: &mut Cluster) {
        if cluster.now().is_multiple_of(REQUEST_INTERVAL) {
            let client = self.client.clone();
            let requests = async move {
                client.put(put("key", "value")).await?;
                client.range(key("key")).await.map(drop)
            };
            cluster.stage.as_clients(|| self.requests.spawn_boxed(requests));
        }
        cluster.stage.step().unwrap();
    }

    fn run(&mut self, cluster: &mut Cluster, duration: u64) {
        (0..duration).for_each(|_| self.step(cluster));
    }

    /// Stops a member, and returns how long it took.
    fn stop(&mut self, cluster: &mut Cluster, host: Host) -> u64 {
        let began = cluster.now();
        cluster.stage.take_down(host, true);
        while cluster.stage.member(host).has_power() {
            assert!(cluster.now() - began < PATIENCE, "the member does not stop");
            self.step(cluster);
        }
        cluster.now() - began
    }

    fn failures(self, cluster: &mut Cluster) -> Vec<String> {
        let results = cluster.stage.until_done(PATIENCE, self.requests.join_all()).unwrap();
        results.into_iter().filter_map(|result| Some(result.err()?.to_string())).collect()
    }
}

fn require_leader(mut request: Request<Body>) -> Request<Body> {
    request.headers_mut().insert("hasleader", HeaderValue::from_static("true"));
    request
}

/// As a gRPC channel reports a refused connection.
fn as_connect_error(error: fairlead_store::base::net::fabric::Failure) -> fairlead_store::base::net::fabric::Failure {
    let is_refused = error.downcast_ref().is_some_and(|it: &io::Error| it.kind() == io::ErrorKind::ConnectionRefused);
    if is_refused { tonic::ConnectError(error).into() } else { error }
}

/// Restarts a follower, the leader and the third member, and returns the errors of the requests.
fn rolling_restart(cluster: &mut Cluster) -> Vec<String> {
    let mut load = Load::new(cluster);
    for host in [cluster.followers[0], cluster.leader, cluster.followers[1]] {
        load.run(cluster, 4 * HEARTBEAT);
        let took = load.stop(cluster, host);
        assert!(took <= ROUND_TRIP + ELECTION + 2 * REQUEST, "the stop took {took} ms");
        load.run(cluster, REQUEST);
        cluster.stage.bring_up(host).unwrap();
    }
    load.run(cluster, 4 * HEARTBEAT);
    load.failures(cluster)
}

#[test]
fn rolling_restart_fails_no_request() {
    simulate(|cluster| assert_eq!(rolling_restart(cluster), [""; 0]));
}

#[test]
fn handover_with_slow_syncs_fails_no_read_at_the_other_members() {
    simulate(|cluster| {
        // A handover takes several syncs in a row, and so longer than a call waits after a crash.
        set_sync_delay(Duration::from_millis(LEADER_WAIT * 4 / 5));
        let (network, mut reads) = (cluster.stage.world.network.clone(), JoinSet::new());
        cluster.stage.take_down(cluster.leader, true);
        for host in cluster.followers.repeat((CALLS_WAIT / PUT_INTERVAL / 2) as usize) {
            let caller = Caller { network: network.clone(), from: network.sender(MEMBERS), url: client_url(host) };
            // `Client` would repeat a refused read.
            let mut client = pb::kv_client::KvClient::new(Channel::service(caller.map_request(require_leader)));
            cluster.stage.as_clients(|| reads.spawn_boxed(async move { client.range(key("key")).await.map(drop) }));
            cluster.stage.steps(PUT_INTERVAL).unwrap();
        }
        let results = cluster.stage.until_done(PATIENCE, reads.join_all()).unwrap();
        let failures = Vec::from_iter(results.into_iter().filter_map(|it| Some(it.err()?.message().to_owned())));
        assert_eq!(failures, [""; 0]);
        assert_ne!(cluster.status(cluster.followers[0]).raft_term, cluster.term);
    });
}

#[cfg(feature = "planted")]
#[test]
fn stop_without_drain_fails_requests() {
    use fairlead_store::base::planted::{Bug, on_this_thread};
    simulate(|cluster| {
        on_this_thread(Some(Bug::StopWithoutDrain));
        assert_ne!(rolling_restart(cluster), [""; 0]);
    });
}

#[test]
fn stopping_member_is_not_chosen_as_the_successor() {
    for choice in 0..2 {
        simulate(|cluster| {
            let (stopping, staying) = (cluster.followers[choice], cluster.followers[1 - choice]);
            // A request whose body never ends keeps the member draining.
            let network = cluster.stage.world.network.clone();
            let caller = Caller { from: network.sender(MEMBERS), network, url: client_url(stopping) };
            let body = fairlead_http::Body::from_stream(futures::stream::pending::<io::Result<bytes::Bytes>>());
            let request = Request::post("/etcdserverpb.KV/Put").header("content-type", "application/grpc");
            let stalled = caller.oneshot(request.body(Body::new(body)).unwrap());
            let stalled = cluster.stage.as_clients(|| fairlead_task::spawn(stalled));
            cluster.stage.steps(ROUND_TRIP).unwrap();
            cluster.stage.take_down(stopping, true);
            cluster.stage.take_down(cluster.leader, true);
            cluster.stage.steps(HEARTBEAT).unwrap();
            assert!(cluster.stage.member(stopping).has_power() && !stalled.is_finished());
            assert_eq!((cluster.status(staying).leader, cluster.elections(staying)), (cluster.id(staying), 1));
            cluster.stage.steps(CALLS_WAIT + TASKS_WAIT).unwrap();
            assert!(!cluster.stage.member(stopping).has_power(), "a stalled client keeps the member from stopping");
        });
    }
}

#[test]
fn member_without_a_quorum_stops_promptly() {
    for is_leader in [true, false] {
        simulate(|cluster| {
            let host = if is_leader { cluster.leader } else { cluster.followers[0] };
            let mut load = Load::new(cluster);
            load.run(cluster, HEARTBEAT);
            cluster.inject(Blow::Partition, host);
            load.run(cluster, REQUEST);
            let took = load.stop(cluster, host);
            assert!(took <= LEADER_LEASE + LEADER_WAIT + TASKS_WAIT, "the stop took {took} ms");
        });
    }
}
