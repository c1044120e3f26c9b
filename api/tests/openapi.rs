//! Compares the OpenAPI documents built from the tables with `fixtures/openapi.gz`: all definitions and all paths.
//!
//! The fixture has the paths that kube-apiserver 1.34 served, and their definitions brought to 1.36 (`table/generate/openapi.go`).
//! Not compared: descriptions, enumerations, unions, CBOR (behind a feature gate), and the paths and parameter added since 1.34.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;

use fairlead_api::gvk::GroupVersion;
use fairlead_api::json;
use fairlead_api::object::{Map, Value};
use fairlead_api::openapi::{self, Other, Served};
use fairlead_api::schema::resources::{self, Resource};

/// Resources and subresources that kube-apiserver 1.34 does not serve.
const ADDED: [&str; 9] = [
    "admissionregistration.k8s.io/v1/mutatingadmissionpolicies",
    "admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings",
    "certificates.k8s.io/v1beta1/podcertificaterequests",
    "resource.k8s.io/v1alpha3/devicetaintrules/status",
    "resource.k8s.io/v1alpha3/resourcepoolstatusrequests",
    "resource.k8s.io/v1beta2/devicetaintrules",
    "scheduling.k8s.io/v1alpha2/podgroups",
    "scheduling.k8s.io/v1alpha2/workloads",
    "storagemigration.k8s.io/v1beta1/storageversionmigrations",
];
const ADDED_PARAMETER: &str = "shardSelector";

fn resources_of_1_34() -> Vec<Resource> {
    let mut all = resources::builtin();
    all.retain_mut(|resource| {
        let name = format!("{}/{}", resource.group_version, resource.name);
        resource.subresources.retain(|each| !ADDED.contains(&format!("{name}/{}", each.name).as_str()));
        !ADDED.contains(&name.as_str())
    });
    all
}

/// The kinds of DeleteOptions and WatchEvent. kube-apiserver lists them in every group version compiled into it, served or not.
fn is_kind_of_every_group(value: &Value) -> bool {
    let kind = value.as_map().filter(|map| map.get("version").is_some()).and_then(|map| map.text("kind"));
    matches!(kind, Some("DeleteOptions" | "WatchEvent"))
}

fn published() -> BTreeMap<String, Value> {
    let mut plain = String::new();
    let packed = &include_bytes!("fixtures/openapi.gz")[..];
    flate2::read::GzDecoder::new(packed).read_to_string(&mut plain).expect("the fixtures are compressed text");
    let document = |line: &str| {
        let (path, text) = line.split_once(' ').expect("a line is a path and a document");
        (path.to_owned(), json::decode_value(text.as_bytes()).expect("a document is JSON"))
    };
    plain.lines().map(document).collect()
}

fn is_left_out(name: &str) -> bool {
    matches!(name, "description" | "enum" | "x-kubernetes-unions") || name.contains("cbor")
}

/// Both forms of the same thing become one. `named`: the keys are names of fields.
fn plain(value: &Value, named: bool, parameters: Option<&Map>) -> Value {
    match value {
        Value::Map(map) => {
            // A parameter that is said elsewhere.
            let shared = map.text("$ref").and_then(|text| text.strip_prefix("#/parameters/"));
            if let (Some(name), Some(parameters)) = (shared, parameters) {
                return plain(parameters.get(name).expect("it is there"), false, None);
            }
            // A reference in a list of one is a reference.
            if let (1, Some([one])) = (map.len(), map.get("allOf").and_then(Value::as_list)) {
                return plain(one, false, parameters);
            }
            let kept = map.iter().filter(|(name, _)| named || !is_left_out(name));
            let kept =
                kept.map(|(name, value)| (name.to_owned(), plain(value, name == "properties" && !named, parameters)));
            Value::Map(kept.collect())
        }
        Value::List(elements) => {
            let kept = elements.iter().filter(|each| !each.as_str().is_some_and(|text| text.contains("cbor")));
            let mut kept: Vec<_> = kept.map(|each| plain(each, false, parameters)).collect();
            kept.retain(|each| {
                each.at(&["name"]).and_then(Value::as_str) != Some(ADDED_PARAMETER) && !is_kind_of_every_group(each)
            });
            // Parameters and media types stand in no order that matters.
            kept.sort_by_key(text);
            Value::List(kept)
        }
        value => value.clone(),
    }
}

