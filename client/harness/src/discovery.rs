//! Aggregated discovery, and the `scale` subresource of the built-in workloads.

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::Unknown;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::resources;
use fairlead_api::selector::Labels;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::rest::Resource;
use fairlead_kinds::Part;
use fairlead_typed::Kind as _;
use fairlead_typed::autoscaling_v1::Scale;

use crate::store::Store;

/// The response to `/api` or `/apis`. Each resource is listed as a group of its own, which clients merge.
pub(crate) fn document(path: &str) -> Option<Object> {
    let is_core = ["/apis", "/api"].iter().position(|root| *root == path)? == 1;
    let mut groups = Vec::new();
    for known in resources::builtin().iter().filter(|known| known.group_version.group.is_empty() == is_core) {
        let (mut resource, mut version, mut group) = (Map::new(), Map::new(), Map::new());
        resource.insert("resource", known.name.clone());
        resource.insert("scope", if known.namespaced { "Namespaced" } else { "Cluster" });
        resource.insert("verbs", Value::List(known.verbs.iter().cloned().map(Value::String).collect()));
        resource.map_entry("responseKind").insert("kind", known.kind.kind.to_string());
        version.insert("version", known.group_version.version.to_string());
        version.insert("resources", Value::List(vec![Value::Map(resource)]));
        group.map_entry("metadata").insert("name", known.group_version.group.to_string());
        group.insert("versions", Value::List(vec![Value::Map(version)]));
        groups.push(Value::Map(group));
    }
    let mut fields = Map::new();
    fields.insert("items", Value::List(groups));
    Some(Object { kind: GroupVersionKind::of("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList"), fields })
}

/// Reads a scale, after replacing it with `body` unless that is empty.
pub(crate) fn scale(store: &mut Store, resource: &Resource, key: &Key, body: &[u8]) -> Result<Object, Status> {
    let mut object = store.get(resource, key)?;
    if !body.is_empty() {
        let body = body::decode(body, Form::Json, None, Unknown::Ignore);
        let wanted = Scale::from_object(body.map_err(|error| Status::bad_request(error.to_string()))?.object);
        object.set_resource_version(wanted.resource_version());
        object.fields.map_entry("spec").insert("replicas", Value::Int(wanted.spec().replicas()));
        object = store.update(resource, Part::Main, object)?;
    }
    let field = |part: &str, name: &str| object.fields.map(part).and_then(|part| part.get(name));
    let replicas = |part: &str| field(part, "replicas").and_then(Value::as_int);
    let mut scale = Scale::named(key.namespace(), key.name());
    scale.set_uid(object.uid());
    scale.set_resource_version(object.resource_version());
    scale.spec_mut().set_replicas(replicas("spec").ok_or_else(Status::no_such_resource)?);
    scale.status_mut().set_replicas(replicas("status").unwrap_or(0));
    let mut selector = field("spec", "selector").cloned().unwrap_or(Value::Null);
    if resource.kind == "ReplicationController" {
        let mut wrapped = Map::new();
        wrapped.insert("matchLabels", selector);
        selector = Value::Map(wrapped);
    }
    scale.status_mut().set_selector(Labels::from_object(Some(&selector)).map_err(Status::bad_request)?.to_string());
    Ok(scale.into_object())
}
