//! Informers against a server that breaks: what readers hear is held against what the server did.

use std::collections::BTreeMap;
use std::time::Duration;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_task::SpawnBoxed as _;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::chance::Chance;
use crate::fake::Server;
use crate::rest::Resource;

const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");

fn pod(name: &str, note: u64) -> Object {
    let mut pod = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
    pod.set_namespace("x");
    pod.set_name(name);
    pod.fields.map_entry("spec").insert("nodeName", format!("n{note}"));
    pod
}

fn key(name: &str) -> Key {
    Key::new("x", name)
}

fn informer(server: &Server, seed: u64, tasks: &mut JoinSet<()>) -> Informer {
    let informer = Informer::new(server.client(seed).api(&PODS), InformerOptions::default());
    let running = informer.clone();
    tasks.spawn_boxed(async move { running.run(CancellationToken::new()).await });
    informer
}

/// In a few words.
fn said(delta: &Delta) -> String {
    let name = delta.object().name();
    match delta {
        Delta::Added(_) => format!("added {name}"),
        Delta::Updated { .. } => format!("updated {name}"),
        Delta::Deleted { is_final: true, .. } => format!("deleted {name}"),
        Delta::Deleted { is_final: false, .. } => format!("missed the end of {name}"),
    }
}

async fn hear(changes: &mut Changes) -> Vec<String> {
    let mut heard = Vec::new();
    while let Ok(Some(delta)) = timeout(Duration::from_secs(200), changes.next()).await {
        heard.push(said(&delta));
    }
    heard
}

