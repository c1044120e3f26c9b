//! Custom resources that a webhook converts, in every version and by every verb.

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::endpoints::testing::{Answer, Server};
use crate::remote::mock::{self, Ca, Call, Mock};
use crate::remote::testing::{self, Server as Hook};

pub(super) const OLD: &str = "/apis/a.b/v1beta1/namespaces/default/hosts";
pub(super) const NEW: &str = "/apis/a.b/v1/namespaces/default/hosts";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/hosts.a.b";
const MERGE: [&str; 1] = ["content-type: application/merge-patch+json"];

/// `v1` has a host and a port where `v1beta1` has both in one.
pub(super) fn definition(hook: &Hook, stored: &str) -> String {
    let version = |name: &str, first: &str, fields: &str| {
        format!(
            "{{name: {name}, served: true, storage: {}, schema: {{openAPIV3Schema: {{type: object, properties: {{
              address: {{type: string}}, data: {{type: string}},
              spec: {{type: object, properties: {{{fields}}}}}}}}}}},
              selectableFields: [{{jsonPath: .spec.{first}}}],
              additionalPrinterColumns: [{{name: First, type: string, jsonPath: .spec.{first}}}]}}",
            name == stored
        )
    };
    format!(
        "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {{name: hosts.a.b}}
spec:
  group: a.b
  scope: Namespaced
  names: {{plural: hosts, kind: Host}}
  conversion: {{strategy: Webhook, webhook: {{conversionReviewVersions: [v1], clientConfig: {{url: '{}/convert', caBundle: {}}}}}}}
  versions: [{}, {}]
",
        hook.url,
        STANDARD.encode(&hook.authority),
        version("v1", "host", "host: {type: string}, port: {type: string}"),
        version("v1beta1", "hostPort", "hostPort: {type: string, maxLength: 9}"),
    )
}

/// Converts; `broken` refuses. Notes what was asked for.
pub(super) fn converted(question: &[u8], asked: &Mutex<Vec<String>>) -> String {
    let review: Value = serde_json::from_slice(question).unwrap();
    let request = &review["request"];
    let (to, mut objects) =
        (request["desiredAPIVersion"].as_str().unwrap(), request["objects"].as_array().unwrap().clone());
    asked.lock().unwrap().push(format!("{} to {to}", objects.len()));
    if objects.iter().any(|object| object["metadata"]["name"] == "broken") {
        return answer(request, json!({"status": "Failure", "message": "no way"}), &[]);
    }
    for object in &mut objects {
        let text = |name: &str| object["spec"][name].as_str().unwrap_or_default().to_owned();
        object["spec"] = match to {
            "a.b/v1" => {
                let both = text("hostPort");
                let (host, port) = both.split_once(':').unwrap_or((&both, ""));
                json!({"host": host, "port": port})
            }
            _ => json!({"hostPort": format!("{}:{}", text("host"), text("port"))}),
        };
        object["apiVersion"] = to.into();
    }
    answer(request, json!({"status": "Success"}), &objects)
}

fn answer(request: &Value, result: Value, objects: &[Value]) -> String {
    let response = json!({"uid": request["uid"], "result": result, "convertedObjects": objects});
    json!({"kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1", "response": response}).to_string()
}

fn host(name: &str, both: &str) -> String {
    format!("{{apiVersion: a.b/v1beta1, kind: Host, metadata: {{name: {name}}}, spec: {{hostPort: '{both}'}}}}")
}

fn spec(answer: &Answer) -> Value {
    assert!(answer.code < 300, "{}", answer.text);
    answer.json()["spec"].clone()
}

struct Setting {
    server: Server,
    hook: Hook,
    asked: Arc<Mutex<Vec<String>>>,
    _definitions: tokio_util::sync::DropGuard,
}

