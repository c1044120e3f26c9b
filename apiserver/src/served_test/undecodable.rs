//! Objects that readers reject: none is stored, and one that is there already can be listed and deleted.

use crate::endpoints::testing::Server;
use crate::storage::{Backend as _, Key, Write};

const PODS: &str = "/api/v1/namespaces/default/pods";
const TABLE: &str = "accept: application/json;as=Table;v=v1;g=meta.k8s.io";
const MERGE: &str = "content-type: application/merge-patch+json";
const LATEST: &str = "9999-12-31T23:59:59Z";

/// A server whose store holds a pod with these additional fields.
async fn holding(metadata: &str, spec: &str) -> Server {
    let pod = format!(
        r#"{{"kind":"Pod","apiVersion":"v1","metadata":{{"name":"a","namespace":"default","uid":"1",{metadata}}},
        "spec":{{"containers":[{{"name":"c","image":"i"}}],"nodeName":"one",{spec}}}}}"#
    );
    let (server, key) = (Server::new(), Key::new("/registry/pods/default/a"));
    server.memory.swap(&key, None, Write::Put { value: pod.into(), ttl: None }).await.unwrap();
    server
}

#[tokio::test(start_paused = true)]
async fn a_huge_grace_period_is_clamped_and_can_be_shortened() {
    let eviction = "{metadata: {name: a}, deleteOptions: {gracePeriodSeconds: 999999999999}}";
    for (seconds, request, body) in [
        (999_999_999_999_i64, format!("DELETE {PODS}/a"), ""),
        (30, format!("DELETE {PODS}?gracePeriodSeconds={}", i64::MAX), ""),
        (30, format!("POST {PODS}/a/eviction"), eviction),
    ] {
        let server = holding(r#""generation":1"#, &format!(r#""terminationGracePeriodSeconds":{seconds}"#)).await;
        assert!(server.yaml(&request, body).await.code < 300, "{request}");
        assert_eq!(server.yaml(&format!("GET {PODS}/a"), "").await.json()["metadata"]["deletionTimestamp"], LATEST);
        let shortened = server.yaml(&format!("DELETE {PODS}/a?gracePeriodSeconds=20"), "").await.json();
        assert_eq!(shortened["metadata"]["deletionGracePeriodSeconds"], 20);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stored_deletion_timestamp_beyond_9999_is_served_clamped() {
    let deleted = r#""deletionTimestamp":"33715-01-01T00:00:00Z","deletionGracePeriodSeconds":999999999999"#;
    let server = holding(deleted, r#""priority":1"#).await;
    let list = server.yaml(&format!("GET {PODS}"), "").await.json();
    assert_eq!(list["items"][0]["metadata"]["deletionTimestamp"], LATEST);
    assert_eq!(server.send(&format!("GET {PODS}"), &[TABLE], "").await.code, 200);
    assert_eq!(server.yaml(&format!("DELETE {PODS}/a?gracePeriodSeconds=0"), "").await.code, 200);
    assert_eq!(server.yaml(&format!("GET {PODS}/a"), "").await.code, 404);
}

#[tokio::test(start_paused = true)]
async fn an_undecodable_object_is_listed_and_deleted_but_not_changed() {
    let server = holding(r#""finalizers":["example.com/hold"]"#, r#""priority":4294967296"#).await;
    assert_eq!(server.send(&format!("GET {PODS}"), &[TABLE], "").await.json()["rows"][0]["cells"][0], "a");
    let release =
        async || server.send(&format!("PATCH {PODS}/a"), &[MERGE], r#"{"metadata":{"finalizers":null}}"#).await;
    assert!(release().await.text.contains("can only be deleted"));
    assert_eq!(server.yaml(&format!("DELETE {PODS}/a?gracePeriodSeconds=0"), "").await.code, 200);
    let released = release().await;
    assert_eq!(released.code, 200, "{}", released.text);
    assert_eq!(server.yaml(&format!("GET {PODS}/a"), "").await.code, 404);
}
