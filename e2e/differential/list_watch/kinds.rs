//! The collections under test, their objects, and selectors for them.

use anyhow::{Result, ensure};
use fairlead_apiserver_base::remote::mock::eventually;
use fairlead_client::rest::{Client, ListOptions, Resource};
use http::Method;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
const NAMES: [&str; 8] = ["a", "a-b", "a.b", "b", "c", "d", "y", "z"];
const VALUES: [&str; 3] = ["x", "y", ""];

/// One version or group of a collection.
pub(super) struct View {
    pub(super) resource: Resource,
    /// Selectable fields, which all hold [`Sample::field`].
    pub(super) fields: &'static [&'static str],
}

const fn view(resource: Resource, fields: &'static [&'static str]) -> View {
    View { resource, fields }
}

static THINGS: [View; 2] = [
    view(Resource::namespaced("example.com", "v1", "things", "Thing"), &["spec.env"]),
    view(Resource::namespaced("example.com", "v2", "things", "Thing"), &["spec.tier"]),
];
static EVENTS: [View; 2] = [
    view(Resource::namespaced("", "v1", "events", "Event"), &["involvedObject.name", "reason", "reportingComponent"]),
    view(
        Resource::namespaced("events.k8s.io", "v1", "events", "Event"),
        &["regarding.name", "reason", "reportingController"],
    ),
];
static CONFIG_MAPS: [View; 1] = [view(Resource::namespaced("", "v1", "configmaps", "ConfigMap"), &[])];
pub(super) static COLLECTIONS: [&[View]; 4] = [&THINGS, &EVENTS, &THINGS, &CONFIG_MAPS];

/// What selectors can see of an object. An empty label or field is absent.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) name: &'static str,
    pub(super) label: &'static str,
    pub(super) field: &'static str,
}

impl Sample {
    pub(super) fn random(rng: &mut StdRng) -> Sample {
        let [name, label, field] = [&NAMES[..], &VALUES, &VALUES].map(|values| *values.choose(rng).unwrap());
        Sample { name, label, field }
    }

    /// Serves as an object and as a merge patch.
    pub(super) fn body(self, view: &View, namespace: &str, step: usize) -> Value {
        let present = |value: &str| if value.is_empty() { Value::Null } else { value.into() };
        let mut object = json!({
            "apiVersion": view.resource.group_version.to_string(), "kind": *view.resource.kind,
            "metadata": {"name": self.name, "labels": {"color": present(self.label)}, "annotations": {"step": step.to_string()}},
        });
        if view.resource.kind == "Event" {
            object["involvedObject"]["namespace"] = namespace.into();
        }
        for field in view.fields {
            *field.split('.').fold(&mut object, |value, key| &mut value[key]) = present(self.field);
        }
        object
    }

    /// Terms of a label selector and of a field selector that select this sample.
    pub(super) fn selectors(self, view: &View, rng: &mut StdRng) -> [Vec<String>; 2] {
        let (mut labels, mut fields) = (Vec::new(), Vec::new());
        let tier = if view.fields == ["spec.tier"] { self.field } else { "" };
        for (key, value) in [("color", self.label), ("tier", tier)] {
            let other = if value == "x" { "y" } else { "x" };
            labels.push(match (rng.random_range(0..12), value) {
                (0, _) => format!("{key}!={other}"),
                (1, _) => format!("{key}+notin+({other},z)"),
                (2 | 3, "") => format!("!{key}"),
                (2, _) => key.to_owned(),
                (3, _) => format!("{key}={value}"),
                (4, "x" | "y") => format!("{key}+in+(z,{value})"),
                _ => continue,
            });
        }
        let own = view.fields.choose(rng).map(|key| (*key, self.field, &VALUES[..], 0.6));
        for (key, value, values, chance) in own.into_iter().chain([("metadata.name", self.name, &NAMES[..], 0.2)]) {
            if rng.random_bool(chance) {
                let other = values.choose(rng).filter(|other| **other != value && rng.random_bool(0.7));
                fields.push(other.map_or_else(|| format!("{key}={value}"), |other| format!("{key}!={other}")));
            }
        }
        [labels, fields]
    }
}

/// Responds to a ConversionReview: v1's `spec.env` is v2's `spec.tier`, and its label `tier`.
pub(super) fn convert(mut review: Value) -> Value {
    let mut request = review["request"].take();
    let version = request["desiredAPIVersion"].take();
    let (from, to) = if version == "example.com/v2" { ("env", "tier") } else { ("tier", "env") };
    for object in request["objects"].as_array_mut().unwrap() {
        let value = object["spec"][from].take();
        object["apiVersion"] = version.clone();
        object["spec"] = if value.is_null() { json!({}) } else { json!({to: value}) };
        if to == "tier" && !value.is_null() {
            object["metadata"]["labels"]["tier"] = value;
        } else if let Some(Value::Object(labels)) = object["metadata"].get_mut("labels") {
            labels.remove("tier");
            if labels.is_empty() {
                object["metadata"].as_object_mut().unwrap().remove("labels");
            }
        }
    }
    review["response"] =
        json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": request["objects"]});
    review
}

/// Defines Things, and waits for the caches of all collections.
pub(super) async fn install(client: &Client, webhook: &str, ca: &str) -> Result<()> {
    let versions = [("v1", "env"), ("v2", "tier")].map(|(name, field)| {
        let spec = json!({"type": "object", "properties": {field: {"type": "string"}}});
        json!({
            "name": name, "served": true, "storage": name == "v1", "selectableFields": [{"jsonPath": format!(".spec.{field}")}],
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}},
        })
    });
    let bundle = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, ca);
    let webhook = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"url": webhook, "caBundle": bundle}});
    let definition = json!({"metadata": {"name": "things.example.com"}, "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"},
        "versions": versions, "conversion": {"strategy": "Webhook", "webhook": webhook},
    }});
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions".to_owned();
    client.write_raw(Method::POST, path, String::new(), (JSON, definition.to_string().into())).await?;
    for view in COLLECTIONS.into_iter().flatten() {
        let api = client.api(&view.resource);
        ensure!(eventually(async || api.list(&ListOptions::default()).await.is_ok()).await, "cannot list {api:?}");
    }
    Ok(())
}
