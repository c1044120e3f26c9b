//! Every verb of every kind that the server tells of, done through the whole handler as clients do it, in JSON, YAML and protobuf,
//! with each type of patch; custom resources among them. `docs/reference/kubernetes-compatibility.md` shows the same kinds and no others.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::GroupResource;
use rcgen::{CertificateParams, KeyPair};
use serde_json::Value;

use super::whole::{Answer, Whole};
use crate::authn::Peer;

const SAMPLES: &str = include_str!("../../tests/fixtures/kinds.txt");
pub(super) const DEFINITION: &str = include_str!("../../tests/fixtures/crd-foos.json");
/// From the folder of the crate; read when the test runs, since another one writes it.
const PAGE: &str = "../docs/reference/kubernetes-compatibility.md";

pub(super) const OBJECTS: &str = "
{apiVersion: v1, kind: Namespace, metadata: {name: a}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: a}}
---
{apiVersion: v1, kind: Pod, metadata: {name: bound, namespace: a}, spec: {containers: [{name: c, image: i}]}}
";

const PAST: &str = "2001-01-01T00:00:00Z";

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const STRATEGIC: &str = "application/strategic-merge-patch+json";

/// The order in which verbs make sense.
const VERBS: [&str; 8] = ["create", "get", "list", "watch", "update", "patch", "deletecollection", "delete"];
/// What needs a node that runs pods, or something at the other end.
const CONNECTIONS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];

/// A resource as discovery tells it.
#[derive(Clone, Debug)]
pub(super) struct Kind {
    /// As in `apps/v1`.
    pub(super) version: String,
    pub(super) kind: String,
    is_namespaced: bool,
    plural: String,
    pub(super) verbs: Vec<String>,
    /// With their verbs.
    pub(super) parts: BTreeMap<String, Vec<String>>,
}

impl Kind {
    /// The collection.
    pub(super) fn url(&self) -> String {
        let root = if self.version.contains('/') { "/apis" } else { "/api" };
        let place = if self.is_namespaced { "/namespaces/a" } else { "" };
        format!("{root}/{}{place}/{}", self.version, self.plural)
    }
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().unwrap().iter().map(|text| text.as_str().unwrap().to_owned()).collect()
}

async fn ask(whole: &Whole, request: &str, accept: &str, kind: &str, body: impl Into<axum::body::Body>) -> Answer {
    let headers = ["authorization: Bearer admin", &format!("accept: {accept}"), &format!("content-type: {kind}")];
    whole.send(request, &headers, body, Peer::default()).await
}

/// All that the server tells of, by version and plural.
pub(super) async fn kinds(whole: &Whole) -> Vec<Kind> {
    let root = ask(whole, "GET /", JSON, JSON, "").await.json();
    let mut kinds: Vec<Kind> = Vec::new();
    for path in texts(&root["paths"]) {
        let list = ask(whole, &format!("GET {path}"), JSON, JSON, "").await;
        let Some(version) = path.strip_prefix("/apis/").or_else(|| path.strip_prefix("/api/")) else { continue };
        let Some(resources) = list.json()["resources"].as_array().cloned() else { continue };
        for resource in &resources {
            let (name, verbs) = (resource["name"].as_str().unwrap(), texts(&resource["verbs"]));
            match name.split_once('/') {
                Some((_, part)) => drop(kinds.last_mut().unwrap().parts.insert(part.to_owned(), verbs)),
                None => kinds.push(Kind {
                    version: version.to_owned(),
                    kind: resource["kind"].as_str().unwrap().to_owned(),
                    is_namespaced: resource["namespaced"].as_bool().unwrap(),
                    plural: name.to_owned(),
                    verbs,
                    parts: BTreeMap::new(),
                }),
            }
        }
    }
    kinds
}

/// Name and fields of a good object.
pub(super) fn sample(kind: &Kind) -> (String, String) {
    let lines = SAMPLES.lines().filter(|line| !line.starts_with('#'));
    let mut of_kind = lines.filter_map(|line| line.strip_prefix(&kind.kind)?.strip_prefix(' '));
    let (name, fields) = of_kind.next().map_or(("a", ""), |rest| rest.split_once(' ').unwrap_or((rest, "")));
    let note = match kind.version.as_str() {
        "v1" => "involvedObject: {kind: Pod, namespace: a, name: p}, reason: Fell, message: It fell, type: Warning",
        _ => {
            "regarding: {kind: Pod, namespace: a, name: p}, reason: Fell, note: It fell, type: Warning, action: Fall, \
             eventTime: '2026-01-01T00:00:00.000000Z', reportingController: example.com/c, reportingInstance: i"
        }
    };
    let mut fields = fields.replace("NOTE", note);
    if fields.contains("REQUEST") {
        let request = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap();
        fields = fields.replace("REQUEST", &STANDARD.encode(request.pem().unwrap()));
    }
    (name.to_owned(), fields)
}

/// One kind's round.
struct Round<'w> {
    whole: &'w Whole,
    kind: &'w Kind,
    name: String,
    body: String,
    /// Custom resources have neither protobuf nor strategic merge.
    is_custom: bool,
    wrong: String,
    /// Objects that were kept decoded when they were written.
    kept: usize,
}

