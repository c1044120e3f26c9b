//! Small requests with many faults get short responses, and large ones take turns at the memory.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::status::Status;
use futures::future::join_all;

use crate::admission::{Plugin, Review};
use crate::endpoints::testing::Server;

const JSON: [&str; 1] = ["content-type: application/json"];
const BAGS: &str = "POST /apis/x.io/v1/bags";

/// A CRD whose objects have these properties.
pub(super) fn bags(properties: &str) -> String {
    let version = format!(
        "{{name: v1, served: true, storage: true, schema: {{openAPIV3Schema: {{type: object, properties: {properties}}}}}}}"
    );
    format!(
        "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {{name: bags.x.io}}, \
         spec: {{group: x.io, scope: Cluster, names: {{plural: bags, kind: Bag}}, versions: [{version}]}}}}"
    )
}

fn bag(spec: &str) -> String {
    format!(r#"{{"apiVersion":"x.io/v1","kind":"Bag","metadata":{{"name":"a"}},"spec":{spec}}}"#)
}

/// Denies every write after a minute, as a slow webhook would.
#[derive(Debug)]
struct Slow;

#[async_trait]
impl Plugin for Slow {
    async fn admit(&self, _: &mut Review) -> Result<(), Status> {
        tokio::time::sleep(Duration::from_secs(60)).await;
        Err(Status::bad_request("denied"))
    }
}

#[tokio::test(start_paused = true)]
async fn only_bodies_of_many_values_wait_for_a_slow_one_and_only_those_of_its_resource() {
    let server = Server::reviewed(|_| vec![Arc::new(Slow)]);
    let object = |values: usize, text: &str| {
        let finalizers = vec![r#""a""#; values].join(",");
        format!(r#"{{"metadata":{{"name":"a","finalizers":[{finalizers}],"annotations":{{"a":"{text}"}}}}}}"#)
    };
    // With so many commas it could hold all values of its resource. It keeps 5,000 of them.
    let many = object(5_000, &",".repeat(2 << 20));
    let medium = object(5_000, "");
    let long = object(1, &"x".repeat(2 << 20));
    let requests = [
        ("configmaps", &many, 400),
        ("configmaps", &many, 429),
        ("configmaps", &long, 400),
        ("secrets", &many, 400),
        ("secrets", &medium, 400),
    ];
    let responses = requests.map(async |(resource, body, _)| {
        server.send(&format!("POST /api/v1/namespaces/default/{resource}"), &JSON, body).await.code
    });
    assert_eq!(join_all(responses).await, requests.map(|(_, _, code)| code));
}

#[tokio::test(start_paused = true)]
async fn defaults_may_not_grow_an_object_beyond_the_limit_of_a_body() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    let item = format!("{{type: object, properties: {{a: {{type: string, default: {}}}}}}}", "x".repeat(10_000));
    server.define(&bags(&format!("{{spec: {{type: array, items: {item}}}}}"))).await;
    let create = async |items| server.send(BAGS, &JSON, &bag(&format!("[{}]", vec!["{}"; items].join(",")))).await;
    let refused = create(400).await;
    assert!(refused.code == 400 && refused.text.contains("its defaults take more than"), "{:.300}", refused.text);
    assert_eq!(create(100).await.json()["spec"][99]["a"].as_str().map(str::len), Some(10_000));
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_below_a_long_key_are_all_pruned_and_few_are_reported() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&bags("{spec: {type: object, additionalProperties: {type: object}}}")).await;
    let (key, fields) = ("k".repeat(10_000), (0..500).map(|at| format!(r#""{at}":1"#)).collect::<Vec<_>>().join(","));
    let body = bag(&format!(r#"{{"{key}":{{{fields}}}}}"#));
    let refused = server.send(&format!("{BAGS}?fieldValidation=Strict"), &JSON, &body).await;
    assert_eq!((refused.code, refused.text.matches("unknown field").count()), (400, 7));
    assert_eq!(server.send(BAGS, &JSON, &body).await.json()["spec"][&key], serde_json::json!({}));
}

#[tokio::test(start_paused = true)]
async fn many_empty_containers_get_a_short_refusal() {
    let containers = vec!["{}"; 5_000].join(",");
    let template = format!(r#"{{"metadata":{{"labels":{{"a":"b"}}}},"spec":{{"initContainers":[{containers}]}}}}"#);
    let spec = format!(r#"{{"selector":{{"matchLabels":{{"a":"b"}}}},"template":{template}}}"#);
    let body = format!(r#"{{"metadata":{{"name":"a"}},"spec":{spec}}}"#);
    let request = "POST /apis/apps/v1/namespaces/default/deployments";
    let refused = Server::new().send(request, &["content-type: application/json"], &body).await;
    assert_eq!((refused.code, refused.json()["details"]["causes"].as_array().unwrap().len()), (422, 101));
    assert!(refused.text.contains("more errors are not shown") && refused.text.len() < 50_000, "{}", refused.text);
}

#[tokio::test(start_paused = true)]
async fn only_the_first_hundred_repeats_of_a_key_are_reported() {
    let server = Server::new();
    for (name, count, reported) in [("few", 3, 2), ("many", 5_000, 100)] {
        let body = format!("metadata: {{name: {name}}}\ndata:\n{}", "  a: b\n".repeat(count));
        let request = "POST /api/v1/namespaces/default/configmaps";
        let refused = server.yaml(&format!("{request}?fieldValidation=Strict"), &body).await;
        assert_eq!((refused.code, refused.text.matches("already set in map").count()), (400, reported));
        let created = server.yaml(request, &body).await;
        assert_eq!((created.code, created.warnings.len()), (201, reported));
    }
}
