//! The metrics of lists, decoding and watch caches, through the HTTP handlers.

use std::sync::Arc;
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_apiserver_base::metrics::Reads;
use fairlead_etcd_client::{Client, Options};
use futures::FutureExt as _;
use prometheus::{Registry, TextEncoder};

use crate::endpoints::testing::Server;
use crate::objects::Objects as _;
use crate::registry::Stores;
use crate::storage::etcd::Etcd;
use crate::storage::{Backend as _, Key, Write};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A server whose cache of ConfigMaps has loaded.
async fn measured() -> (Server, Registry) {
    let (server, registry) = (Server::new(), Registry::new());
    server.stores.measure_with(Reads::register(&registry).unwrap());
    server.watch(&format!("{MAPS}?watch=1")).await;
    (server, registry)
}

/// The value of the ConfigMaps' series with this name, and with all these words in its labels.
fn value(registry: &Registry, name: &str, labels: &str) -> f64 {
    let text = TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
    let mut lines = text.lines().filter(|line| line.starts_with(&format!("apiserver_{name}{{")));
    let line = lines.find(|line| labels.split(' ').chain(["configmaps"]).all(|word| line.contains(word)));
    line.unwrap_or_else(|| panic!("no {name}: {text}")).rsplit(' ').next().unwrap().parse().unwrap()
}

async fn create(server: &Server, name: &str) -> String {
    let map = format!("{{metadata: {{name: {name}, labels: {{name: {name}}}}}}}");
    let created = server.yaml(&format!("POST {MAPS}"), &map).await.json();
    created["metadata"]["resourceVersion"].as_str().unwrap().to_owned()
}

#[tokio::test(start_paused = true)]
async fn lists_are_counted_by_where_they_are_served() {
    let (server, registry) = measured().await;
    create(&server, "a").await;
    let version = create(&server, "b").await;
    // Another resource's write leaves this cache behind the store.
    server.memory.swap(&Key::new("/other"), None, Write::Put { value: "".into(), ttl: None }).await.unwrap();
    for query in [String::new(), format!("resourceVersion={version}&resourceVersionMatch=Exact")] {
        assert_eq!(server.yaml(&format!("GET {MAPS}?labelSelector=name%3Da&{query}"), "").await.code, 200);
    }
    for (storage, expected) in [("watchcache", [1.0, 2.0, 0.0, 1.0]), ("etcd", [1.0, 2.0, 2.0, 1.0])] {
        let names = ["total", "fetched_objects_total", "evaluated_objects_total", "returned_objects_total"];
        assert_eq!(names.map(|name| value(&registry, &format!("storage_list_{name}"), storage)), expected, "{storage}");
    }
    server.yaml(&format!("GET {MAPS}?resourceVersion=0"), "").await;
    assert_eq!(value(&registry, "watch_cache_read_wait_seconds_count", ""), 1.0);
    assert_eq!(value(&registry, "watch_cache_initialization_duration_seconds_count", ""), 1.0);
    assert_eq!(value(&registry, "watch_cache_initialization_errors_total", ""), 0.0);
}

#[tokio::test(start_paused = true)]
async fn an_events_wait_for_its_watcher_is_measured_but_not_the_history() {
    let (server, registry) = measured().await;
    let version = create(&server, "a").await;
    create(&server, "b").await;
    server.yaml(&format!("GET {MAPS}"), "").await;
    let mut watch = server.watch(&format!("{MAPS}?watch=1&resourceVersion={version}")).await;
    create(&server, "c").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!([watch.short().await, watch.short().await], ["ADDED b", "ADDED c"]);
    assert!(watch.short().now_or_never().is_none());
    for (stage, seconds) in [("storage_to_cache", 0.0), ("cache_to_watcher", 2.0), ("\"total\"", 2.0)] {
        let of = |part| value(&registry, &format!("watch_events_dispatch_duration_seconds_{part}"), stage);
        assert_eq!((of("count"), of("sum").round()), (1.0, seconds), "{stage}");
    }
    for number in 0..16 {
        create(&server, &format!("d{number}")).await;
        watch.short().await;
    }
    assert!(watch.short().now_or_never().is_none());
    assert_eq!(value(&registry, "watch_events_dispatch_duration_seconds_count", "\"total\""), 2.0, "one in 16");
}

#[tokio::test(start_paused = true)]
async fn decode_errors_are_counted_from_zero() {
    let (server, registry) = measured().await;
    assert_eq!(value(&registry, "storage_decode_errors_total", ""), 0.0);
    let key = Key::new("/registry/configmaps/default/a");
    server.memory.swap(&key, None, Write::Put { value: "garbage".into(), ttl: None }).await.unwrap();
    assert_eq!(server.yaml(&format!("GET {MAPS}"), "").await.code, 500);
    assert_eq!(value(&registry, "storage_decode_errors_total", ""), 1.0);
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_cannot_load_counts_errors() {
    let client = Client::connect(["http://127.0.0.1:1"], Options::default()).unwrap();
    let stores = Stores::new(Arc::new(Etcd::new(client)), fairlead_api::schema::Registry::builtin());
    let registry = Registry::new();
    stores.measure_with(Reads::register(&registry).unwrap());
    stores.list(&GroupResource::of("", "configmaps"), "").await.unwrap_err();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(value(&registry, "watch_cache_initialization_errors_total", "") > 0.0);
}