#[tokio::test(start_paused = true)]
async fn no_end_is_lost_to_a_partition_and_a_compaction() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    ["a", "b", "c", "d"].iter().for_each(|name| drop(server.put(pod(name, 0))));
    let informer = informer(&server, 1, &mut tasks);
    let mut changes = informer.changes(None);
    assert_eq!(hear(&mut changes).await.len(), 4);

    server.set_reachable(false);
    server.delete(&PODS, &key("a"));
    server.delete(&PODS, &key("b"));
    server.put(pod("b", 1));
    server.put(pod("c", 1));
    server.put(pod("e", 1));
    server.compact();
    server.set_reachable(true);
    let mut heard = hear(&mut changes).await;
    heard.sort();
    assert_eq!(heard, ["added b", "added e", "missed the end of a", "missed the end of b", "updated c"]);
    assert_eq!(
        informer.lister().get(&key("b")).map(|pod| pod.uid().to_owned()),
        server.get(&PODS, &key("b")).map(|pod| pod.uid().to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_events_lets_other_tasks_run() {
    let server = Server::new([PODS]);
    server.put(pod("a", 0));
    let mut reflector = Reflector::new(server.client(1).api(&PODS), crate::rest::Selection::default());
    reflector.next().await;
    (1..=500).for_each(|note| drop(server.put(pod("a", note))));
    sleep(Duration::from_secs(1)).await;

    let mut others = JoinSet::new();
    others.spawn_boxed(async {});
    for _ in 0..300 {
        reflector.next().await;
    }
    assert!(others.try_join_next().is_some());
}

#[tokio::test(start_paused = true)]
async fn neither_a_restart_of_the_server_nor_the_end_of_a_stream_costs_a_list() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    let informers: Vec<_> = (0..20).map(|seed| informer(&server, seed, &mut tasks)).collect();
    for informer in &informers {
        informer.synced().await;
    }
    for round in 1..=5 {
        server.set_reachable(false);
        server.put(pod("a", round));
        sleep(Duration::from_secs(round)).await;
        server.set_reachable(true);
        sleep(Duration::from_secs(90)).await;
        for informer in &informers {
            let there = informer.lister().get(&key("a")).unwrap();
            assert_eq!(there.resource_version(), server.get(&PODS, &key("a")).unwrap().resource_version());
        }
    }
    // Streams end by themselves too.
    sleep(Duration::from_secs(3_600)).await;
    assert!(server.requests("GET watch").len() > 20 * 5);
    assert_eq!(server.requests("GET sendInitialEvents").len(), 20);
    assert_eq!(server.requests("GET").iter().filter(|line| !line.contains("watch=true")).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_stream_states_lists_them() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    server.refuse(Some(("GET sendInitialEvents", Status::bad_request("no"))));
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    assert_eq!(informer.lister().len(), 1);
    server.put(pod("b", 0));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(informer.lister().len(), 2);
    assert_eq!(server.requests("GET limit=500").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_internal_error_while_streaming_the_state_falls_back_to_a_list() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    server.refuse(Some(("GET sendInitialEvents", Status::internal("RequestWatchProgress is disabled"))));
    let informer = informer(&server, 1, &mut tasks);
    timeout(Duration::from_secs(1), informer.synced()).await.unwrap();
    assert_eq!(informer.lister().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_user_who_may_list_but_not_watch_syncs_and_polls() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    server.refuse(Some(("GET watch=true", Status::forbidden(&PODS.group_resource(), "", "no verb watch"))));
    let informer = informer(&server, 1, &mut tasks);
    timeout(Duration::from_secs(1), informer.synced()).await.unwrap();
    assert_eq!(informer.lister().len(), 1);
    server.put(pod("b", 0));
    sleep(Duration::from_secs(1_200)).await;
    assert_eq!(informer.lister().len(), 2);
    let lists = || server.requests("GET").iter().filter(|line| !line.contains("watch=true")).count();
    assert!((10..45).contains(&lists()), "{} lists in 20 minutes", lists());

    server.refuse(None);
    sleep(Duration::from_secs(120)).await;
    let before = lists();
    server.put(pod("c", 0));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(informer.lister().len(), 3, "it watches once it may");
    sleep(Duration::from_secs(600)).await;
    assert_eq!(lists(), before);
}

#[tokio::test(start_paused = true)]
async fn a_streamed_state_without_an_end_is_listed_instead() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    server.set_endless(true);
    let informer = informer(&server, 1, &mut tasks);
    timeout(Duration::from_secs(60), informer.synced()).await.unwrap();
    assert_eq!(informer.lister().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_behind_is_asked_for_what_is_now() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    server.refuse(Some(("GET sendInitialEvents resourceVersion=", Status::too_large_resource_version(9, 1, 1))));
    server.put(pod("a", 0));
    server.compact();
    server.cut();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(informer.lister().len(), 1);
    assert_eq!(server.requests("GET sendInitialEvents resourceVersion=").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn lost_changes_are_listed_ever_more_rarely() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    server.refuse(Some(("GET", Status::expired("too old"))));
    server.cut();
    sleep(Duration::from_secs(600)).await;
    let asked = server.requests("GET").len();
    assert!((12..=30).contains(&asked), "{asked} requests in ten minutes");
}

#[tokio::test(start_paused = true)]
async fn informer_catches_up_within_five_seconds_of_every_outage() {
    for (outage, compacts) in [(1, true), (600, true), (600, false)] {
        let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
        let informer = informer(&server, 1, &mut tasks);
        informer.synced().await;
        let mut changes = informer.changes(None);
        for round in 0..12 {
            sleep(Duration::from_secs(10)).await;
            server.set_reachable(false);
            (0..2).for_each(|_| drop(server.put(pod("a", round))));
            if compacts {
                server.compact();
            }
            sleep(Duration::from_secs(outage)).await;
            server.set_reachable(true);
            let heard = timeout(Duration::from_secs(5), changes.next()).await;
            assert!(heard.is_ok(), "round {round} after an outage of {outage} s");
            while timeout(Duration::from_millis(10), changes.next()).await.is_ok() {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn informer_catches_up_within_five_seconds_after_many_broken_streams() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    let mut changes = informer.changes(None);
    for round in 0..5 {
        for _ in 0..600 {
            server.cut();
            sleep(Duration::from_millis(100)).await;
        }
        server.put(pod("a", round));
        assert!(timeout(Duration::from_secs(5), changes.next()).await.is_ok(), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_costs_the_others_nothing_and_hears_the_end_of_the_story() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    let (mut slow, mut quick) = (informer.changes(None), informer.changes(None));
    for round in 0..50 {
        server.put(pod("a", round));
        assert!(timeout(Duration::from_secs(1), quick.next()).await.unwrap().is_some());
    }
    server.put(pod("b", 0));
    server.delete(&PODS, &key("b"));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(hear(&mut slow).await, ["added a"]);
}

#[tokio::test(start_paused = true)]
async fn all_is_told_again_without_asking_the_server() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    server.put(pod("a", 0));
    let informer = informer(&server, 1, &mut tasks);
    informer.synced().await;
    let asked = server.requests("GET").len();
    let mut changes = informer.changes(Some(Duration::from_secs(30)));
    let mut heard = Vec::new();
    while heard.len() < 4 {
        heard.push(said(&changes.next().await.unwrap()));
    }
    assert_eq!(heard, ["added a", "updated a", "updated a", "updated a"]);
    assert_eq!(server.requests("GET").len(), asked);
}

#[tokio::test(start_paused = true)]
async fn a_reader_is_synced_when_it_has_dealt_with_the_first_state() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    ["a", "b"].iter().for_each(|name| drop(server.put(pod(name, 0))));
    let informer = informer(&server, 1, &mut tasks);
    let mut changes = informer.changes(None);
    let synced = changes.synced();
    for _ in 0..2 {
        changes.next().await.unwrap();
        assert!(!*synced.borrow());
    }
    assert!(timeout(Duration::from_secs(1), changes.next()).await.is_err());
    assert!(*synced.borrow());
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_panics_is_told_and_the_others_go_on() {
    let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
    let informer = informer(&server, 1, &mut tasks);
    let mut processor = Processor::default();
    processor.add(informer.changes(None), |delta| assert_ne!(delta.object().name(), "bad"));
    let mut other = informer.changes(None);
    server.put(pod("bad", 0));
    assert!(processor.join().await.is_err());
    server.put(pod("good", 0));
    assert_eq!(hear(&mut other).await, ["added bad", "added good"]);
}

/// Random writes, cuts, partitions and compactions; several readers at several speeds.
#[tokio::test(start_paused = true)]
async fn whatever_breaks_readers_hear_each_life_once_and_end_with_the_servers_state() {
    for seed in 0..20 {
        let (server, mut tasks, chance) = (Server::new([PODS]), JoinSet::new(), Chance::seeded(seed));
        let informer = informer(&server, seed, &mut tasks);
        let mut readers = JoinSet::new();
        for speed in [0, 200, 5_000] {
            let mut changes = informer.changes(None);
            readers.spawn_boxed(async move {
                let (mut known, mut ended) = (BTreeMap::<String, u64>::new(), Vec::new());
                while let Ok(Some(delta)) = timeout(Duration::from_secs(300), changes.next()).await {
                    let (uid, version) =
                        (delta.object().uid().to_owned(), delta.object().resource_version().parse().unwrap());
                    match delta {
                        Delta::Added(_) => assert!(!ended.contains(&uid) && known.insert(uid, version).is_none()),
                        Delta::Updated { .. } => assert!(known.insert(uid, version).is_some_and(|old| old <= version)),
                        Delta::Deleted { .. } => {
                            assert!(known.remove(&uid).is_some_and(|old| old <= version));
                            ended.push(uid);
                        }
                    }
                    sleep(Duration::from_millis(speed)).await;
                }
                known
            });
        }
        for round in 0..150 {
            let name = format!("p{}", (chance.fraction() * 8.0) as u64);
            match (chance.fraction() * 12.0) as u64 {
                0 => server.cut(),
                1 => server.set_reachable(false),
                2 | 3 => server.set_reachable(true),
                4 => server.compact(),
                5..=7 if server.get(&PODS, &key(&name)).is_some() => server.delete(&PODS, &key(&name)),
                _ => drop(server.put(pod(&name, round))),
            }
            sleep(Duration::from_millis((chance.fraction() * 2_000.0) as u64)).await;
        }
        server.set_reachable(true);
        let there = |pod: &Object| (pod.uid().to_owned(), pod.resource_version().parse().unwrap());
        let expected: BTreeMap<String, u64> = server.list(&PODS).iter().map(there).collect();
        for known in readers.join_all().await {
            assert_eq!(known, expected, "seed {seed}");
        }
        assert_eq!(informer.lister().list().iter().map(|pod| there(pod)).collect::<BTreeMap<_, _>>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_object_is_a_placeholder_and_stops_no_other() {
    for is_listed in [false, true] {
        let (server, mut tasks) = (Server::new([PODS]), JoinSet::new());
        server.set_endless(is_listed);
        let undecodable = |name| {
            let mut pod = pod(name, 0);
            pod.fields.map_entry("spec").insert("priority", i64::MAX);
            pod
        };
        server.put(undecodable("a"));
        server.put(pod("b", 0));
        let informer = informer(&server, 1, &mut tasks);
        let mut changes = informer.changes(None);
        assert_eq!(hear(&mut changes).await.len(), 2);
        let cached = |name| informer.lister().get(&key(name)).unwrap();
        assert!(cached("a").decode_error().is_some() && cached("b").decode_error().is_none());
        let api = server.client(2).api(&PODS);
        assert!(matches!(api.update(&cached("a")).await, Err(crate::rest::Error::NotPermitted(_))));
        assert!(api.list(&Default::default()).await.is_err(), "only informers get placeholders");

        server.put(pod("a", 1));
        server.put(undecodable("b"));
        server.put(pod("c", 0));
        assert_eq!(hear(&mut changes).await, ["updated a", "updated b", "added c"]);
        assert!(cached("a").decode_error().is_none() && cached("b").decode_error().is_some());
        server.delete(&PODS, &key("b"));
        assert_eq!(hear(&mut changes).await, ["deleted b"]);
    }
}
