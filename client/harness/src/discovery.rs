//! Aggregated discovery, and the `scale` subresource of the built-in workloads.

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::resources;
use fairlead_api::selector::Labels;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::fake::wire::{decode, discovery};
use fairlead_client::rest::Resource;
use fairlead_kinds::Part;
use fairlead_typed::Kind as _;
use fairlead_typed::autoscaling_v1::Scale;

use crate::server::RESOURCES;
use crate::store::Store;

/// The response to `/api` or `/apis`.
pub(crate) fn document(path: &str) -> Option<Object> {
    // The table is read only if the path is one of those.
    let builtin = std::iter::once_with(resources::builtin).flatten();
    let verbs = builtin.map(|known| known.verbs.into_iter().map(Value::String).collect());
    discovery(path, RESOURCES.iter().zip(verbs))
}

/// Reads a scale, after replacing it with `body` unless that is empty.
pub(crate) fn scale(store: &mut Store, resource: &Resource, key: &Key, body: &[u8]) -> Result<Object, Status> {
    let mut object = store.objects.get(resource, key)?;
    if !body.is_empty() {
        let wanted = Scale::from_object(decode(body, None)?);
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
