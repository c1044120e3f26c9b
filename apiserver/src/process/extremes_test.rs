//! Gives every number, time and quantity of every stored kind its extremes, generated from the schema. The server must either
//! reject the value with a 4xx, or keep the object readable in every form through an update and its deletion.
//!
//! `make test-all` tries each field of each type in one place. With `FAIRLEAD_PROOF`, it is tried wherever the type occurs.

use std::collections::HashSet;

use axum::body::to_bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::schema::{Codec, Schema, Shape, TypeId};
use serde_json::{Value, json};

use super::every_kind_test::{DEFINITION, Kind, OBJECTS, TABLE, kinds, sample};
use super::whole::Whole;
use crate::authn::Peer;

/// Valid values by type name, so that validation gets as far as the field under test.
const STRUCTS: &str = "tests/fixtures/structs.yaml";

/// Stands for the extreme until the object is a string, because `serde_json` does not hold all of them.
const HOLE: &str = "EXTREME";

fn extremes(shape: Shape) -> &'static [&'static str] {
    match shape {
        Shape::Int32 => &["-2147483648", "1", "2147483647"],
        Shape::Int64 => &["-9223372036854775808", "1", "999999999999", "9223372036854775807"],
        Shape::Float64 => &["-1.7976931348623157e308", "5e-324", "1.7976931348623157e308"],
        Shape::Codec(Codec::IntOrString) => &["-2147483648", "1", "2147483647", r#""9223372036854775807%""#],
        Shape::Codec(Codec::Quantity) => &[r#""-9Ei""#, r#""1e-2147483648""#, r#""9Ei""#, r#""999e2147483647""#],
        Shape::Codec(Codec::Duration) => &[r#""-2562047h47m16.854775808s""#, r#""2562047h47m16.854775807s""#],
        Shape::Codec(Codec::Time | Codec::MicroTime) => &[
            r#""0000-01-01T00:00:00.000000Z""#,
            r#""0001-01-01T00:00:00.000000Z""#,
            r#""9999-12-31T23:59:59.999999Z""#,
            r#""9999-12-31T23:59:59.999999-01:00""#,
        ],
        Shape::Codec(Codec::RawExtension | Codec::Json) => &[r#"{"a":1e308}"#, r#"{"a":1e999}"#],
        _ => &[],
    }
}

fn parse(yaml: &str) -> Value {
    serde_json::from_slice(&fairlead_api::yaml::to_json(yaml.as_bytes()).unwrap().json).unwrap()
}

/// A value with [`HOLE`] in one field.
struct Case {
    path: String,
    shape: Shape,
    value: Value,
}

struct Generator {
    structs: Value,
    /// The types that are not entered again.
    visited: HashSet<TypeId>,
    is_exhaustive: bool,
}

impl Generator {
    /// One case for each field within `valid`, which is null if the sample does not have it.
    fn cases(&mut self, shape: Shape, valid: &Value) -> Vec<Case> {
        let schema = Schema::builtin();
        match shape {
            Shape::Struct(id) if self.visited.insert(id) => {
                let ty = schema.ty(id);
                let valid = if valid.is_null() { &self.structs[ty.base_name()] } else { valid }.clone();
                let cases =
                    ty.fields.iter().flat_map(|field| self.member(schema.shape(field.shape), &valid, field.name));
                let cases = cases.collect();
                if self.is_exhaustive {
                    self.visited.remove(&id);
                }
                cases
            }
            Shape::List(element) | Shape::Items(element) => {
                let cases = self.cases(schema.shape(element), &valid[0]);
                cases.into_iter().map(|case| Case { value: Value::Array(vec![case.value]), ..case }).collect()
            }
            Shape::Map(element) => {
                let key = valid.as_object().and_then(|map| map.keys().next()).map_or("cpu", String::as_str);
                self.member(schema.shape(element), valid, key)
            }
            _ if extremes(shape).is_empty() => Vec::new(),
            _ => vec![Case { path: String::new(), shape, value: HOLE.into() }],
        }
    }

    fn member(&mut self, shape: Shape, parent: &Value, name: &str) -> Vec<Case> {
        let nest = |case: Case| {
            let mut value = parent.clone();
            value[name] = case.value;
            Case { path: format!(".{name}{}", case.path), shape: case.shape, value }
        };
        self.cases(shape, &parent[name]).into_iter().map(nest).collect()
    }
}

/// The outer error is a failure of the test, and the inner one the server's rejection.
async fn write(whole: &Whole, request: &str, body: &str) -> Result<Result<(), String>, String> {
    let media_type = if request.starts_with("PATCH") { "merge-patch+json" } else { "json" };
    let headers = ["authorization: Bearer admin", &format!("content-type: application/{media_type}")];
    let response = whole.send(request, &headers, body.to_owned(), Peer::default()).await;
    match response.code {
        200..300 => Ok(Ok(())),
        400 | 403 | 422 => Ok(Err(response.json()["message"].to_string())),
        _ => Err(format!("{request}: {}", response.text)),
    }
}

async fn read(whole: &Whole, url: &str, has_protobuf: bool) -> Result<(), String> {
    let forms = [Form::Json, Form::Yaml].into_iter().chain(has_protobuf.then_some(Form::Protobuf));
    for (accept, form) in forms.map(|form| (form.media_type(), form)).chain([(TABLE, Form::Json)]) {
        let headers = ["authorization: Bearer admin", &format!("accept: {accept}")];
        let (head, response) = whole.respond(&format!("GET {url}"), &headers, "", Peer::default()).await.into_parts();
        let bytes = to_bytes(response, usize::MAX).await.unwrap();
        if head.status != 200 {
            return Err(format!("{accept}: {}", String::from_utf8_lossy(&bytes)));
        }
        body::decode(&bytes, form, None, Unknown::Ignore).map_err(|error| format!("{accept}: {error}"))?;
        if form == Form::Json {
            // As kubectl and other clients without a schema do.
            fairlead_api::json::decode_value(&bytes).map_err(|error| format!("{accept} without a schema: {error}"))?;
        }
    }
    Ok(())
}

/// Creates, updates and deletes an object with an extreme value. Errors are nested as those of [`write`] are.
async fn live(whole: &Whole, kind: &Kind, case: &Case, extreme: &str, url: &str) -> Result<Result<(), String>, String> {
    let filled = |value: &Value| value.to_string().replace(&format!("\"{HOLE}\""), extreme);
    let mut created = case.value.clone();
    let ephemeral = created.get_mut("spec").and_then(|spec| spec.as_object_mut()?.remove("ephemeralContainers"));
    let (subresource, patch) = match ephemeral {
        Some(containers) => ("ephemeralcontainers", json!({"spec": {"ephemeralContainers": containers}})),
        None if case.path.starts_with(".status") => ("status", json!({"status": case.value["status"]})),
        None => ("", Value::Null),
    };
    let mut written = write(whole, &format!("POST {}", kind.url()), &filled(&created)).await?;
    if written.is_ok() && kind.parts.contains_key(subresource) {
        written = write(whole, &format!("PATCH {url}/{subresource}"), &filled(&patch)).await?;
    }
    if written.is_ok() {
        write(whole, &format!("PATCH {url}"), r#"{"metadata":{"finalizers":["example.com/hold"]}}"#).await??;
        write(whole, &format!("DELETE {url}"), "").await??;
        read(whole, url, kind.kind != "Foo").await?;
    }
    Ok(written)
}

async fn remove(whole: &Whole, url: &str) {
    if whole.ask("admin", &format!("DELETE {url}?gracePeriodSeconds=0"), "").await.code != 404 {
        whole.ask("admin", &format!("PATCH+merge {url}"), r#"{"metadata":{"finalizers":null}}"#).await;
    }
    if url == "/api/v1/namespaces/other" {
        whole.ask("admin", &format!("PUT {url}/finalize"), "{metadata: {name: other}}").await;
    }
}

#[tokio::test(start_paused = true)]
async fn extreme_values_are_rejected_or_stay_readable() {
    let whole = Whole::serving(&["api/all"], &[], OBJECTS).await;
    whole.define(DEFINITION).await;
    let (schema, is_exhaustive) = (Schema::builtin(), std::env::var_os("FAIRLEAD_PROOF").is_some());
    let structs = parse(&std::fs::read_to_string(STRUCTS).unwrap());
    let mut generator = Generator { structs, visited: HashSet::new(), is_exhaustive };
    let (mut failures, mut fields, mut never_stored) = (Vec::new(), 0, Vec::new());
    for kind in kinds(&whole).await.iter().filter(|kind| kind.verbs.iter().any(|verb| verb == "delete")) {
        let (name, sample) = sample(kind);
        let sample = sample.replace("BUNDLE", &format!("{:?}", whole.clients.pem.replace('\r', "")));
        let mut valid = parse(&format!("{{metadata: {{name: {name}}}, {sample}}}"));
        (valid["apiVersion"], valid["kind"]) = (json!(kind.version), json!(kind.kind));
        for (field, value) in generator.structs[&kind.kind].as_object().into_iter().flatten() {
            valid[field] = value.clone();
        }
        let (group, version) = kind.version.split_once('/').unwrap_or(("", &kind.version));
        let ty = schema.find_kind(group, version, &kind.kind);
        let ty = ty.or_else(|| schema.find_kind("meta.k8s.io", "v1", "PartialObjectMetadata")).unwrap();
        let url = format!("{}/{name}", kind.url());
        for case in generator.cases(Shape::Struct(ty), &valid) {
            // No template may have ephemeral containers, whatever their values.
            if case.path.contains(".template.spec.ephemeralContainers") {
                continue;
            }
            let (field, mut rejections) = (format!("{} {}{}", kind.version, kind.kind, case.path), Vec::new());
            for extreme in extremes(case.shape) {
                match live(&whole, kind, &case, extreme, &url).await {
                    Ok(written) => rejections.extend(written.err()),
                    Err(failure) => failures.push(format!("extremes: {field} = {extreme}: {}", failure.trim_end())),
                }
                remove(&whole, &url).await;
            }
            fields += 1;
            if rejections.len() == extremes(case.shape).len() {
                never_stored.push(format!("{field}: {}", rejections[1]));
            }
        }
    }
    println!("{}\n{}", never_stored.join("\n"), failures.join("\n"));
    println!("extremes: {fields} fields, of which {} rejected every value", never_stored.len());
    assert_eq!(failures.len(), 0);
    assert!(fields > 300 && never_stored.len() < fields / 5, "too few values pass validation; extend {STRUCTS}");
}
