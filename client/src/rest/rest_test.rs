//! The client against a server in memory: what is sent, what is sent again, and what is not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use http::HeaderValue;
use tokio::time::{Instant, sleep};

use super::*;
use crate::fake::Server;

const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
const FOOS: Resource = Resource::cluster("example.com", "v1", "foos", "Foo");

fn object(resource: &Resource, name: &str) -> Object {
    let mut object = Object { kind: resource.gvk(), fields: Map::new() };
    if resource.namespaced {
        object.set_namespace("x");
    }
    object.set_name(name);
    object
}

#[tokio::test(start_paused = true)]
async fn objects_are_made_read_changed_and_deleted() {
    let server = Server::new([PODS, FOOS]);
    let client = server.client(1);
    for resource in [PODS, FOOS] {
        let api = client.api(&resource).within("x");
        let made = api.create(&object(&resource, "a b")).await.unwrap();
        assert!(api.create(&made).await.unwrap_err().is_already_exists());
        let mut read = api.get("a b").await.unwrap();
        assert_eq!((&read, &read.kind), (&made, &resource.gvk()));

        read.metadata_mut().map_entry("labels").insert("l", "1");
        let changed = api.update(&read).await.unwrap();
        assert!(api.update(&read).await.unwrap_err().is_conflict());
        let patch = Patch::Merge(Map::from_iter([("spec", Value::Map(Map::from_iter([("x", "y")])))]));
        let patched = api.patch("a b", &patch).await.unwrap();
        assert_eq!(patched.labels().count(), 1);
        assert_eq!(api.list_all(&ListOptions::default()).await.unwrap().items, std::slice::from_ref(&patched));

        let stale = api.delete("a b", &DeleteOptions::of(&changed)).await;
        assert!(stale.unwrap_err().is_conflict());
        assert_eq!(api.delete("a b", &DeleteOptions::of(&patched)).await.unwrap(), None);
        assert!(api.get("a b").await.unwrap_err().is_not_found());
    }
    let found = client.discover().await.unwrap();
    assert_eq!(found.preferred().map(|offer| &offer.resource).collect::<Vec<_>>(), [&PODS, &FOOS]);
}

#[tokio::test(start_paused = true)]
async fn metadata_comes_without_the_rest() {
    let server = Server::new([PODS]);
    let mut pod = object(&PODS, "a");
    pod.fields.map_entry("spec").insert("nodeName", "n");
    server.put(pod);
    let api = server.client(1).api(&PODS).metadata();
    let list = api.list(&ListOptions::default()).await.unwrap();
    for pod in [api.within("x").get("a").await.unwrap(), list.items[0].clone()] {
        assert_eq!((pod.fields.len(), pod.name(), &pod.kind), (1, "a", &GroupVersionKind::of("", "v1", "Pod")));
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_server_puts_off_is_sent_again_when_it_says() {
    let server = Server::new([PODS]);
    server.refuse(Some(("POST", Status::too_many_requests("later", 2))));
    let (api, started) = (server.client(1).api(&PODS), Instant::now());
    let made = fairlead_task::spawn(async move { api.create(&object(&PODS, "a")).await });
    sleep(Duration::from_secs(5)).await;
    server.refuse(None);
    made.await.unwrap().unwrap();
    assert_eq!((started.elapsed().as_secs(), server.requests("POST").len()), (6, 4));
}

#[tokio::test(start_paused = true)]
async fn a_write_without_an_answer_is_sent_once_and_a_read_again() {
    let server = Server::new([PODS]);
    let link = server.link();
    let api = link.client(1).api(&PODS).within("x");
    link.set_delay(Duration::from_secs(1));
    let (writing, reading) = (api.clone(), api.clone());
    let write = fairlead_task::spawn(async move { writing.create(&object(&PODS, "a")).await });
    let read = fairlead_task::spawn(async move { reading.get("a").await });
    sleep(Duration::from_millis(500)).await;
    link.cut();
    link.set_delay(Duration::ZERO);
    assert!(matches!(write.await.unwrap(), Err(Error::Unanswered { .. })));
    assert!(read.await.unwrap().unwrap_err().is_not_found());
    assert_eq!(server.requests("POST").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn nothing_was_done_by_a_server_that_cannot_be_reached() {
    let server = Server::new([PODS]);
    server.link();
    let link = server.link();
    link.set_reachable(false);
    let api = link.client(1).api(&PODS);
    assert!(matches!(api.create(&object(&PODS, "a")).await, Err(Error::Unreachable { .. })));
    let made = fairlead_task::spawn(async move { api.create(&object(&PODS, "a")).await });
    sleep(Duration::from_millis(250)).await;
    link.set_reachable(true);
    made.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_in_time_whatever_the_server_does() {
    let server = Server::new([PODS]);
    let link = server.link();
    link.set_delay(Duration::from_secs(3_600));
    let started = Instant::now();
    let api = link.client(1).api(&PODS);
    assert!(matches!(api.list(&ListOptions::default()).await, Err(Error::Unanswered { .. })));
    assert_eq!(started.elapsed(), Options::default().request_time_max);
}

#[derive(Debug)]
struct Switch(AtomicBool);

impl Permit for Switch {
    fn ask(&self) -> Result<Option<HeaderValue>, String> {
        if self.0.load(Ordering::Relaxed) { Ok(None) } else { Err("switched off".to_owned()) }
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_permit_nothing_is_written_and_all_can_be_read() {
    let server = Server::new([PODS]);
    let switch = Arc::new(Switch(AtomicBool::new(true)));
    let api = server.client(1).permitted(Arc::<Switch>::clone(&switch)).api(&PODS).within("x");
    let pod = api.create(&object(&PODS, "a")).await.unwrap();
    switch.0.store(false, Ordering::Relaxed);
    assert!(matches!(api.delete("a", &DeleteOptions::of(&pod)).await, Err(Error::NotPermitted(_))));
    assert_eq!(api.get("a").await.unwrap(), pod);
    assert_eq!(server.requests("DELETE").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_watches_leave_room_for_requests() {
    let server = Server::new([PODS]);
    let api = server.client(1).api(&PODS);
    let mut watches = Vec::new();
    for _ in 0..500 {
        watches.push(api.watch(&WatchOptions { after: "1".to_owned(), ..WatchOptions::default() }).await.unwrap());
    }
    server.put(object(&PODS, "a"));
    assert_eq!(api.within("x").get("a").await.unwrap().name(), "a");
    for watch in &mut watches {
        assert!(matches!(watch.next().await, Some(Ok(Event::Added(_)))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_goes_on_where_it_was_cut_off() {
    let server = Server::new([PODS]);
    let api = server.client(1).api(&PODS);
    let mut watch = Watch::new(api, Selection::default(), "1".to_owned());
    for name in ["a", "b", "c"] {
        server.put(object(&PODS, name));
        let Event::Added(pod) = watch.next().await.unwrap() else { panic!() };
        assert_eq!(pod.name(), name);
        server.cut();
    }
    server.put(object(&PODS, "d"));
    server.compact();
    assert!(matches!(watch.next().await, Err(Gap::Expired { .. })));
}
