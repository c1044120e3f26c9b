//! All controllers against an API server in memory: what is asked for comes true.

use std::time::Duration;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::fake::Server;
use fairlead_client::rest::{Client, DeleteOptions, Propagation, Resource, Source};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::manager::Manager;
use crate::owner::Owner;
use crate::resources::{CLUSTER_ROLES, CONFIG_MAPS, NAMESPACES, PODS, SERVICE_ACCOUNTS};

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
const SETS: Resource = Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet");
const EVENTS: Resource = Resource::namespaced("", "v1", "events", "Event");
const FOOS: Resource = Resource::cluster("example.com", "v1", "foos", "Foo");

fn server() -> Server {
    Server::new([NAMESPACES, PODS, CONFIG_MAPS, SERVICE_ACCOUNTS, CLUSTER_ROLES, LEASES, SETS, FOOS, EVENTS])
}

fn object(resource: &Resource, namespace: &str, name: &str, owners: &[&Object]) -> Object {
    let mut object = Object { kind: resource.gvk(), fields: Map::new() };
    object.set_namespace(namespace);
    object.set_name(name);
    if !owners.is_empty() {
        let owners: Vec<_> = owners.iter().map(|owner| Owner::controlling(owner).to_reference()).collect();
        object.metadata_mut().insert("ownerReferences", owners);
    }
    object
}

/// The manager with all controllers; stops when dropped.
struct Running {
    stop: CancellationToken,
    task: JoinHandle<()>,
}

fn run(root: Client, election: Client) -> Running {
    let folder = tempfile::tempdir().unwrap();
    let ca = folder.path().join("ca.crt");
    std::fs::write(&ca, "CA").unwrap();
    // Those of this crate: the server lacks the resources of the others.
    let controllers = [
        "serviceaccount",
        "serviceaccount-token",
        "root-ca-cert-publisher",
        "clusterrole-aggregation",
        "namespace",
        "garbagecollector",
        "validatingadmissionpolicy-status",
    ];
    let controllers = controllers.map(str::to_owned).to_vec();
    let config = Config { root_ca: Some(Source::File(ca)), controllers, ..Config::default() };
    let stop = CancellationToken::new();
    let manager = Manager::over(config, root, election).run(stop.clone());
    let task = fairlead_task::spawn(async move {
        manager.await.unwrap();
        drop(folder);
    });
    Running { stop, task }
}

async fn delete(client: &Client, resource: &Resource, namespace: &str, name: &str, propagation: Propagation) {
    let options = DeleteOptions { propagation: Some(propagation), ..DeleteOptions::default() };
    client.api(resource).within(namespace).delete(name, &options).await.unwrap();
}

