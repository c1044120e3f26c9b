//! Definitions come, change and go while a server runs.

use serde_json::{Value, json};

use crate::endpoints::testing::{Answer, Server};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const FOOS: &str = "/apis/a.b/v1/namespaces/default/foos";

/// A definition whose versions have `color` in common.
fn definition(plural: &str, kind: &str, conversion: &str) -> String {
    let version = |name: &str, others: &str, fields: &str, selectable: &str| {
        format!(
            "- name: {name}
    served: true
    subresources: {{status: {{}}}}
    {selectable}
    schema: {{openAPIV3Schema: {{type: object, properties: {{
      spec: {{type: object, properties: {{color: {{type: string}}{fields}}}}},
      status: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}}}
    {others}"
        )
    };
    let new = version(
        "v1",
        "storage: true",
        ", size: {type: integer, default: 3}",
        "selectableFields: [{jsonPath: .spec.color}]",
    );
    let old = version("v1beta1", "storage: false\n    deprecated: true", "", "");
    format!(
        "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: {plural}.a.b}}
spec:
  group: a.b
  scope: Namespaced
  names: {{plural: {plural}, kind: {kind}}}
  conversion: {conversion}
  versions:
  {new}
  {old}
"
    )
}

fn foo(version: &str, name: &str, spec: &str) -> String {
    format!("{{apiVersion: a.b/{version}, kind: Foo, metadata: {{name: {name}}}, spec: {spec}}}")
}

fn said(answer: &Answer) -> (u16, String) {
    (answer.code, answer.json()["message"].as_str().unwrap_or_default().to_owned())
}

async fn get(server: &Server, url: &str) -> Value {
    server.send(&format!("GET {url}"), &[], "").await.json()
}

/// `True` or `False` for each condition.
fn conditions(definition: &Value) -> Vec<String> {
    let conditions = definition["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let told = |each: &Value| format!("{}={}", each["type"].as_str().unwrap(), each["reason"].as_str().unwrap());
    conditions.iter().map(told).collect()
}

#[tokio::test(start_paused = true)]
async fn versions_show_the_same_objects() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    assert_eq!(server.send(&format!("GET {FOOS}"), &[], "").await.code, 404);
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;

    let old = FOOS.replace("v1", "v1beta1");
    let created = server.yaml(&format!("POST {old}"), &foo("v1beta1", "x", "{color: red}")).await;
    assert_eq!((created.code, created.json()["spec"].clone()), (201, json!({"color": "red"})));
    assert_eq!(created.warnings, ["a.b/v1beta1 Foo is deprecated; use a.b/v1 Foo"]);
    let new = get(&server, &format!("{FOOS}/x")).await;
    assert_eq!((&new["apiVersion"], &new["spec"]), (&json!("a.b/v1"), &json!({"color": "red", "size": 3})));

    for (selector, count) in [("spec.color%3Dred", 1), ("spec.color%3Dblue", 0), ("spec.color!%3Dblue", 1)] {
        let list = get(&server, &format!("{FOOS}?fieldSelector={selector}")).await;
        assert_eq!(list["items"].as_array().unwrap().len(), count, "{selector}");
    }
    let crd = get(&server, &format!("{DEFINITIONS}/foos.a.b")).await;
    assert_eq!(crd["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(crd["status"]["acceptedNames"]["listKind"], json!("FooList"));
    assert_eq!(conditions(&crd), ["NamesAccepted=NoConflicts", "Established=InitialNamesAccepted"]);
}

#[tokio::test(start_paused = true)]
async fn what_one_apiserver_has_established_another_one_serves_as_soon_as_it_is_asked() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    let other = Server::on(&server);
    let get = format!("GET {FOOS}");
    let late = async {
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        other.follow_definitions()
    };
    let (answer, _definitions) = tokio::join!(other.send(&get, &[], ""), late);
    assert_eq!(answer.code, 200, "{}", answer.text);
    for unknown in ["/apis/a.b/v1/bars", "/apis/a.b/v2/foos", "/apis/b.c/v1/foos"] {
        assert_eq!(other.send(&format!("GET {unknown}"), &[], "").await.code, 404, "{unknown}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_are_told_or_refused() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    let body = r#"{"apiVersion":"a.b/v1","kind":"Foo","metadata":{"name":"x"},"spec":{"color":"a","color":"b","x":1}}"#;
    let (post, json) = (format!("POST {FOOS}"), ["content-type: application/json"]);
    let strict = server.send(&format!("{post}?fieldValidation=Strict"), &json, body).await;
    let expected = "Foo in version \"v1\" cannot be handled as a Foo: strict decoding error: duplicate field \"spec.color\", unknown \
                    field \"spec.x\"";
    assert_eq!(said(&strict), (400, expected.to_owned()));
    let warned = server.send(&post, &json, body).await;
    assert_eq!((warned.code, &warned.json()["spec"]), (201, &json!({"color": "b", "size": 3})));
    assert_eq!(warned.warnings, ["duplicate field \"spec.color\"", "unknown field \"spec.x\""]);

    let merge = ["content-type: application/merge-patch+json"];
    let patched = server.send(&format!("PATCH {FOOS}/x"), &merge, r#"{"spec":{"y":1,"size":null}}"#).await;
    assert_eq!((patched.code, &patched.json()["spec"]), (200, &json!({"color": "b", "size": 3})));
    assert_eq!(patched.warnings, ["unknown field \"spec.y\""]);

    for (body, expected) in [
        (
            r#"{"apiVersion":"a.b/v1","kind":"Bar","metadata":{"name":"z"}}"#,
            (422, "Foo.a.b \"z\" is invalid: kind: Invalid value: \"Bar\": must be Foo"),
        ),
        (
            r#"{"apiVersion":"a.b/v2","kind":"Foo","metadata":{"name":"z"}}"#,
            (400, "the API version in the data (a.b/v2) does not match the expected API version (a.b/v1)"),
        ),
        (
            r#"{"apiVersion":"a.b/v1","kind":"Foo","metadata":{"name":"z"},"spec":{"color":1}}"#,
            (
                422,
                "Foo.a.b \"z\" is invalid: spec.color: Invalid value: \"integer\": spec.color in body must be of type string: \"integer\"",
            ),
        ),
    ] {
        let answer = server.send(&post, &json, body).await;
        assert_eq!(said(&answer), (expected.0, expected.1.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_changed_schema_changes_what_is_read() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    server.yaml(&format!("POST {FOOS}"), &foo("v1", "x", "{color: red, size: 1}")).await;
    let mut watch = server.watch(&format!("{FOOS}?watch=1&resourceVersion=0")).await;
    assert_eq!(watch.short().await, "ADDED x");

    let changed = definition("foos", "Foo", "{strategy: None}")
        .replace("size: {type: integer, default: 3}", "shape: {type: string, default: round}");
    let version = get(&server, &format!("{DEFINITIONS}/foos.a.b")).await["metadata"]["resourceVersion"].clone();
    let changed = changed.replace("{name: foos.a.b}", &format!("{{name: foos.a.b, resourceVersion: {version}}}"));
    let put = server.yaml(&format!("PUT {DEFINITIONS}/foos.a.b"), &changed).await;
    assert_eq!(put.code, 200, "{}", put.text);
    // Clients come back when the resource has changed.
    assert_eq!(watch.short().await, "END");
    assert_eq!(get(&server, &format!("{FOOS}/x")).await["spec"], json!({"color": "red", "shape": "round"}));
}

#[tokio::test(start_paused = true)]
async fn what_was_good_once_may_stay_and_may_not_come() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    server.yaml(&format!("POST {FOOS}"), &foo("v1", "x", "{color: purple}")).await;
    let mut watch = server.watch(&format!("{FOOS}?watch=1")).await;
    assert_eq!(watch.short().await, "ADDED x");
    let version = get(&server, &format!("{DEFINITIONS}/foos.a.b")).await["metadata"]["resourceVersion"].clone();
    let strict = definition("foos", "Foo", "{strategy: None}")
        .replace("color: {type: string}", "color: {type: string, maxLength: 4}")
        .replace("{name: foos.a.b}", &format!("{{name: foos.a.b, resourceVersion: {version}}}"));
    assert_eq!(server.yaml(&format!("PUT {DEFINITIONS}/foos.a.b"), &strict).await.code, 200);
    assert_eq!(watch.short().await, "END");

    let merge = ["content-type: application/merge-patch+json"];
    let patch = async |body: &str| said(&server.send(&format!("PATCH {FOOS}/x"), &merge, body).await);
    assert_eq!(patch(r#"{"spec":{"size":5}}"#).await.0, 200);
    let (code, message) = patch(r#"{"spec":{"color":"orange"}}"#).await;
    assert!(code == 422 && message.ends_with("spec.color: Too long: may not be more than 4 bytes"), "{code} {message}");
}

#[tokio::test(start_paused = true)]
async fn what_is_applied_stays_though_another_version_has_no_such_field() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    let apply = async |version: &str, manager: &str, fields: &str| {
        let url = format!("PATCH {}/x?fieldManager={manager}", FOOS.replace("/v1/", &format!("/{version}/")));
        let body = format!("{{apiVersion: a.b/{version}, kind: Foo, {fields}}}");
        let applied = server.send(&url, &["content-type: application/apply-patch+yaml"], &body).await;
        assert!(applied.code < 300, "{}", applied.text);
        applied.json()
    };
    apply("v1", "new", "metadata: {name: x, labels: {a: b}}, spec: {size: 5}").await;
    apply("v1beta1", "old", "metadata: {name: x}, spec: {color: red}").await;
    // The first one gives up its label, so that it is looked at who owns what.
    let applied = apply("v1", "new", "metadata: {name: x}, spec: {size: 6}").await;
    assert_eq!((&applied["spec"], &applied["metadata"]["labels"]), (&json!({"color": "red", "size": 6}), &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn objects_go_before_their_definition() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    let held = foo("v1", "held", "{}").replace("{name: held}", "{name: held, finalizers: [a.b/c]}");
    for body in [&foo("v1", "free", "{}"), &held] {
        assert_eq!(server.yaml(&format!("POST {FOOS}"), body).await.code, 201);
    }
    let mut foos = server.watch(&format!("{FOOS}?watch=1")).await;
    assert_eq!((foos.short().await, foos.short().await), ("ADDED free".to_owned(), "ADDED held".to_owned()));
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    assert_eq!(definitions.short().await, "ADDED foos.a.b");

    let deleted = server.send(&format!("DELETE {DEFINITIONS}/foos.a.b"), &[], "").await.json();
    assert_eq!(deleted["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));
    assert_eq!(conditions(&deleted)[2], "Terminating=InstanceDeletionPending");
    assert_eq!((foos.short().await, foos.short().await), ("DELETED free".to_owned(), "MODIFIED held".to_owned()));

    let refused = server.yaml(&format!("POST {FOOS}"), &foo("v1", "late", "{}")).await;
    let expected = "create not allowed while custom resource definition is terminating";
    assert_eq!(said(&refused), (403, format!("foos.a.b is forbidden: {expected}")));
    let resources = get(&server, "/apis/a.b/v1").await;
    assert_eq!(
        resources["resources"][0]["verbs"],
        json!(["delete", "deletecollection", "get", "list", "patch", "update", "watch"])
    );

    let merge = ["content-type: application/merge-patch+json"];
    let freed = server.send(&format!("PATCH {FOOS}/held"), &merge, r#"{"metadata":{"finalizers":null}}"#).await;
    assert_eq!(freed.code, 200, "{}", freed.text);
    while definitions.short().await != "DELETED foos.a.b" {}
    assert_eq!(foos.short().await, "DELETED held");
    assert_eq!(foos.short().await, "END");
    assert_eq!(server.send(&format!("GET {FOOS}"), &[], "").await.code, 404);
}

#[tokio::test(start_paused = true)]
async fn a_forced_crd_deletion_ends_its_cleanup() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    let settle = || tokio::time::sleep(std::time::Duration::from_secs(120));
    let mut tasks = Vec::new();
    for name in ["first", "second", "third"] {
        server.define(&definition("foos", "Foo", "{strategy: None}")).await;
        let held = foo("v1", "held", "{}").replace("{name: held}", &format!("{{name: {name}, finalizers: [a.b/c]}}"));
        assert_eq!(server.yaml(&format!("POST {FOOS}"), &held).await.code, 201);
        settle().await;
        assert_eq!(get(&server, &format!("{FOOS}/{name}")).await["metadata"]["deletionTimestamp"], Value::Null);
        server.send(&format!("DELETE {DEFINITIONS}/foos.a.b"), &[], "").await;
        settle().await;
        let (merge, release) = (["content-type: application/merge-patch+json"], r#"{"metadata":{"finalizers":null}}"#);
        assert_eq!(server.send(&format!("PATCH {DEFINITIONS}/foos.a.b"), &merge, release).await.code, 200);
        settle().await;
        tasks.push(tokio::runtime::Handle::current().metrics().num_alive_tasks());
    }
    assert_eq!(tasks[1], tasks[2]);
}

#[tokio::test(start_paused = true)]
async fn a_name_is_had_by_one_and_then_by_the_next() {
    let server = Server::new();
    let _definitions = server.follow_definitions();
    server.define(&definition("foos", "Foo", "{strategy: None}")).await;
    let second = definition("bars", "Foo", "{strategy: None}");
    assert_eq!(server.yaml(&format!("POST {DEFINITIONS}"), &second).await.code, 201);
    let mut watch = server.watch(&format!("{DEFINITIONS}?watch=1&fieldSelector=metadata.name%3Dbars.a.b")).await;
    let mut seen = Vec::new();
    while seen.is_empty() {
        seen = conditions(&watch.next().await.unwrap()["object"]);
    }
    assert_eq!(seen, ["NamesAccepted=ListKindConflict", "Established=NotAccepted"]);
    assert_eq!(server.send("GET /apis/a.b/v1/namespaces/default/bars", &[], "").await.code, 404);

    server.send(&format!("DELETE {DEFINITIONS}/foos.a.b"), &[], "").await;
    while seen != ["NamesAccepted=NoConflicts", "Established=InitialNamesAccepted"] {
        seen = conditions(&watch.next().await.unwrap()["object"]);
    }
    assert_eq!(server.send("GET /apis/a.b/v1/namespaces/default/bars", &[], "").await.code, 200);
}

#[tokio::test(start_paused = true)]
async fn rules_are_read_when_they_are_defined() {
    let server = Server::new();
    let rule = |rule: &str| {
        let with = format!("spec: {{type: object, x-kubernetes-validations: [{{rule: '{rule}'}}],");
        definition("foos", "Foo", "{strategy: None}").replacen("spec: {type: object,", &with, 1)
    };
    let (code, message) = said(&server.yaml(&format!("POST {DEFINITIONS}"), &rule("self.colour == \"red\"")).await);
    assert_eq!(code, 422);
    assert!(message.contains("compilation failed: ERROR: <input>:1:5: undefined field 'colour'"), "{message}");
    let (code, message) = said(&server.yaml(&format!("POST {DEFINITIONS}"), &rule("self.color")).await);
    assert!(code == 422 && message.contains("cel expression must evaluate to a bool"), "{code} {message}");
    assert_eq!(server.yaml(&format!("POST {DEFINITIONS}"), &rule("self.color != \"red\"")).await.code, 201);
}
