//! What watchers and readers get after a bad object or a faulty conversion webhook has been repaired.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use serde_json::json;
use tokio_util::sync::DropGuard;

use super::crd_conversion::{NEW, OLD, converted, definition};
use crate::endpoints::testing::{Events, Server};
use crate::objects::{Change, Objects as _};
use crate::remote::testing::{self, Server as Hook};
use crate::storage::{Backend as _, Key, Write};

const HEALTHY: u8 = 0;
const FAILING: u8 = 1;
const DROPS_THE_PORT: u8 = 2;

struct Setting {
    server: Server,
    webhook: Arc<AtomicU8>,
    _running: (Hook, DropGuard),
}

impl Setting {
    async fn new() -> Setting {
        let webhook = Arc::new(AtomicU8::new(HEALTHY));
        let state = Arc::clone(&webhook);
        let hook = testing::serve(move |_, review| match state.load(Ordering::Relaxed) {
            FAILING => String::new(),
            DROPS_THE_PORT => converted(review, &Default::default()).replace(":80", ":"),
            _ => converted(review, &Default::default()),
        })
        .await;
        let server = Server::new();
        let definitions = server.follow_definitions();
        server.define(&definition(&hook, "v1")).await;
        Setting { server, webhook, _running: (hook, definitions) }
    }

    async fn create(&self, name: &str) {
        let body =
            format!("{{apiVersion: a.b/v1, kind: Host, metadata: {{name: {name}}}, spec: {{host: h, port: '80'}}}}");
        assert_eq!(self.server.yaml(&format!("POST {NEW}"), &body).await.code, 201);
    }
}

async fn list_version(server: &Server, path: &str) -> String {
    let list = server.send(&format!("GET {path}"), &[], "").await;
    list.json()["metadata"]["resourceVersion"].as_str().expect(&list.text).to_owned()
}

async fn assert_expired(mut watch: Events, cause: &str) {
    let status = watch.next().await.unwrap()["object"].take();
    assert!(status["code"] == 410 && status["message"].as_str().unwrap().contains(cause), "{status}");
}

#[tokio::test(start_paused = true)]
async fn watchers_get_past_undecodable_bytes_that_were_deleted() {
    const PATH: &str = "/api/v1/namespaces";
    let (server, key) = (Server::new(), Key::new("/registry/namespaces/bad"));
    let before = list_version(&server, PATH).await;
    let mut internal = server.stores.follow(&GroupResource::of("", "namespaces"));
    internal.next().await;
    server.memory.swap(&key, None, Write::Put { value: "garbage".into(), ttl: None }).await.unwrap();
    // The initial state fails as a list does: client-go would ask for it again at once after a 410.
    let initial =
        format!("{PATH}?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan");
    assert_eq!(server.watch(&initial).await.next().await.unwrap()["object"]["code"], 500);
    let written = server.memory.revision().await.unwrap();
    server.memory.swap(&key, Some(written), Write::Delete).await.unwrap();
    assert_eq!(server.yaml(&format!("POST {PATH}"), "{metadata: {name: later}}").await.code, 201);

    assert_expired(server.watch(&format!("{PATH}?watch=1&resourceVersion={before}")).await, key.as_str()).await;
    let seen = tokio::time::timeout(Duration::from_secs(30), internal.next()).await.unwrap();
    assert!(matches!(seen, Change::All(all) if all.iter().any(|object| object.name() == "later")));
}

#[tokio::test(start_paused = true)]
async fn internal_watch_resumes_within_a_second_of_an_outage() {
    let server = Server::new();
    let mut internal = server.stores.follow(&GroupResource::of("", "namespaces"));
    internal.next().await;
    for seconds in 40..45 {
        server.memory.outage().begin();
        let change = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            server.memory.outage().end();
            let namespace = format!("{{metadata: {{name: after-{seconds}}}}}");
            assert_eq!(server.yaml("POST /api/v1/namespaces", &namespace).await.code, 201);
        };
        let (seen, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(seconds + 1), internal.next()), change);
        assert!(matches!(seen, Ok(Change::Set(_))), "after {seconds} s");
    }
}

#[tokio::test]
async fn watch_gets_410_at_a_deleted_object_that_the_webhook_rejects() {
    let setting = Setting::new().await;
    let before = list_version(&setting.server, OLD).await;
    setting.create("broken").await;
    assert_eq!(setting.server.send(&format!("DELETE {NEW}/broken"), &[], "").await.code, 200);
    let watch = setting.server.watch(&format!("{OLD}?watch=1&timeoutSeconds=4&resourceVersion={before}")).await;
    assert_expired(watch, "no way").await;
    assert_ne!(list_version(&setting.server, OLD).await, before);
}

#[tokio::test]
async fn watch_outlasts_a_restart_of_the_webhook() {
    let setting = Setting::new().await;
    let before = list_version(&setting.server, OLD).await;
    let mut watch = setting.server.watch(&format!("{OLD}?watch=1&resourceVersion={before}")).await;
    setting.webhook.store(FAILING, Ordering::Relaxed);
    setting.create("a").await;
    assert!(tokio::time::timeout(Duration::from_secs(1), watch.short()).await.is_err());
    setting.webhook.store(HEALTHY, Ordering::Relaxed);
    assert_eq!(watch.short().await, "ADDED a");
}

#[tokio::test]
async fn get_converts_afresh_so_that_an_update_keeps_what_a_faulty_webhook_dropped() {
    let setting = Setting::new().await;
    let get = async |path| setting.server.send(&format!("GET {path}/a"), &[], "").await.json();
    setting.create("a").await;
    setting.webhook.store(DROPS_THE_PORT, Ordering::Relaxed);
    list_version(&setting.server, OLD).await;
    assert_eq!(get(OLD).await["spec"], json!({"hostPort": "h:"}));
    setting.webhook.store(HEALTHY, Ordering::Relaxed);
    let mut object = get(OLD).await;
    object["data"] = "changed".into();
    assert_eq!(setting.server.yaml(&format!("PUT {OLD}/a"), &object.to_string()).await.code, 200);
    assert_eq!(get(NEW).await["spec"], json!({"host": "h", "port": "80"}));
}