impl Setting {
    async fn new() -> Setting {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&asked);
        let hook = testing::serve(move |_, question| converted(question, &noted)).await;
        let server = Server::new();
        let definitions = server.follow_definitions();
        server.define(&definition(&hook, "v1")).await;
        Setting { server, hook, asked, _definitions: definitions }
    }

    /// Creates or changes an object in the stored version, which needs no conversion.
    async fn store(&self, name: &str, host: &str) {
        let body = format!(
            "{{apiVersion: a.b/v1, kind: Host, metadata: {{name: {name}}}, spec: {{host: {host}, port: '1'}}}}"
        );
        let apply = ["content-type: application/apply-patch+yaml"];
        spec(&self.server.send(&format!("PATCH {NEW}/{name}?fieldManager=me"), &apply, &body).await);
    }

    /// The names in a list, and its token.
    async fn names(&self, request: &str) -> (String, String) {
        let list = self.server.send(request, &[], "").await.json();
        let names: Vec<_> =
            list["items"].as_array().unwrap().iter().filter_map(|it| it["metadata"]["name"].as_str()).collect();
        (names.join(" "), list["metadata"]["continue"].as_str().unwrap().to_owned())
    }

    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }
}

#[tokio::test]
async fn every_verb_speaks_every_version() {
    let setting = Setting::new().await;
    let server = &setting.server;
    let created = server.yaml(&format!("POST {OLD}"), &host("x", "a:1")).await;
    assert_eq!((created.code, spec(&created)), (201, json!({"hostPort": "a:1"})));
    assert_eq!(spec(&server.send(&format!("GET {NEW}/x"), &[], "").await), json!({"host": "a", "port": "1"}));

    let patched = server.send(&format!("PATCH {OLD}/x"), &MERGE, r#"{"spec":{"hostPort":"b:2"}}"#).await;
    assert_eq!(spec(&patched), json!({"hostPort": "b:2"}));
    assert_eq!(spec(&server.send(&format!("GET {NEW}/x"), &[], "").await), json!({"host": "b", "port": "2"}));
    let apply = ["content-type: application/apply-patch+yaml"];
    let applied = server.send(&format!("PATCH {OLD}/x?fieldManager=me&force=true"), &apply, &host("x", "c:3")).await;
    assert_eq!(spec(&applied), json!({"hostPort": "c:3"}));
    let version = applied.json()["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
    let whole = host("x", "d:4").replace("{name: x}", &format!("{{name: x, resourceVersion: '{version}'}}"));
    assert_eq!(spec(&server.yaml(&format!("PUT {OLD}/x"), &whole).await), json!({"hostPort": "d:4"}));

    let table = ["accept: application/json;as=Table;v=v1;g=meta.k8s.io"];
    let table = server.send(&format!("GET {OLD}"), &table, "").await.json();
    assert_eq!(table["rows"][0]["cells"], json!(["x", "d:4"]));
    let mut watch = server.watch(&format!("{OLD}?watch=1")).await;
    assert_eq!(watch.next().await.unwrap()["object"]["spec"], json!({"hostPort": "d:4"}));
}

#[tokio::test]
async fn a_list_is_converted_in_one_question_and_bad_objects_are_judged_in_their_own_version() {
    let setting = Setting::new().await;
    let server = &setting.server;
    for name in ["x", "w", "z"] {
        setting.store(name, "a").await;
    }
    setting.asked();
    let list = server.send(&format!("GET {OLD}"), &[], "").await.json();
    assert_eq!(
        list["items"].as_array().unwrap().iter().map(|item| &item["apiVersion"]).collect::<Vec<_>>(),
        ["a.b/v1beta1"; 3]
    );
    assert_eq!(setting.asked(), ["3 to a.b/v1beta1"]);

    let long = server.yaml(&format!("POST {OLD}"), &host("long", "abcdefgh:1")).await;
    let said = long.json()["message"].as_str().unwrap().to_owned();
    assert!(long.code == 422 && said.contains("spec.hostPort: Too long: may not be more than 9 bytes"), "{said}");
}

#[tokio::test]
async fn an_object_is_not_converted_to_its_own_version_whatever_its_fields_are_called() {
    let setting = Setting::new().await;
    for field in ["address", "data"] {
        let body =
            format!("{{apiVersion: a.b/v1, kind: Host, metadata: {{name: {field}}}, {field}: x, spec: {{host: a}}}}");
        assert_eq!(spec(&setting.server.yaml(&format!("POST {NEW}"), &body).await), json!({"host": "a"}));
        let old = setting.server.send(&format!("GET {OLD}/{field}"), &[], "").await;
        assert_eq!((spec(&old), &old.json()[field]), (json!({"hostPort": "a:"}), &json!("x")));
        assert_eq!(setting.asked(), ["1 to a.b/v1beta1"]);
    }
}

#[tokio::test]
async fn what_the_webhook_says_is_what_clients_hear() {
    let setting = Setting::new().await;
    let refused = setting.server.yaml(&format!("POST {OLD}"), &host("broken", "a:1")).await;
    let said = "conversion webhook for a.b/v1beta1, Kind=Host failed: no way";
    assert_eq!((refused.code, refused.json()["message"].as_str()), (500, Some(said)));
}

#[tokio::test]
async fn objects_of_an_earlier_storage_version_are_converted_when_they_are_read() {
    let setting = Setting::new().await;
    let server = &setting.server;
    assert_eq!(server.yaml(&format!("POST {OLD}"), &host("x", "a:1")).await.code, 201);
    let mut watch = server.watch(&format!("{NEW}?watch=1")).await;
    assert_eq!(watch.short().await, "ADDED x");
    let version =
        server.send(&format!("GET {DEFINITION}"), &[], "").await.json()["metadata"]["resourceVersion"].clone();
    let changed = definition(&setting.hook, "v1beta1");
    let changed = changed.replace("{name: hosts.a.b}", &format!("{{name: hosts.a.b, resourceVersion: {version}}}"));
    let put = server.yaml(&format!("PUT {DEFINITION}"), &changed).await;
    assert_eq!(put.code, 200, "{}", put.text);
    assert_eq!(watch.short().await, "END");

    assert_eq!(spec(&server.send(&format!("GET {NEW}/x"), &[], "").await), json!({"host": "a", "port": "1"}));
    assert_eq!(spec(&server.send(&format!("GET {OLD}/x"), &[], "").await), json!({"hostPort": "a:1"}));
    let patched = server.send(&format!("PATCH {NEW}/x"), &MERGE, r#"{"spec":{"port":"2"}}"#).await;
    assert_eq!(spec(&patched), json!({"host": "a", "port": "2"}));
    assert_eq!(spec(&server.send(&format!("GET {OLD}/x"), &[], "").await), json!({"hostPort": "a:2"}));
}

#[tokio::test]
async fn a_list_may_be_longer_than_an_answer_of_the_webhook() {
    let setting = Setting::new().await;
    let long = format!("metadata: {{annotations: {{long: {}}}, ", "a".repeat(250 << 10));
    for number in 0..20 {
        let body = host(&format!("x{number}"), "a:1").replace("metadata: {", &long);
        let body = body.replace("v1beta1", "v1").replace("hostPort", "host");
        assert_eq!(setting.server.yaml(&format!("POST {NEW}"), &body).await.code, 201);
    }
    let list = setting.server.send(&format!("GET {OLD}"), &[], "").await;
    assert_eq!((list.code, list.json()["items"].as_array().map(Vec::len)), (200, Some(20)));
}

#[tokio::test]
async fn a_table_in_the_version_in_which_objects_lie_asks_nobody() {
    let setting = Setting::new().await;
    let server = &setting.server;
    for number in 0..20 {
        assert_eq!(server.yaml(&format!("POST {OLD}"), &host(&format!("x{number}"), "a:1")).await.code, 201);
    }
    let mut watch = server.watch(&format!("{NEW}?watch=1")).await;
    let version =
        server.send(&format!("GET {DEFINITION}"), &[], "").await.json()["metadata"]["resourceVersion"].clone();
    let changed = definition(&setting.hook, "v1beta1")
        .replace("{name: hosts.a.b}", &format!("{{name: hosts.a.b, resourceVersion: {version}}}"));
    assert_eq!(server.yaml(&format!("PUT {DEFINITION}"), &changed).await.code, 200);
    while watch.short().await != "END" {}
    setting.asked();
    let table = ["accept: application/json;as=Table;v=v1;g=meta.k8s.io"];
    let table = server.send(&format!("GET {NEW}"), &table, "").await;
    assert_eq!((table.code, table.json()["rows"].as_array().map(Vec::len)), (200, Some(20)));
    assert!(setting.asked().is_empty());
}

#[tokio::test]
async fn selectors_see_the_requested_version() {
    let setting = Setting::new().await;
    for (name, host) in [("a", "dev"), ("b", "prod"), ("c", "dev"), ("d", "prod")] {
        setting.store(name, host).await;
    }
    let prod = format!("{OLD}?fieldSelector=spec.hostPort%3Dprod:1");
    let (first, token) = setting.names(&format!("GET {prod}&limit=1")).await;
    let second = setting.names(&format!("GET {prod}&limit=1&continue={token}")).await;
    assert_eq!((&*first, &*second.0, &*second.1), ("b", "d", ""));

    let mut watch = setting.server.watch(&format!("{prod}&watch=1")).await;
    for (name, host) in [("c", "test"), ("a", "prod"), ("d", "dev")] {
        setting.store(name, host).await;
    }
    for expected in ["ADDED b", "ADDED d", "ADDED a", "DELETED d"] {
        assert_eq!(watch.short().await, expected);
    }
    assert_eq!(setting.names(&format!("DELETE {}", prod.replace("%3D", "!%3D"))).await.0, "c d");
    assert_eq!(setting.names(&format!("GET {NEW}")).await.0, "a b");
}

#[tokio::test]
async fn readers_share_one_conversion_of_each_revision_also_across_a_new_ca() {
    let setting = Setting::new().await;
    let (server, mut watches) = (&setting.server, Vec::new());
    setting.store("a", "one").await;
    setting.store("b", "one").await;
    for _ in 0..10 {
        watches.push(server.watch(&format!("{OLD}?watch=1")).await);
    }
    let mut all_see = async |expected: &str| {
        assert_eq!(futures::future::join_all(watches.iter_mut().map(|watch| watch.short())).await, [expected; 10]);
    };
    all_see("ADDED a").await;
    all_see("ADDED b").await;
    let bundle = STANDARD.encode(setting.hook.authority.repeat(2));
    let patch = json!({"spec": {"conversion": {"webhook": {"clientConfig": {"caBundle": bundle}}}}});
    assert_eq!(server.send(&format!("PATCH {DEFINITION}"), &MERGE, &patch.to_string()).await.code, 200);
    // Definitions take effect in order.
    server.define(&definition(&setting.hook, "v1").replace("a.b", "c.d")).await;
    setting.store("a", "two").await;
    all_see("MODIFIED a").await;
    server.send(&format!("DELETE {NEW}/b"), &[], "").await;
    all_see("DELETED b").await;
    assert_eq!(setting.names(&format!("GET {OLD}")).await.0, "a");
    assert_eq!(setting.asked(), ["2 to a.b/v1beta1", "1 to a.b/v1beta1"]);
}

#[tokio::test]
async fn failed_conversion_deletes_nothing_and_leaves_metadata_readable() {
    let setting = Setting::new().await;
    let server = &setting.server;
    setting.store("broken", "a").await;
    assert_eq!(server.send(&format!("DELETE {OLD}?fieldSelector=spec.hostPort!%3Da:1"), &[], "").await.code, 500);
    let event = server.watch(&format!("{OLD}?watch=1")).await.next().await.unwrap();
    assert_eq!(event["object"]["message"], "conversion webhook for a.b/v1, Kind=Host failed: no way");
    let metadata = ["accept: application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"];
    assert_eq!(
        server.send(&format!("GET {OLD}"), &metadata, "").await.json()["items"][0]["metadata"]["name"],
        "broken"
    );
}

#[tokio::test]
async fn events_are_selected_by_the_fields_of_the_requested_group() {
    let server = Server::new();
    let event = "{apiVersion: v1, kind: Event, metadata: {name: e}, involvedObject: {name: x}, reportingComponent: c}";
    assert_eq!(server.yaml("POST /api/v1/namespaces/default/events", event).await.code, 201);
    for (selector, count) in [("regarding.name%3Dx,reportingController%3Dc", 1), ("regarding.name!%3Dx", 0)] {
        let list = server.send(&format!("GET /apis/events.k8s.io/v1/events?fieldSelector={selector}"), &[], "").await;
        assert_eq!(list.json()["items"].as_array().unwrap().len(), count, "{selector}");
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_does_not_wait_for_a_webhook_that_hangs() {
    let (setting, silent) = (Setting::new().await, std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let (server, url) = (&setting.server, format!("https://{}", silent.local_addr().unwrap()));
    server.define(&definition(&setting.hook, "v1").replace("a.b", "c.d").replace(&setting.hook.url, &url)).await;
    server
        .yaml("POST /apis/c.d/v1/namespaces/default/hosts", "{apiVersion: c.d/v1, kind: Host, metadata: {name: a}}")
        .await;
    let metadata = ["accept: application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"];
    let list = tokio::time::timeout(
        std::time::Duration::from_secs(3),
        server.send("GET /apis/c.d/v1beta1/hosts", &metadata, ""),
    );
    assert_eq!(list.await.unwrap().json()["items"][0]["metadata"]["name"], "a");
}

#[tokio::test]
async fn first_call_is_short_so_that_a_slow_webhook_makes_progress() {
    let setting = Setting::new().await;
    for number in 0..12 {
        setting.store(&format!("x{number}"), "a").await;
    }
    setting.names(&format!("GET {OLD}")).await;
    assert_eq!(setting.asked(), ["8 to a.b/v1beta1", "4 to a.b/v1beta1"]);
}

#[tokio::test]
async fn late_response_serves_the_reader_that_has_called_again() {
    let (setting, ca, gate) = (Setting::new().await, Ca::new(), Arc::new(tokio::sync::Semaphore::new(0)));
    let opened = Arc::clone(&gate);
    let slow = Mock::https(&ca, move |call: Call| {
        let opened = Arc::clone(&opened);
        async move {
            opened.acquire().await.unwrap().forget();
            mock::json(converted(call.body.as_bytes(), &Mutex::default()))
        }
    })
    .await;
    let (server, hook) = (&setting.server, &setting.hook);
    let other = definition(hook, "v1").replace("a.b", "c.d").replace(&hook.url, &slow.url);
    server.define(&other.replace(&STANDARD.encode(&hook.authority), &STANDARD.encode(ca.pem()))).await;
    let object = "{apiVersion: c.d/v1, kind: Host, metadata: {name: a}}";
    assert_eq!(server.yaml("POST /apis/c.d/v1/namespaces/default/hosts", object).await.code, 201);
    let list = "GET /apis/c.d/v1beta1/hosts";
    // This list stops waiting when its call has stalled.
    let metadata = ["accept: application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"];
    assert_eq!(server.send(list, &metadata, "").await.code, 200);
    let respond_to_first_call = async {
        assert!(mock::eventually(async || slow.calls().len() == 2).await);
        gate.add_permits(1);
    };
    let (second, ()) = tokio::join!(server.send(list, &[], ""), respond_to_first_call);
    assert_eq!((second.code, server.send(list, &[], "").await.code, slow.calls().len()), (200, 200, 2));
}

#[tokio::test]
async fn a_conversion_is_not_reused_for_ever() {
    let setting = Setting::new().await;
    setting.store("a", "one").await;
    for (seconds, calls) in [(0, 1), (1, 0), (300, 1), (1, 0)] {
        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(seconds)).await;
        tokio::time::resume();
        assert_eq!(setting.names(&format!("GET {OLD}")).await.0, "a");
        assert_eq!(setting.asked().len(), calls, "after {seconds} s more");
    }
}

#[tokio::test]
async fn an_apiserver_that_has_not_heard_of_a_new_storage_version_stores_nothing_in_the_old_one() {
    let Setting { server, hook, _definitions: following, .. } = Setting::new().await;
    drop(following);
    let create = async |name: &str| {
        let body = format!("{{apiVersion: a.b/v1, kind: Host, metadata: {{name: {name}}}}}");
        server.yaml(&format!("POST {NEW}"), &body).await.code
    };
    assert_eq!(create("a").await, 201);
    let labelled = server.send(&format!("PATCH {DEFINITION}"), &MERGE, r#"{"metadata":{"labels":{"a":"b"}}}"#).await;
    assert_eq!(create("b").await, 201);
    let rewrite = async || server.send(&format!("PATCH {NEW}/a"), &MERGE, "{}").await.code;
    assert_eq!(rewrite().await, 200);
    let version = &labelled.json()["metadata"]["resourceVersion"];
    let changed = definition(&hook, "v1beta1");
    let changed = changed.replace("{name: hosts.a.b}", &format!("{{name: hosts.a.b, resourceVersion: {version}}}"));
    assert_eq!(server.yaml(&format!("PUT {DEFINITION}"), &changed).await.code, 200);
    assert_eq!(create("c").await, 429);
    assert_eq!(rewrite().await, 429, "a migration would take the object for migrated");
    assert_eq!(server.send(&format!("DELETE {NEW}/a"), &[], "").await.code, 200);
}
