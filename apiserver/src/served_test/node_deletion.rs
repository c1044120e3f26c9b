//! The record of a Node's deletion, on every way by which a Node is removed.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{ConfigMap, Node};
use fairlead_typed::well_known::{NODE_KEY, NodeDeletion, SETTINGS};

use crate::endpoints::testing::Server;

const NODES: &str = "/api/v1/nodes";
const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

async fn launched() -> Server {
    let server = Server::new();
    assert_eq!(server.yaml(&format!("POST {MAPS}"), &format!("{{metadata: {{name: {SETTINGS}}}}}")).await.code, 201);
    server
}

/// Returns its UID.
async fn register(server: &Server, metadata: &str) -> serde_json::Value {
    let created = server.yaml(&format!("POST {NODES}"), &format!("{{metadata: {{name: a, {metadata}}}}}")).await;
    assert_eq!(created.code, 201, "{}", created.text);
    created.json()["metadata"]["uid"].take()
}

async fn record(server: &Server) -> Option<serde_json::Value> {
    let found = server.send(&format!("GET {MAPS}/{}", NodeDeletion::name("a")), &[], "").await;
    (found.code != 404).then(|| found.json())
}

async fn patch(server: &Server, path: &str, body: &str) {
    let patched = server.send(&format!("PATCH {path}"), &["content-type: application/merge-patch+json"], body).await;
    assert_eq!(patched.code, 200, "{}", patched.text);
}

#[tokio::test(start_paused = true)]
async fn the_record_is_stored_before_the_node_goes_and_withdraws_the_last_admission() {
    let server = launched().await;
    for target in ["/a", "", "/a?gracePeriodSeconds=0"] {
        let uid = register(&server, "").await;
        // Only the first record waits for the removal.
        let uid = (target == "/a").then_some(uid);
        let mut watch = server.watch(&format!("{NODES}?watch=1")).await;
        assert_eq!(watch.short().await, "ADDED a");
        assert_eq!(server.send(&format!("DELETE {NODES}{target}"), &[], "").await.code, 200);
        let (record, gone) = (record(&server).await.unwrap(), watch.next().await.unwrap());
        assert_eq!((record["data"].get("uid"), record["data"].get("key")), (uid.as_ref(), None), "{target}");
        let revision =
            |of: &serde_json::Value| of["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
        assert!(gone["type"] == "DELETED" && revision(&record) < revision(&gone["object"]), "{gone}");
        patch(&server, &format!("{MAPS}/{}", NodeDeletion::name("a")), r#"{"data": {"key": "k"}}"#).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_fails_after_its_record_revives_no_earlier_certificate() {
    let server = launched().await;
    for has_earlier_deletion in [false, true, true] {
        let mut node = Node::named("", "a");
        node.meta_mut().set_uid(register(&server, "").await.as_str().unwrap());
        assert_eq!(server.send(&format!("DELETE {NODES}/a"), &[], "").await.code, 200);
        let (data, mut stored) = (record(&server).await.unwrap()["data"].take(), ConfigMap::default());
        stored.set_data(data.as_object().unwrap().iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap())));
        // After a failed removal, certificates are judged by this record and the Node that is still there.
        assert_eq!(NodeDeletion::read(&stored).is_in_effect(Some(&node)), has_earlier_deletion);
        assert!(NodeDeletion::read(&stored).is_in_effect(None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_finalizer_is_recorded_when_that_is_removed() {
    let server = launched().await;
    let uid = register(&server, "finalizers: [example.com/hold]").await;
    assert_eq!(server.send(&format!("DELETE {NODES}/a"), &[], "").await.code, 200);
    let release = r#"{"metadata": {"finalizers": null}}"#;
    patch(&server, &format!("{NODES}/a?dryRun=All"), release).await;
    assert_eq!(record(&server).await, None);
    patch(&server, &format!("{NODES}/a"), release).await;
    assert_eq!(record(&server).await.unwrap()["data"]["uid"], uid);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_a_refusal_and_a_cluster_without_servers_leave_no_record() {
    for (server, query, code) in
        [(launched().await, "?dryRun=All", 200), (launched().await, "?uid=other", 409), (Server::new(), "", 200)]
    {
        register(&server, "").await;
        assert_eq!(server.send(&format!("DELETE {NODES}/a{query}"), &[], "").await.code, code, "{query}");
        assert_eq!(record(&server).await, None, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_record_lists_the_named_and_the_admitted_keys_of_all_deletions() {
    let (server, [a, b, c]) = (launched().await, ["a", "b", "c"].map(|digit| digit.repeat(64)));
    for (named, expected) in [(a.as_str(), a.clone()), (&c, format!("{c} {b} {a}")), ("no key", format!("{b} {c} {a}"))]
    {
        register(&server, &format!("annotations: {{{NODE_KEY}: {named}}}")).await;
        assert_eq!(server.send(&format!("DELETE {NODES}/a"), &[], "").await.code, 200);
        assert_eq!(record(&server).await.unwrap()["metadata"]["annotations"][NODE_KEY], expected);
        patch(&server, &format!("{MAPS}/{}", NodeDeletion::name("a")), &format!(r#"{{"data": {{"key": "{b}"}}}}"#))
            .await;
    }
}