fn text(value: &Value) -> String {
    let mut out = Vec::new();
    json::encode_value(&mut out, value);
    String::from_utf8(out).expect("JSON is text")
}

/// What differs between two maps of definitions or paths, by name.
fn differences(what: &str, ours: Option<&Value>, upstreams: Option<&Value>, found: &mut Vec<String>) {
    let empty = Map::new();
    let (ours, upstreams) =
        (ours.and_then(Value::as_map).unwrap_or(&empty), upstreams.and_then(Value::as_map).unwrap_or(&empty));
    let names: BTreeSet<&str> = ours.iter().chain(upstreams.iter()).map(|(name, _)| name).collect();
    for name in names {
        let (ours, upstreams) = (ours.get(name), upstreams.get(name));
        if ours != upstreams {
            let shown = |value: Option<&Value>| value.map_or("nothing".to_owned(), text);
            let (ours, upstreams) = (shown(ours), shown(upstreams));
            let at = ours.bytes().zip(upstreams.bytes()).take_while(|(a, b)| a == b).count().saturating_sub(80);
            let part = |text: &str| {
                String::from_utf8_lossy(&text.as_bytes()[at.min(text.len())..]).chars().take(300).collect::<String>()
            };
            found.push(format!("{what} {name}\n  ours:       {}\n  upstream's: {}", part(&ours), part(&upstreams)));
        }
    }
}

fn served(resources: &[Resource]) -> Vec<Served<'_>> {
    resources.iter().map(|resource| Served { resource, custom: None }).collect()
}

fn ours(path: &str, all: &[Resource]) -> Option<Vec<u8>> {
    let version = |group: &str, version: &str| GroupVersion {
        group: group.to_owned().into(),
        version: version.to_owned().into(),
    };
    let of = |version: GroupVersion| {
        let resources: Vec<Resource> = all.iter().filter(|each| each.group_version == version).cloned().collect();
        openapi::version(&version, &served(&resources))
    };
    match path.split('/').collect::<Vec<_>>().as_slice() {
        ["api"] => Some(openapi::other(Other::Api)),
        ["apis"] => Some(openapi::other(Other::Apis)),
        ["version"] => Some(openapi::other(Other::Version)),
        ["api", name] => Some(of(version("", name))),
        ["apis", group] => Some(openapi::group(group)),
        ["apis", group, name] => Some(of(version(group, name))),
        _ => None,
    }
}

#[test]
fn every_published_document_comes_out_of_the_tables() {
    let (all, mut found, mut compared) = (resources_of_1_34(), Vec::new(), 0);
    for (path, document) in published().iter().filter(|(path, _)| *path != "swagger.json") {
        let Some(ours) = ours(path, &all) else { continue };
        let ours = plain(&json::decode_value(&ours).expect("what we write is JSON"), false, None);
        let upstreams = plain(document, false, None);
        differences(path, ours.at(&["components", "schemas"]), upstreams.at(&["components", "schemas"]), &mut found);
        differences(path, ours.at(&["paths"]), upstreams.at(&["paths"]), &mut found);
        compared += 1;
    }
    assert!(
        found.is_empty(),
        "{} differ:\n{}",
        found.len(),
        found.iter().take(25).cloned().collect::<Vec<_>>().join("\n")
    );
    assert!(compared > 55, "only {compared} were compared");
}

#[test]
fn the_older_document_does_too() {
    let published = published();
    let upstreams = published.get("swagger.json").expect("it is among the fixtures");
    let parameters = upstreams.at(&["parameters"]).and_then(Value::as_map);
    let document = openapi::all(&served(&resources_of_1_34()));
    let ours = plain(&json::decode_value(&document).expect("what we write is JSON"), false, None);
    let upstreams = plain(upstreams, false, parameters);
    let mut found = Vec::new();
    differences("definition", ours.at(&["definitions"]), upstreams.at(&["definitions"]), &mut found);
    differences("path", ours.at(&["paths"]), upstreams.at(&["paths"]), &mut found);
    found.retain(|each| !each.starts_with("path /openid/") && !each.starts_with("path /.well-known/"));
    assert!(
        found.is_empty(),
        "{} differ:\n{}",
        found.len(),
        found.iter().take(25).cloned().collect::<Vec<_>>().join("\n")
    );
    assert!(openapi::to_protobuf(&document).len() > 100_000);
}