fn names(server: &Server, resource: &Resource) -> Vec<String> {
    server.list(resource).iter().map(|object| object.name().to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_namespace_has_what_pods_need_and_takes_all_with_it_when_it_ends() {
    let server = server();
    let running = run(server.client(1), server.client(2));
    server.put(object(&NAMESPACES, "", "a", &[]));
    sleep(Duration::from_secs(5)).await;
    assert!(server.get(&SERVICE_ACCOUNTS, &Key::new("a", "default")).is_some());
    let ca = server.get(&CONFIG_MAPS, &Key::new("a", "kube-root-ca.crt")).unwrap();
    assert_eq!(ca.fields.get("data").unwrap().at(&["ca.crt"]), Some(&Value::from("CA")));
    server.delete(&SERVICE_ACCOUNTS, &Key::new("a", "default"));
    sleep(Duration::from_secs(1)).await;
    assert!(server.get(&SERVICE_ACCOUNTS, &Key::new("a", "default")).is_some(), "it is not made again");

    let mut held = object(&PODS, "a", "held", &[]);
    held.set_finalizers(["x/y".to_owned()]);
    server.put(held);
    let client = server.client(3);
    delete(&client, &NAMESPACES, "", "a", Propagation::Background).await;
    sleep(Duration::from_secs(20)).await;
    let namespace = server.get(&NAMESPACES, &Key::new("", "a")).unwrap();
    let conditions = namespace.fields.get("status").unwrap().at(&["conditions"]).unwrap().as_list().unwrap();
    let message = conditions[4].as_map().unwrap().text("message").unwrap();
    assert_eq!(message, "Some content in the namespace has finalizers remaining: x/y in 1 resource instances");
    assert_eq!(names(&server, &CONFIG_MAPS), ["kube-root-ca.crt"], "pods go first");

    let mut pod = server.get(&PODS, &Key::new("a", "held")).unwrap();
    pod.set_finalizers([]);
    server.put(pod);
    sleep(Duration::from_secs(20)).await;
    for resource in [&NAMESPACES, &PODS, &CONFIG_MAPS, &SERVICE_ACCOUNTS] {
        assert_eq!(names(&server, resource), [""; 0]);
    }
    running.stop.cancel();
    running.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn what_belongs_to_nobody_goes_and_what_has_an_owner_stays() {
    let server = server();
    let client = server.client(3);
    // Partly there before the controllers are.
    let mut sets = Vec::new();
    for name in ["background", "foreground", "orphan", "kept"] {
        let set = server.put(object(&SETS, "x", name, &[]));
        server.put(object(&PODS, "x", name, &[&set]));
        sets.push(set);
    }
    let foo = server.put(object(&FOOS, "", "foo", &[]));
    server.put(object(&PODS, "x", "of-foo", &[&foo]));
    server.put(object(&PODS, "x", "of-two", &[&sets[0], &sets[3]]));
    let mut never = object(&SETS, "x", "never", &[]);
    never.set_uid("never-there");
    server.put(object(&PODS, "x", "of-nobody", &[&never]));
    server.put(object(&PODS, "y", "of-stranger", &[&sets[3]]));
    let running = run(server.client(1), server.client(2));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&server, &PODS), ["background", "foreground", "kept", "of-foo", "of-two", "orphan"]);
    let events = server.list(&EVENTS);
    let owner = format!("[apps/v1/ReplicaSet, namespace: y, name: kept, uid: {}]", sets[3].uid());
    let expected = format!(r#"ownerRef {owner} does not exist in namespace "y""#);
    let told = events.iter().any(|event| event.fields.text("message") == Some(&expected));
    assert!(told, "{events:?}");

    delete(&client, &SETS, "x", "background", Propagation::Background).await;
    delete(&client, &SETS, "x", "foreground", Propagation::Foreground).await;
    delete(&client, &SETS, "x", "orphan", Propagation::Orphan).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&server, &SETS), ["kept"]);
    assert_eq!(names(&server, &PODS), ["kept", "of-foo", "of-two", "orphan"]);
    let owners = |name| Owner::all(&server.get(&PODS, &Key::new("x", name)).unwrap()).len();
    assert_eq!((owners("orphan"), owners("of-two")), (0, 1));

    delete(&client, &FOOS, "", "foo", Propagation::Background).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&server, &PODS), ["kept", "of-two", "orphan"]);
    let asked = server.requests("").len();
    sleep(Duration::from_secs(60)).await;
    // Renewals of the lease, each half a minute's worth of them, and nothing else.
    assert!(server.requests("").iter().skip(asked).all(|line| line.contains("/leases/")), "it is not quiet");
    running.stop.cancel();
    running.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_object_that_goes_last_waits_for_those_that_block_it() {
    let server = server();
    let running = run(server.client(1), server.client(2));
    let set = server.put(object(&SETS, "x", "set", &[]));
    let mut held = object(&PODS, "x", "held", &[&set]);
    held.set_finalizers(["x/y".to_owned()]);
    server.put(held);
    sleep(Duration::from_secs(5)).await;
    delete(&server.client(3), &SETS, "x", "set", Propagation::Foreground).await;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(names(&server, &SETS), ["set"]);
    let mut pod = server.get(&PODS, &Key::new("x", "held")).unwrap();
    assert!(pod.deletion_timestamp().is_some());
    pod.set_finalizers([]);
    server.put(pod);
    sleep(Duration::from_secs(5)).await;
    assert_eq!((names(&server, &SETS).len(), names(&server, &PODS).len()), (0, 0));
    running.stop.cancel();
    running.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn controllers_that_never_found_their_server_stop_when_they_are_told() {
    let link = server().link();
    link.set_reachable(false);
    let mut config = Config::default();
    config.common.leader_election.enabled = false;
    let stop = CancellationToken::new();
    let running = fairlead_task::spawn(Manager::over(config, link.client(1), link.client(2)).run(stop.clone()));
    sleep(Duration::from_secs(60)).await;
    stop.cancel();
    tokio::time::timeout(Duration::from_secs(1), running).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_second_replica_goes_on_when_the_first_is_cut_off() {
    let server = server();
    let (first, second) = (server.link(), server.link());
    let one = run(first.client(1), first.client(2));
    sleep(Duration::from_secs(3)).await;
    let two = run(second.client(3), second.client(4));
    sleep(Duration::from_secs(3)).await;
    server.put(object(&NAMESPACES, "", "a", &[]));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(server.list(&SERVICE_ACCOUNTS).len(), 1);
    first.set_reachable(false);
    server.put(object(&NAMESPACES, "", "b", &[]));
    sleep(Duration::from_secs(25)).await;
    assert_eq!(server.list(&SERVICE_ACCOUNTS).len(), 2);
    for running in [one, two] {
        running.stop.cancel();
        running.task.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dependents_of_an_unserved_kind_are_collected_only_if_a_deletion_was_seen() {
    const CRDS: Resource =
        Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");
    for (deleted, finalizer, left) in [
        (Some((FOOS, "foo")), None, 0),
        (Some((CRDS, "foos.example.com")), None, 0),
        (Some((CRDS, "foos.example.com")), Some("x/y"), 2),
        (None, None, 2),
    ] {
        let server = Server::new([LEASES, CRDS, FOOS, PODS]);
        server.put(object(&CRDS, "", "foos.example.com", &[]));
        let mut owner = object(&FOOS, "", "foo", &[]);
        owner.set_finalizers(finalizer.map(str::to_owned));
        let owner = server.put(owner);
        server.put(object(&PODS, "x", "early", &[&owner]));
        let _running = run(server.client(1), server.client(2));
        sleep(Duration::from_secs(20)).await;
        // The collector gets to the dependents only after the kind has left discovery.
        server.refuse(Some(("GET /pods/", Status::internal("busy"))));
        server.stop_serving(&FOOS);
        if let Some((resource, name)) = &deleted {
            server.delete(resource, &Key::new("", name));
        }
        sleep(Duration::from_secs(400)).await;
        server.put(object(&PODS, "y", "late", &[&owner]));
        sleep(Duration::from_secs(1)).await;
        server.refuse(None);
        sleep(Duration::from_secs(70)).await;
        assert_eq!(names(&server, &PODS).len(), left, "{deleted:?} {finalizer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn orphaned_dependent_survives_though_its_resource_is_slow_to_load() {
    const BARS: Resource = Resource::namespaced("example.com", "v1", "bars", "Bar");
    for refused in ["GET /bars", "GET /v1/bars"] {
        let server = Server::new([LEASES, SETS, BARS]);
        let owner = server.put(object(&SETS, "x", "owner", &[]));
        server.put(object(&BARS, "x", "kept", &[&owner]));
        server.refuse(Some((refused, Status::too_many_requests("storage is (re)initializing", 1))));
        let _running = run(server.client(1), server.client(2));
        delete(&server.client(3), &SETS, "x", "owner", Propagation::Orphan).await;
        sleep(Duration::from_secs(120)).await;
        server.refuse(None);
        sleep(Duration::from_secs(300)).await;
        assert!(names(&server, &SETS).is_empty());
        assert_eq!(names(&server, &BARS), ["kept"], "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn custom_events_are_collected() {
    const CUSTOM: Resource = Resource::namespaced("example.com", "v1", "events", "Event");
    let server = Server::new([LEASES, FOOS, CUSTOM]);
    let mut owner = server.put(object(&FOOS, "", "foo", &[]));
    server.put(object(&CUSTOM, "x", "kept", &[&owner]));
    owner.set_uid("deleted-long-ago");
    server.put(object(&CUSTOM, "x", "orphan", &[&owner]));
    let _running = run(server.client(1), server.client(2));
    sleep(Duration::from_secs(20)).await;
    assert_eq!(names(&server, &CUSTOM), ["kept"]);
}

#[tokio::test(start_paused = true)]
async fn dependents_that_name_an_unserved_version_are_collected_only_if_a_deletion_was_seen() {
    for propagation in [Propagation::Background, Propagation::Foreground] {
        let server = Server::new([LEASES, FOOS, PODS]);
        let mut owner = server.put(object(&FOOS, "", "foo", &[]));
        owner.kind.version = "v1beta1".into();
        server.put(object(&PODS, "x", "owned", &[&owner]));
        owner.set_uid("before-a-restore");
        server.put(object(&PODS, "x", "restored", &[&owner]));
        let _running = run(server.client(1), server.client(2));
        sleep(Duration::from_secs(20)).await;
        assert_eq!(names(&server, &PODS), ["owned", "restored"]);
        delete(&server.client(3), &FOOS, "", "foo", propagation).await;
        sleep(Duration::from_secs(70)).await;
        assert_eq!(names(&server, &PODS), ["restored"]);
        assert_eq!(names(&server, &FOOS), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_is_deleted_within_a_minute_after_a_long_obstacle() {
    for is_refused in [true, false] {
        let server = server();
        let _running = run(server.client(1), server.client(2));
        server.put(object(&NAMESPACES, "", "a", &[]));
        let mut pod = object(&PODS, "a", "slow", &[]);
        pod.fields.map_entry("spec").insert("terminationGracePeriodSeconds", i64::MAX);
        pod.set_finalizers(["x/y".to_owned()]);
        server.put(pod);
        server.refuse(is_refused.then(|| ("DELETE /pods", Status::internal("a webhook is down"))));
        server.delete(&NAMESPACES, &Key::new("", "a"));
        sleep(Duration::from_secs(1_500)).await;
        assert_eq!(names(&server, &NAMESPACES), ["a"]);
        server.refuse(None);
        let mut pod = server.get(&PODS, &Key::new("a", "slow")).unwrap();
        pod.set_finalizers([]);
        server.put(pod);
        sleep(Duration::from_secs(65)).await;
        assert_eq!(names(&server, &NAMESPACES), [""; 0], "{is_refused}");
    }
}