impl Round<'_> {
    /// One request; what it has been answered is to hold these words.
    async fn tries(&mut self, request: &str, (accept, kind): (&str, &str), body: &str, code: u16, words: &str) {
        let answer = ask(self.whole, request, accept, kind, body.to_owned()).await;
        if answer.code != code || !answer.text.contains(words) {
            let text: String = answer.text.chars().take(700).collect();
            writeln!(self.wrong, "{request} {body}\n  should get {code} {words}\n  but gets {} {text}", answer.code)
                .unwrap();
        }
    }

    async fn verb(&mut self, verb: &str) {
        let (all, one) = (self.kind.url(), format!("{}/{}", self.kind.url(), self.name));
        let plain = (JSON, JSON);
        match verb {
            "create" => self.tries(&format!("POST {all}"), (JSON, YAML), &self.body.clone(), 201, "").await,
            "get" => {
                self.tries(&format!("GET {one}"), plain, "", 200, &self.kind.kind).await;
                self.tries(&format!("GET {one}"), (TABLE, JSON), "", 200, "\"rows\":[{\"cells\":[").await;
                let (code, words) = if self.is_custom { (406, "") } else { (200, "k8s\0") };
                self.tries(&format!("GET {one}"), (PROTOBUF, JSON), "", code, words).await;
            }
            "list" => self.tries(&format!("GET {all}"), plain, "", 200, &format!("\"name\":\"{}\"", self.name)).await,
            "watch" => {
                let url = format!("GET {all}?watch=1&timeoutSeconds=1&fieldSelector=metadata.name={}", self.name);
                self.tries(&url, plain, "", 200, "{\"type\":\"ADDED\"").await;
            }
            "update" => self.update(&one, &one).await,
            "patch" => self.patch(&one).await,
            "deletecollection" => self.tries(&format!("DELETE {all}?dryRun=All"), plain, "", 200, "List\"").await,
            "delete" => {
                self.tries(&format!("DELETE {one}"), plain, "", 200, "").await;
                // Some are protected until a controller lets them go: here it is the next version's turn.
                let headers = ["authorization: Bearer admin", "content-type: application/merge-patch+json"];
                let release = r#"{"metadata":{"finalizers":null}}"#;
                drop(self.whole.send(&format!("PATCH {one}"), &headers, release, Peer::default()).await);
            }
            other => panic!("nothing is known of the verb {other}"),
        }
    }

    /// What a writer leaves decoded is what readers would make of the bytes.
    async fn check_kept(&mut self, verb: &str) {
        let group = self.kind.version.split_once('/').map_or("", |(group, _)| group);
        let resource = GroupResource { group: group.to_owned().into(), resource: self.kind.plural.clone().into() };
        for (kept, read) in self.whole.kept(&resource).await {
            self.kept += 1;
            if kept != read {
                writeln!(self.wrong, "{verb} {resource}: kept\n  {kept:?}\n  but stored\n  {read:?}").unwrap();
            }
        }
    }

    /// What is read here is written there, in protobuf where there is any.
    async fn update(&mut self, from: &str, to: &str) {
        let form = if self.is_custom { JSON } else { PROTOBUF };
        let headers = ["authorization: Bearer admin", &format!("accept: {form}"), &format!("content-type: {form}")];
        let read = self.whole.respond(&format!("GET {from}"), &headers, "", Peer::default()).await;
        let written = self.whole.send(&format!("PUT {to}"), &headers, read.into_body(), Peer::default()).await;
        if written.code != 200 {
            writeln!(self.wrong, "PUT {to} as it is\n  gets {} {}", written.code, written.text).unwrap();
        }
    }

    async fn patch(&mut self, one: &str) {
        let label = |name: &str| format!("{{\"metadata\":{{\"labels\":{{\"{name}\":\"1\"}}}}}}");
        let request = format!("PATCH {one}");
        self.tries(&request, (JSON, "application/merge-patch+json"), &label("merged"), 200, "merged").await;
        let add = r#"[{"op":"add","path":"/metadata/labels/added","value":"1"}]"#;
        self.tries(&request, (JSON, "application/json-patch+json"), add, 200, "added").await;
        let (code, words) = if self.is_custom { (415, "") } else { (200, "strategic") };
        self.tries(&request, (JSON, STRATEGIC), &label("strategic"), code, words).await;
        let Kind { version, kind, .. } = self.kind;
        let applied = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{labels: {{applied: '1'}}}}}}");
        let apply = format!("{request}?fieldManager=m");
        self.tries(&apply, (JSON, "application/apply-patch+yaml"), &applied, 200, "\"operation\":\"Apply\"").await;
        self.reapply(one).await;
    }

    /// Applying the whole object a second time, at a later time, writes nothing.
    async fn reapply(&mut self, one: &str) {
        let (request, form) = (format!("PATCH {one}?fieldManager=whole&force=true"), "application/apply-patch+yaml");
        let mut object = ask(self.whole, &request, JSON, form, self.body.clone()).await.json();
        let entries = object["metadata"]["managedFields"].as_array_mut();
        entries.unwrap_or_else(|| panic!("{request}")).iter_mut().for_each(|entry| entry["time"] = PAST.into());
        object["metadata"]["labels"]["backdated"] = "1".into();
        let stored = ask(self.whole, &format!("PUT {one}"), JSON, JSON, object.to_string()).await;
        assert!(stored.text.contains(PAST), "{}", stored.text);
        self.tries(&request, (JSON, form), &self.body.clone(), 200, stored.text.trim_end()).await;
    }

    /// What is below the object: read, written as it is, or asked for.
    async fn part(&mut self, part: &str, verbs: &[String]) {
        let (url, has) =
            (format!("{}/{}/{part}", self.kind.url(), self.name), |verb: &str| verbs.iter().any(|each| each == verb));
        if CONNECTIONS.contains(&part) {
            return;
        }
        if has("get") {
            self.tries(&format!("GET {url}"), (JSON, JSON), "", 200, "").await;
            self.tries(&format!("PATCH {url}"), (JSON, "application/merge-patch+json"), "{}", 200, "").await;
        }
        if has("update") {
            let main = format!("{}/{}", self.kind.url(), self.name);
            self.update(if has("get") { &url } else { &main }, &url).await;
        }
        if has("create") {
            // Others come after it.
            let query = if part == "eviction" { "?dryRun=All" } else { "" };
            let body = match part {
                "binding" => "{metadata: {name: a}, target: {kind: Node, name: one}}",
                "eviction" => "{metadata: {name: a}}",
                _ => "{}",
            };
            self.tries(&format!("POST {url}{query}"), (JSON, YAML), body, 201, "").await;
        }
    }
}

