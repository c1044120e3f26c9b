//! The verbs, from a client's side.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use fairlead_api::status::Status;
use futures::StreamExt as _;

use super::testing::Server;
use crate::admission::{Plugin, Review};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn with_maps(names: &[&str]) -> Server {
    let server = Server::new();
    for name in names {
        let body = format!("{{metadata: {{name: {name}, labels: {{letter: {name}}}}}, data: {{x: one}}}}");
        assert_eq!(server.yaml(&format!("POST {MAPS}"), &body).await.code, 201);
    }
    server
}

#[tokio::test(start_paused = true)]
async fn an_object_is_created_read_changed_and_deleted() {
    let server = Server::new();
    let created = server.yaml(&format!("POST {MAPS}"), "{metadata: {name: a}, data: {x: one}}").await;
    assert_eq!(created.code, 201, "{}", created.text);
    let read = server.send(&format!("GET {MAPS}/a"), &[], "").await;
    assert_eq!((read.code, &read.text), (200, &created.text));
    assert_eq!(read.header("content-type"), "application/json");
    let expected = concat!(
        r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a","namespace":"default","#,
        r#""uid":"00000000-0000-4000-8000-000000000000","resourceVersion":"2","creationTimestamp":"2023-11-14T22:13:20Z""#
    );
    assert!(read.text.starts_with(expected), "{}", read.text);
    assert!(read.text.ends_with("\"data\":{\"x\":\"one\"}}\n"), "{}", read.text);

    let changed = read.text.replace("one", "two");
    let updated = server.send(&format!("PUT {MAPS}/a"), &[], &changed).await;
    assert_eq!((updated.code, updated.json()["metadata"]["resourceVersion"].as_str()), (200, Some("3")));
    let again = server.send(&format!("PUT {MAPS}/a"), &[], &updated.text).await;
    assert_eq!(again.text, updated.text, "what changes nothing keeps its version");
    let stale = server.send(&format!("PUT {MAPS}/a"), &[], &changed).await;
    assert_eq!(stale.code, 409);

    let deleted = server.send(&format!("DELETE {MAPS}/a"), &[], "").await;
    let details = &deleted.json()["details"];
    assert_eq!(
        (deleted.code, details["kind"].as_str(), details["name"].as_str()),
        (200, Some("configmaps"), Some("a"))
    );
    assert_eq!(server.send(&format!("GET {MAPS}/a"), &[], "").await.code, 404);
}

