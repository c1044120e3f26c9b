//! A real etcd that is restored from a backup or paused below a running apiserver, and watchers that do not read.

mod relay;
mod slow;

use std::sync::Arc;

use fairlead_apiserver_storage::storage::backend::Update;
use fairlead_apiserver_storage::storage::{self, Backend, Collection, Revision};
use fairlead_client::cache::{Informer, InformerOptions};
use fairlead_client::leader_election::{Election, Elector};
use fairlead_client::rest::{self, Resource};
use fairlead_etcd_client::{Client, Options, kv};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::*;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Puts keys into the etcd at this URL, once it serves.
async fn put(url: &str, pairs: &[(&'static str, &'static str)]) {
    let client = Client::connect([url], Options::default()).unwrap();
    eventually("etcd serves", async || client.range(kv::key("a")).await.is_ok()).await;
    for (key, value) in pairs {
        client.put(kv::put(*key, *value)).await.unwrap();
    }
}

/// Creates or replaces a ConfigMap; returns its resourceVersion.
async fn write(server: &Apiserver, name: &str, data: &str) -> String {
    let body = json!({"metadata": {"name": name}, "data": {"x": data}}).to_string();
    let mut response = server.ask("PUT", &format!("{MAPS}/{name}"), &body).await;
    if response.0 == 404 {
        response = server.ask("POST", MAPS, &body).await;
    }
    assert!(response.0 < 300, "{response:?}");
    serde_json::from_str::<Value>(&response.1).unwrap()["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

/// The code in the last event of a watch that ends.
async fn last_code(events: Incoming) -> Value {
    let all = timeout(COMES_WITHIN, events.collect()).await.expect("the watch has not ended").unwrap().to_bytes();
    let last: Value = serde_json::from_str(std::str::from_utf8(&all).unwrap().lines().last().unwrap()).unwrap();
    last["object"]["code"].clone()
}

/// In each case the restored store has the same cluster id, a higher term and a higher revision when the watch resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_notices_a_restored_store_that_was_written_past_it() {
    const WATCHED: &str = "/registry/things/a";
    let case = async |lost: &[(&'static str, &'static str)], after_restore: &[(&'static str, &'static str)]| {
        let mut etcd = Etcd::start_durable();
        put(&etcd.url, &[(WATCHED, "first")]).await;
        let backend = storage::etcd::Etcd::new(Client::connect([&etcd.url], Options::default()).unwrap());
        let mut watch = backend.watch(&Collection::new("/registry", "things").everything(), Revision::new(1));
        assert!(matches!(watch.next().await, Ok(Update::Changes(_))));
        let backup = etcd.backup();
        put(&etcd.url, lost).await;
        if lost[0].0 == WATCHED {
            assert!(matches!(watch.next().await, Ok(Update::Changes(_))), "a restart is no restore");
        }
        let (revision, has_progress) = (backend.revision().await.unwrap(), backend.is_progress_trusted().await);
        if lost[0].0 != WATCHED && !has_progress {
            fairlead_dev::skip!("this etcd is too old to be asked for its progress");
            return;
        }
        let mut awaits_progress = has_progress;
        while awaits_progress {
            watch.request_progress().await.unwrap();
            let update = timeout(Duration::from_millis(200), watch.next()).await;
            awaits_progress =
                update.map(|update| update.expect("a restart is no restore")) != Ok(Update::Progress(revision));
        }
        let elsewhere = etcd.restore_elsewhere(backup);
        put(&elsewhere, after_restore).await;
        etcd.restart();
        let end = timeout(COMES_WITHIN, watch.next()).await.expect("the restore was not noticed");
        assert!(matches!(end, Err(storage::Error::Expired { .. })), "{lost:?}: {end:?}");
    };
    tokio::join!(
        case(&[(WATCHED, "lost")], &[(WATCHED, "same key, same revision"), (WATCHED, "later")]),
        case(&[("unwatched", "lost")], &[(WATCHED, "where the watch saw only progress"), (WATCHED, "later")]),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn caches_watches_informers_and_crds_recover_from_a_restore() {
    const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    const RESOURCE: Resource = Resource::namespaced("", "v1", "configmaps", "ConfigMap");
    let (mut etcd, pki) = (Etcd::start_durable(), tempfile::tempdir().unwrap());
    etcd.listens().await;
    let server = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    server.ready().await;
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec =
        json!({"group": "a.b", "scope": "Cluster", "names": {"plural": "foos", "kind": "Foo"}, "versions": [version]});
    let crd = json!({"metadata": {"name": "foos.a.b"}, "spec": spec});
    assert_eq!(server.ask("POST", CRD, &crd.to_string()).await.0, 201);
    server.comes(&format!("{CRD}/foos.a.b"), "Established").await;
    server.comes("/apis/a.b/v1/foos", "FooList").await;
    write(&server, "old", "backed up").await;

    let client = rest::Client::new(rest::Config::of_component(Some(&server.admin), None).unwrap(), Default::default());
    let informer =
        Arc::new(Informer::new(client.unwrap().api(&RESOURCE).within("default"), InformerOptions::default()));
    let running = Arc::clone(&informer);
    fairlead_task::spawn(async move { running.run(CancellationToken::new()).await });
    let knows = async |expected: [&str; 2]| {
        let mut names: Vec<_> = informer.lister().list().iter().map(|map| map.name().to_owned()).collect();
        names.sort();
        names == expected
    };

    let backup = etcd.backup();
    put(&etcd.url, &[]).await;
    server.ready().await;
    let mut changed: Value = serde_json::from_str(&server.ask("GET", &format!("{CRD}/foos.a.b"), "").await.1).unwrap();
    changed["spec"]["versions"][0]["served"] = false.into();
    assert_eq!(server.ask("PUT", &format!("{CRD}/foos.a.b"), &changed.to_string()).await.0, 200);
    eventually("the CRD is not served", async || server.ask("GET", "/apis/a.b/v1/foos", "").await.0 == 404).await;
    let mut lost = String::new();
    for n in 0..40 {
        lost = write(&server, "ghost", &n.to_string()).await;
    }
    eventually("the informer has the ghost", async || knows(["ghost", "old"]).await).await;
    let resumed = [MAPS, "/api/v1/events"].map(|path| format!("{path}?watch=1&resourceVersion={lost}"));
    let open = [server.begin("GET", &resumed[0], "").await, server.begin("GET", &resumed[1], "").await];

    etcd.restore_elsewhere(backup);
    etcd.restart();
    put(&etcd.url, &[]).await;
    server.comes(&format!("{MAPS}/old"), "backed up").await;
    write(&server, "new", "1").await;
    assert_eq!(server.ask("GET", &format!("{MAPS}/new"), "").await.0, 200);
    for query in ["", "?resourceVersion=0"] {
        let (code, list) = server.ask("GET", &format!("{MAPS}{query}"), "").await;
        assert!(code == 200 && !list.contains("ghost"), "{query}: {list}");
    }
    assert_eq!(server.ask("GET", &format!("{MAPS}?resourceVersion={lost}"), "").await.0, 410);
    for ((response, _connection), path) in open.into_iter().zip(resumed) {
        assert_eq!(last_code(response.into_body()).await, 410, "open: {path}");
        assert_eq!(last_code(server.begin("GET", &path, "").await.0.into_body()).await, 410, "resumed: {path}");
    }
    eventually("the informer has the restored state", async || knows(["new", "old"]).await).await;
    server.comes("/apis/a.b/v1/foos", "FooList").await;
    server.ready().await;
    server.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_that_do_not_read_block_no_request_and_end_at_their_deadline() {
    let (etcd, pki) = (Etcd::start(), tempfile::tempdir().unwrap());
    etcd.listens().await;
    let server = Apiserver::start(&etcd, pki.path(), "192.0.2.1");
    server.ready().await;
    let (first, padding) = (write(&server, "big", "").await, "x".repeat(900_000));
    // More than the cache's history holds.
    for n in 0..24 {
        write(&server, "big", &format!("{n}{padding}")).await;
    }
    let mut unread = Vec::new();
    for _ in 0..6 {
        unread.push(server.begin("GET", &format!("{MAPS}?watch=1&timeoutSeconds=4&resourceVersion={first}"), "").await);
    }
    let is_watched = |line: &str| {
        line.starts_with("apiserver_longrunning_requests{") && line.contains("\"configmaps\"") && !line.ends_with(" 0")
    };
    assert!(server.ask("GET", "/metrics", "").await.1.lines().any(is_watched));
    eventually("the watches have ended", async || {
        write(&server, "small", "").await;
        !server.ask("GET", "/metrics", "").await.1.lines().any(is_watched)
    })
    .await;
    server.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_member_costs_no_write_no_event_and_no_lease_after_five_seconds() {
    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/test";
    let (members, pki) = (Etcd::start_three(), tempfile::tempdir().unwrap());
    let others = [format!("--etcd-servers={},{},{}", members[0].url, members[1].url, members[2].url)];
    let server = Apiserver::start_with(&members[0], pki.path(), "192.0.2.1", &others);
    server.ready().await;
    let client = rest::Client::new(rest::Config::of_component(Some(&server.admin), None).unwrap(), Default::default());
    let mut term = Elector::new(&client.unwrap(), Election::new("test", "leader")).acquire().await;
    let leading = fairlead_task::spawn(async move { term.keep().await });
    let mut events = Vec::new();
    for _ in 0..6 {
        events.push(server.begin("GET", "/api/v1/namespaces/default/events?watch=1", "").await);
    }
    for pauses_leader in [false, true] {
        let paused = 'found: loop {
            for member in &members {
                let status = Client::connect([&member.url], Options::default()).unwrap().status().await.unwrap();
                if status.leader != 0 && (status.leader == status.header.unwrap().member_id) == pauses_leader {
                    break 'found member;
                }
            }
        };
        paused.signal(Signal::STOP);
        sleep(Duration::from_secs(5)).await;
        let name = format!("leader-{pauses_leader}");
        for n in 0..9 {
            write(&server, &name, &n.to_string()).await;
            assert_eq!(server.ask("GET", "/livez", "").await.0, 200);
        }
        server.comes(&format!("{MAPS}?resourceVersion=0"), &name).await;
        let event = json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}}).to_string();
        assert_eq!(server.ask("POST", "/api/v1/namespaces/default/events", &event).await.0, 201);
        for (watch, _) in &mut events {
            let frame = timeout(COMES_WITHIN, watch.body_mut().frame()).await.unwrap().unwrap().unwrap();
            assert!(String::from_utf8_lossy(frame.data_ref().unwrap()).contains(&name));
        }
        assert_eq!(server.ask("DELETE", LEASE, "").await.0, 200);
        server.comes(LEASE, "leader").await;
        assert!(!leading.is_finished(), "the Lease was lost");
        paused.signal(Signal::CONT);
        put(&paused.url, &[]).await;
    }
    server.end().await;
}