/// Does all that the server says can be done; what it answers otherwise.
async fn round(whole: &Whole, kind: &Kind) -> (String, usize) {
    let (name, fields) = sample(kind);
    let Kind { version, kind: word, .. } = kind;
    let metadata = if name == "-" { String::new() } else { format!("metadata: {{name: {name}}}, ") };
    let body = format!("{{apiVersion: {version}, kind: {word}, {metadata}{fields}}}");
    let body = body.replace("BUNDLE", &format!("{:?}", whole.clients.pem.replace('\r', "")));
    let is_custom = version == "example.com/v1";
    let mut round = Round { whole, kind, name, body, is_custom, wrong: String::new(), kept: 0 };
    assert!(kind.verbs.iter().all(|verb| VERBS.contains(&verb.as_str())), "{kind:?}");
    for verb in VERBS.into_iter().filter(|verb| kind.verbs.iter().any(|each| each == verb)) {
        if verb == "delete" {
            for (part, verbs) in &kind.parts {
                round.part(part, verbs).await;
            }
        }
        round.verb(verb).await;
        if matches!(verb, "create" | "update" | "patch") && kind.verbs.iter().any(|each| each == "list") {
            round.check_kept(verb).await;
        }
    }
    (round.wrong, round.kept)
}

#[tokio::test(start_paused = true)]
async fn each_verb_of_each_kind_works_in_each_form() {
    let whole = Whole::serving(&["api/all"], &[], OBJECTS).await;
    whole.define(DEFINITION).await;
    let kinds = kinds(&whole).await;
    let (mut wrong, mut kept) = (String::new(), 0);
    for kind in &kinds {
        let (complaints, here) = round(&whole, kind).await;
        (wrong, kept) = (wrong + &complaints, kept + here);
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    assert!(kept > 3 * 60, "{kept}");
    assert!(kinds.len() > 90, "{}", kinds.len());
}

/// A row of the page: kind, version, verbs, subresources.
fn row(kind: &Kind, is_off: bool) -> [String; 4] {
    let verbs = if kind.verbs.len() == VERBS.len() { "all".to_owned() } else { kind.verbs.join(", ") };
    let parts: Vec<&str> = kind.parts.keys().map(String::as_str).collect();
    let off = if is_off { ", off" } else { "" };
    [kind.kind.clone(), format!("{}{off}", kind.version), verbs, parts.join(", ")]
}

#[tokio::test(start_paused = true)]
async fn the_documentation_tells_of_the_kinds_that_are_served_and_of_no_others() {
    let (usual, all) = (Whole::new(&[], "").await, Whole::serving(&["api/all"], &[], "").await);
    let on: Vec<[String; 4]> = kinds(&usual).await.iter().map(|kind| row(kind, false)).collect();
    let served = kinds(&all).await;
    let mut served: Vec<_> = served.iter().map(|kind| row(kind, !on.contains(&row(kind, false)))).collect();
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (_, table) = page.split_once("| kind | version |").expect("the page has a table");
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    let cells = |line: &str| line.split('|').skip(1).map(|cell| cell.trim().to_owned()).take(4).collect::<Vec<_>>();
    let mut told: Vec<[String; 4]> = rows.map(|line| cells(line).try_into().unwrap()).collect();
    assert_eq!(told.pop().unwrap()[2..], ["all", "scale, status"], "custom resources stand last");
    served.sort();
    told.sort();
    assert_eq!(told, served);
}