#[tokio::test(start_paused = true)]
async fn a_list_is_spliced_and_comes_in_pages() {
    let server = with_maps(&["a", "b", "c"]).await;
    let all = server.send("GET /api/v1/configmaps", &[], "").await;
    let json = all.json();
    assert!(all.text.starts_with(
        r#"{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"resourceVersion":"4"},"items":[{"metadata":"#
    ));
    assert_eq!(json["items"].as_array().unwrap().len(), 3);

    let first = server.send(&format!("GET {MAPS}?limit=2"), &[], "").await.json();
    assert_eq!(
        (first["items"].as_array().unwrap().len(), first["metadata"]["remainingItemCount"].as_i64()),
        (2, Some(1))
    );
    let token = first["metadata"]["continue"].as_str().unwrap();
    let rest = server.send(&format!("GET {MAPS}?limit=2&continue={token}"), &[], "").await.json();
    assert_eq!(rest["items"][0]["metadata"]["name"], "c");

    for (query, names) in [
        ("labelSelector=letter%3Db", &["b"][..]),
        ("labelSelector=letter+in+(a,c)", &["a", "c"]),
        ("fieldSelector=metadata.name%3Da", &["a"]),
        ("fieldSelector=metadata.name%21%3Da", &["b", "c"]),
        ("resourceVersion=0", &["a", "b", "c"]),
    ] {
        let found = server.send(&format!("GET {MAPS}?{query}"), &[], "").await.json();
        let found: Vec<_> = found["items"].as_array().unwrap().iter().map(|item| &item["metadata"]["name"]).collect();
        assert_eq!(found, names, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_tells_what_was_there_and_what_comes() {
    let server = with_maps(&["a"]).await;
    let mut all = server.watch(&format!("{MAPS}?watch=1")).await;
    let mut later = server.watch(&format!("{MAPS}?watch=1&resourceVersion=2&labelSelector=letter%3Db")).await;
    assert_eq!(all.short().await, "ADDED a");
    server.yaml(&format!("POST {MAPS}"), "{metadata: {name: b, labels: {letter: b}}}").await;
    assert_eq!((all.short().await, later.short().await), ("ADDED b".into(), "ADDED b".into()));
    server.yaml(&format!("PUT {MAPS}/b"), "{metadata: {name: b, labels: {letter: other}}}").await;
    assert_eq!((all.short().await, later.short().await), ("MODIFIED b".into(), "DELETED b".into()));
    server.send(&format!("DELETE {MAPS}/a"), &[], "").await;
    let gone = all.next().await.unwrap();
    assert_eq!(
        (gone["type"].as_str(), gone["object"]["metadata"]["resourceVersion"].as_str()),
        (Some("DELETED"), Some("5"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_websocket_tells_one_event_a_message() {
    const SOCKET: [&str; 4] =
        ["connection: Upgrade", "upgrade: websocket", "sec-websocket-key: a2V5", "sec-websocket-version: 13"];
    let server = with_maps(&["a", "b"]).await;
    for (accept, begins) in [("accept: */*", 0), ("accept: application/vnd.kubernetes.protobuf;stream=watch", 4)] {
        let request = format!("GET {MAPS}?watch=1");
        let (socket, _) = server.begin(&request, &[&SOCKET[..], &[accept]].concat(), "").await;
        assert_eq!((socket.status().as_u16(), &socket.headers()["upgrade"]), (101, &"websocket".parse().unwrap()));
        let (plain, _) = server.begin(&request, &[accept], "").await;
        let (messages, events) = (socket.into_body().into_data_stream(), plain.into_body().into_data_stream());
        for (message, event) in messages.zip(events).take(2).collect::<Vec<_>>().await {
            assert_eq!(message.unwrap(), event.unwrap()[begins..], "{accept}");
        }
    }
    let (refused, _) = server.begin(&format!("GET {MAPS}?watch=1"), &SOCKET[..3], "").await;
    assert_eq!(refused.status(), 400, "it says no version");
}

#[tokio::test(start_paused = true)]
async fn keys_that_a_configuration_has_twice_are_told_one_by_one() {
    let server = with_maps(&[]).await;
    let kind = "content-type: application/apply-patch+yaml";
    let body = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  k: v\n  k: w\n  l: v\n  l: w\n";
    let applied = server.send(&format!("PATCH {MAPS}/a?fieldManager=m"), &[kind], body).await;
    assert_eq!(applied.code, 201, "{}", applied.text);
    assert_eq!(applied.warnings, ["line 6: key \"k\" already set in map", "line 8: key \"l\" already set in map"]);
}

#[tokio::test(start_paused = true)]
async fn only_get_opens_a_watch() {
    let server = with_maps(&["a"]).await;
    for method in ["POST", "PUT", "PATCH", "DELETE", "HEAD"] {
        let request = format!("{method} /api/v1/watch/namespaces/default/configmaps/a");
        let (answer, _) = server.begin(&request, &[], "").await;
        assert_eq!(answer.status(), 405, "{method}");
    }
    assert_eq!(server.watch("/api/v1/watch/namespaces/default/configmaps").await.short().await, "ADDED a");
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_at_its_time_after_a_bookmark() {
    let server = with_maps(&["a"]).await;
    let query = "watch=1&sendInitialEvents=false&resourceVersionMatch=NotOlderThan";
    let mut watch = server.watch(&format!("{MAPS}?{query}&allowWatchBookmarks=true&timeoutSeconds=5")).await;
    assert_eq!([watch.short().await, watch.short().await], ["BOOKMARK", "END"]);
}

#[tokio::test(start_paused = true)]
async fn watch_ends_at_its_deadline_though_events_are_waiting() {
    let server = with_maps(&["a", "b"]).await;
    let mut watch = server.watch(&format!("{MAPS}?watch=1&timeoutSeconds=5")).await;
    assert_eq!(watch.short().await, "ADDED a");
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    assert_eq!(watch.short().await, "END");
    let mut endless = server.watch(&format!("{MAPS}?watch=1&timeoutSeconds={}", i64::MAX)).await;
    assert_eq!(endless.short().await, "ADDED a");
}

#[tokio::test(start_paused = true)]
async fn initial_events_end_with_a_marked_bookmark() {
    let server = with_maps(&["a"]).await;
    // Also where a watch says nothing of where it begins.
    for query in
        ["watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", "watch=1", "watch=1&resourceVersion=0"]
    {
        let mut watch = server.watch(&format!("{MAPS}?{query}&allowWatchBookmarks=true")).await;
        assert_eq!(watch.short().await, "ADDED a");
        let end = watch.next().await.unwrap();
        assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true", "{query}");
        assert_eq!((end["type"].as_str(), end["object"]["kind"].as_str()), (Some("BOOKMARK"), Some("ConfigMap")));
    }
}

#[tokio::test(start_paused = true)]
async fn history_that_is_gone_is_said_in_the_stream() {
    let server = with_maps(&["a", "b", "c"]).await;
    server.send(&format!("GET {MAPS}"), &[], "").await;
    crate::storage::Backend::compact(&server.memory, crate::storage::Revision::new(4)).await.unwrap();
    let cold = Server::on(&server);
    let mut watch = cold.watch(&format!("{MAPS}?watch=1&resourceVersion=1")).await;
    let error = watch.next().await.unwrap();
    assert_eq!((error["type"].as_str(), error["object"]["code"].as_i64()), (Some("ERROR"), Some(410)));
    assert!(error["object"]["message"].as_str().unwrap().starts_with("too old resource version: 1 ("), "{error}");
    assert_eq!(watch.short().await, "END");
}

#[tokio::test(start_paused = true)]
async fn kubectl_gets_a_table_with_ages_and_metadata() {
    let server = with_maps(&["a"]).await;
    let accept = "accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
    let table = server.send(&format!("GET {MAPS}?limit=500"), &[accept], "").await.json();
    assert_eq!((table["kind"].as_str(), table["apiVersion"].as_str()), (Some("Table"), Some("meta.k8s.io/v1")));
    let names: Vec<_> = table["columnDefinitions"].as_array().unwrap().iter().map(|column| &column["name"]).collect();
    assert_eq!(names, ["Name", "Data", "Age"]);
    assert_eq!(table["rows"][0]["cells"], serde_json::json!(["a", 1, "0s"]));
    let object = &table["rows"][0]["object"];
    assert_eq!(
        (object["kind"].as_str(), object["metadata"]["name"].as_str()),
        (Some("PartialObjectMetadata"), Some("a"))
    );
    assert_eq!(object.get("data"), None);
    let bad = server.send(&format!("GET {MAPS}?includeObject=x"), &[accept], "").await;
    assert_eq!(bad.code, 400);
}

#[tokio::test(start_paused = true)]
async fn rows_are_made_of_what_is_stored_and_come_in_upstreams_order() {
    const ACCEPT: &str = "accept: application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
    let server = Server::new();
    let cells = async |url: &str| {
        let table = server.send(&format!("GET {url}"), &[ACCEPT], "").await.json();
        table["rows"].as_array().unwrap().iter().map(|row| row["cells"].clone()).collect::<Vec<_>>()
    };
    let scaler = "{metadata: {name: a}, spec: {maxReplicas: 3, targetCPUUtilizationPercentage: 50,
                   scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}";
    for version in ["v1", "v2"] {
        let url = format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
        if version == "v1" {
            assert_eq!(server.yaml(&format!("POST {url}"), scaler).await.code, 201);
        }
        assert_eq!(cells(&url).await[0][2], "cpu: <unknown>/50%", "{version}");
    }
    let event =
        "{metadata: {name: a}, involvedObject: {kind: Pod, name: p, namespace: default}, reason: R, type: Normal}";
    assert_eq!(server.yaml("POST /api/v1/namespaces/default/events", event).await.code, 201);
    assert_eq!(cells("/apis/events.k8s.io/v1/events").await[0][3], "pod/p");

    const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
    for (name, precedence) in [("a", 900), ("b", 20), ("c", 900), ("d", 100)] {
        let schema = format!(
            "{{metadata: {{name: {name}}}, spec: {{matchingPrecedence: {precedence}, priorityLevelConfiguration: {{name: exempt}}}}}}"
        );
        assert_eq!(server.yaml(&format!("POST {SCHEMAS}"), &schema).await.code, 201);
    }
    let names: Vec<_> = cells(SCHEMAS).await.into_iter().map(|row| row[0].clone()).collect();
    assert_eq!(names, ["b", "d", "a", "c"]);
}

#[tokio::test(start_paused = true)]
async fn objects_come_and_go_in_every_form() {
    let server = with_maps(&["a"]).await;
    let sealed = server.begin(&format!("GET {MAPS}/a"), &["accept: application/vnd.kubernetes.protobuf"], "").await.0;
    assert_eq!(sealed.headers()["content-type"], "application/vnd.kubernetes.protobuf");
    let sealed = axum::body::to_bytes(sealed.into_body(), usize::MAX).await.unwrap();
    let form = fairlead_api::body::Form::Protobuf;
    let object = fairlead_api::body::decode(&sealed, form, None, fairlead_api::json::Unknown::Report).unwrap().object;
    assert_eq!((object.name(), object.resource_version()), ("a", "2"));
    let yaml = server.send(&format!("GET {MAPS}/a"), &["accept: application/yaml"], "").await;
    assert!(yaml.text.starts_with("apiVersion: v1\ndata:\n  x: one\n"), "{}", yaml.text);
    let list = server.begin(&format!("GET {MAPS}"), &["accept: application/vnd.kubernetes.protobuf"], "").await.0;
    let list = axum::body::to_bytes(list.into_body(), usize::MAX).await.unwrap();
    let list = fairlead_api::body::decode(&list, form, None, fairlead_api::json::Unknown::Report).unwrap().object;
    assert_eq!(list.kind.kind, "ConfigMapList");
    assert_eq!(list.fields.get("items").unwrap().as_list().unwrap().len(), 1);
    let metadata = "accept: application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
    let list = server.send(&format!("GET {MAPS}"), &[metadata], "").await.json();
    assert_eq!((list["kind"].as_str(), list["items"][0].get("data")), (Some("PartialObjectMetadataList"), None));
}

#[tokio::test(start_paused = true)]
async fn what_makes_no_sense_is_refused_in_upstreams_words() {
    let server = with_maps(&["a"]).await;
    let bodies = |body: &str| body.to_owned();
    for (request, body, code, message) in [
        (format!("GET {MAPS}/zz"), bodies(""), 404, "configmaps \"zz\" not found"),
        ("GET /api/v1/foos".into(), bodies(""), 404, "the server could not find the requested resource"),
        (
            "DELETE /api/v1/namespaces".into(),
            bodies(""),
            405,
            "the server does not allow this method on the requested resource",
        ),
        (
            "POST /api/v1/configmaps".into(),
            bodies("{}"),
            405,
            "the server does not allow this method on the requested resource",
        ),
        (format!("POST {MAPS}"), bodies("{metadata: {name: a}}"), 409, "configmaps \"a\" already exists"),
        (
            format!("POST {MAPS}"),
            bodies("{metadata: {name: b, namespace: other}}"),
            400,
            "the namespace of the provided object does not match the namespace sent on the request",
        ),
        (
            format!("PUT {MAPS}/a"),
            bodies("{metadata: {name: b}}"),
            400,
            "the name of the object (b) does not match the name on the URL (a)",
        ),
        (
            format!("POST {MAPS}"),
            bodies("{kind: Pod, apiVersion: v1, metadata: {name: b}}"),
            400,
            "Pod in version \"v1\" cannot be handled as a ConfigMap: converting (v1.Pod) to (core.ConfigMap): unknown conversion",
        ),
        (
            format!("POST {MAPS}"),
            bodies("{metadata: {name: b, resourceVersion: '7'}}"),
            500,
            "resourceVersion should not be set on objects to be created",
        ),
        (
            format!("GET {MAPS}?resourceVersion=99&resourceVersionMatch=NotOlderThan"),
            bodies(""),
            504,
            "Timeout: Too large resource version: 99, current: 2",
        ),
    ] {
        let answer = server.yaml(&request, &body).await;
        assert_eq!((answer.code, answer.json()["message"].as_str()), (code, Some(message)), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_are_warned_of_or_refused_as_asked() {
    let server = Server::new();
    let post =
        |query: &str, name: &str| (format!("POST {MAPS}{query}"), format!("{{metadata: {{name: {name}}}, foo: 1}}"));
    let (request, body) = post("", "a");
    let warned = server.yaml(&request, &body).await;
    assert_eq!((warned.code, warned.warnings), (201, vec!["unknown field \"foo\"".to_owned()]));
    let (request, body) = post("?fieldValidation=Ignore", "b");
    assert_eq!(server.yaml(&request, &body).await.warnings.len(), 0);
    let (request, body) = post("?fieldValidation=Strict", "c");
    let refused = server.yaml(&request, &body).await;
    assert_eq!(refused.code, 400);
    assert!(refused.text.contains("strict decoding error: unknown field"), "{}", refused.text);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_says_what_would_be_and_stores_nothing() {
    let server = with_maps(&["a"]).await;
    let created = server.yaml(&format!("POST {MAPS}?dryRun=All"), "{metadata: {name: b}}").await;
    assert_eq!((created.code, created.json()["metadata"].get("resourceVersion")), (201, None));
    let updated = server.yaml(&format!("PUT {MAPS}/a?dryRun=All"), "{metadata: {name: a}, data: {x: z}}").await;
    assert_eq!((updated.code, updated.json()["data"]["x"].as_str()), (200, Some("z")));
    assert_eq!(server.send(&format!("DELETE {MAPS}/a?dryRun=All"), &[], "").await.code, 200);
    let all = server.send(&format!("GET {MAPS}"), &[], "").await.json();
    assert_eq!((all["items"].as_array().unwrap().len(), all["items"][0]["data"]["x"].as_str()), (1, Some("one")));
}

#[tokio::test(start_paused = true)]
async fn finalizers_hold_an_object_until_the_last_one_is_gone() {
    let server = Server::new();
    server.yaml(&format!("POST {MAPS}"), "{metadata: {name: a, finalizers: [x/y]}}").await;
    let held = server.send(&format!("DELETE {MAPS}/a"), &[], "").await;
    assert!(held.json()["metadata"]["deletionTimestamp"].is_string(), "{}", held.text);
    let freed = held.text.replace(r#""finalizers":["x/y"],"#, "").replace(r#","finalizers":["x/y"]"#, "");
    assert_eq!(server.send(&format!("PUT {MAPS}/a"), &[], &freed).await.code, 200);
    assert_eq!(server.send(&format!("GET {MAPS}/a"), &[], "").await.code, 404);
}

#[tokio::test(start_paused = true)]
async fn a_collection_is_deleted_by_selector() {
    let server = with_maps(&["a", "b", "c"]).await;
    let gone = server.send(&format!("DELETE {MAPS}?labelSelector=letter+in+(a,b)"), &[], "").await;
    assert_eq!((gone.code, gone.json()["items"].as_array().unwrap().len()), (200, 2));
    let left = server.send(&format!("GET {MAPS}"), &[], "").await.json();
    assert_eq!(left["items"][0]["metadata"]["name"], "c");
}

#[tokio::test(start_paused = true)]
async fn a_url_may_say_which_life_and_state_of_an_object_is_to_end() {
    let server = with_maps(&["a"]).await;
    let is = server.send(&format!("GET {MAPS}/a"), &[], "").await.json();
    let (uid, version) = (is["metadata"]["uid"].as_str().unwrap(), is["metadata"]["resourceVersion"].as_str().unwrap());
    for (query, said) in [
        ("/a?uid=x", "the UID in the precondition (x) does not match the UID in record"),
        ("/a?resourceVersion=1", "the ResourceVersion in the precondition (1) does not match"),
        (&format!("/a?uid={uid}&resourceVersion=1"), "the ResourceVersion in the precondition (1) does not match"),
        ("?uid=x", "the UID in the precondition (x) does not match the UID in record"),
    ] {
        let refused = server.send(&format!("DELETE {MAPS}{query}"), &[], "").await;
        assert_eq!(refused.code, 409, "{query} {}", refused.text);
        assert!(refused.text.contains(said), "{query} {}", refused.text);
    }
    let gone = server.send(&format!("DELETE {MAPS}/a?uid={uid}&resourceVersion={version}"), &[], "").await;
    assert_eq!(gone.code, 200, "{}", gone.text);
}

#[tokio::test(start_paused = true)]
async fn priority_classes_of_the_system_are_not_deleted() {
    const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
    let server = Server::new();
    for (name, value) in [("system-node-critical", 2_000_001_000), ("mine", 5)] {
        let class = format!("{{metadata: {{name: {name}}}, value: {value}}}");
        assert_eq!(server.yaml(&format!("POST {CLASSES}"), &class).await.code, 201, "{name}");
    }
    let refused = server.send(&format!("DELETE {CLASSES}/system-node-critical"), &[], "").await;
    let said = "priorityclasses.scheduling.k8s.io \"system-node-critical\" is forbidden: this is a system priority class and \
                cannot be deleted";
    assert_eq!((refused.code, refused.json()["message"].as_str()), (403, Some(said)));
    assert_eq!(server.send(&format!("GET {CLASSES}/system-node-critical"), &[], "").await.code, 200);
    assert_eq!(server.send(&format!("DELETE {CLASSES}/mine"), &[], "").await.code, 200);
}

#[tokio::test(start_paused = true)]
async fn who_deletes_a_job_hears_that_its_pods_stay_unless_he_says_what_becomes_of_them() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let server = Server::new();
    let job =
        "{metadata: {name: a}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}";
    let created = server.yaml(&format!("POST {JOBS}"), job).await;
    assert_eq!(created.code, 201, "{}", created.text);
    let said = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set \
                propagationPolicy=Orphan to suppress this warning";
    for (request, body, expected) in [
        ("/a?dryRun=All", "", &[said][..]),
        ("?dryRun=All", "", &[said]),
        ("/a?dryRun=All&propagationPolicy=Orphan", "", &[]),
        ("?dryRun=All&propagationPolicy=Background", "", &[]),
        ("/a", "{kind: DeleteOptions, apiVersion: v1, orphanDependents: true, dryRun: [All]}", &[]),
        ("/a", "{kind: DeleteOptions, apiVersion: v1, gracePeriodSeconds: 0}", &[said]),
    ] {
        let deleted = server.yaml(&format!("DELETE {JOBS}{request}"), body).await;
        assert_eq!(deleted.code, 200, "{request} {}", deleted.text);
        assert_eq!(deleted.warnings, expected, "{request} {body}");
    }
}

/// Notes where each write is reviewed to be.
#[derive(Debug, Default)]
struct Places(Mutex<Vec<String>>);

impl Places {
    fn note(&self, when: &str, review: &Review) {
        let (namespace, name) = (&review.namespace, &review.name);
        self.0.lock().unwrap().push(format!("{when} {} {namespace}/{name}", review.operation.word()));
    }
}

#[async_trait]
impl Plugin for Places {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        self.note("admit", review);
        Ok(())
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        self.note("validate", review);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_is_reviewed_as_being_in_itself() {
    let places = Arc::new(Places::default());
    let server = Server::reviewed(|_| vec![Arc::clone(&places) as Arc<dyn Plugin>]);
    assert_eq!(server.yaml("POST /api/v1/namespaces", "{metadata: {name: team}}").await.code, 201);
    assert_eq!(server.yaml("POST /api/v1/nodes", "{metadata: {name: one}}").await.code, 201);
    assert_eq!(server.send("DELETE /api/v1/namespaces/team", &[], "").await.code, 200);
    let expected = [
        "admit CREATE team/team",
        "validate CREATE team/team",
        "admit CREATE /one",
        "validate CREATE /one",
        "admit DELETE team/team",
        "validate DELETE team/team",
    ];
    assert_eq!(*places.0.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_ends_when_it_is_empty() {
    let server = Server::new();
    let created =
        server.yaml("POST /api/v1/namespaces", "{metadata: {name: team}, spec: {finalizers: [kubernetes]}}").await;
    assert_eq!(created.code, 201, "{}", created.text);
    let ending = server.send("DELETE /api/v1/namespaces/team", &[], "").await;
    assert_eq!(ending.json()["status"]["phase"], "Terminating", "{}", ending.text);
    let emptied = ending.text.replace(r#""finalizers":["kubernetes"]"#, r#""finalizers":[]"#);
    let last = server.send("PUT /api/v1/namespaces/team/finalize", &[], &emptied).await;
    assert_eq!(last.code, 200, "{}", last.text);
    assert_eq!(server.send("GET /api/v1/namespaces/team", &[], "").await.code, 404);
}
