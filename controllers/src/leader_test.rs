//! What a manager does at the start and the end of a term.

use std::time::Duration;

use fairlead_client::fake::Server;
use fairlead_client::rest::Client;
use fairlead_client::typed::resource;
use fairlead_harness::{Cluster, parse};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::ReplicaSet;
use fairlead_typed::coordination_v1::Lease;
use fairlead_typed::core_v1::{Event, Namespace, Pod, ServiceAccount};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::manager::Manager;

const LEASE: &str = "kube-system/kube-controller-manager";

const REPLICA_SET: &str = "{metadata: {name: web}, spec: {replicas: 2, selector: {matchLabels: {app: web}},
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}}}";

fn start(controller: &str, client: Client, election_client: Client, stop: CancellationToken) -> JoinHandle<()> {
    let config = Config { controllers: vec![controller.to_owned()], ..Config::default() };
    let running = Manager::over(config, client, election_client).run(stop);
    fairlead_task::spawn(async move { running.await.unwrap() })
}

#[tokio::test(start_paused = true)]
async fn a_new_term_does_not_act_on_the_caches_of_an_earlier_one() {
    let cluster = Cluster::new();
    let _manager = start("replicaset", cluster.client(), cluster.client(), CancellationToken::new());
    cluster.advance(5).await;
    cluster.edit::<Lease>(LEASE, |lease| lease.spec_mut().set_holder_identity("other"));
    cluster.advance(12).await;

    // The other leader creates the pods, and watches that are open do not hear of it.
    cluster.freeze::<Pod>(true);
    let set = cluster.create(parse::<ReplicaSet>(REPLICA_SET));
    for _ in 0..2 {
        cluster.create(Pod::from_template(set.spec().template(), &set));
    }
    assert_eq!(cluster.get::<Lease>(LEASE).spec().holder_identity(), Some("other"));
    cluster.advance(60).await;
    assert_eq!(cluster.get::<ReplicaSet>("web").status().replicas(), 2);
    assert_eq!(cluster.list::<Pod>().len(), 2);
}

fn server() -> Server {
    Server::new([resource::<Namespace>(), resource::<ServiceAccount>(), resource::<Lease>(), resource::<Event>()])
}

#[tokio::test(start_paused = true)]
async fn the_lease_is_released_only_after_writes_in_flight() {
    let (server, stop) = (server(), CancellationToken::new());
    let link = server.link();
    let manager = start("serviceaccount", link.client(1), server.client(2), stop.clone());
    let holder = || {
        let lease = Lease::from_object(server.list(&resource::<Lease>()).remove(0));
        lease.spec().holder_identity().unwrap_or_default().to_owned()
    };
    sleep(Duration::from_secs(5)).await;
    link.set_delay(Duration::from_secs(20));
    server.put(Namespace::named("", "a").into_object());
    sleep(Duration::from_secs(1)).await;

    stop.cancel();
    sleep(Duration::from_secs(18)).await;
    assert_ne!(holder(), "");
    manager.await.unwrap();
    assert_eq!((holder().as_str(), server.list(&resource::<ServiceAccount>()).len()), ("", 1));
}

#[tokio::test(start_paused = true)]
async fn queued_work_is_not_written_after_the_renew_deadline() {
    let server = server();
    let (link, election) = (server.link(), server.link());
    let _manager = start("serviceaccount", link.client(1), election.client(2), CancellationToken::new());
    sleep(Duration::from_secs(5)).await;
    // One worker creates one ServiceAccount a second, and the deadline is at most ten seconds away.
    link.set_delay(Duration::from_secs(1));
    for index in 0..100 {
        server.put(Namespace::named("", &format!("n{index}")).into_object());
    }
    election.set_reachable(false);
    sleep(Duration::from_secs(200)).await;
    let created = server.list(&resource::<ServiceAccount>()).len();
    assert!((1..=11).contains(&created), "{created} ServiceAccounts");
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_only_disabled_controllers_keeps_its_lease() {
    let server = server();
    let election = server.link();
    election.set_delay(Duration::from_millis(100));
    let _manager = start("node-ipam-controller", server.client(1), election.client(2), CancellationToken::new());
    sleep(Duration::from_secs(30)).await;
    let requests = server.requests("leases").len();
    assert!((10..=40).contains(&requests), "{requests} requests for the Lease");
}
