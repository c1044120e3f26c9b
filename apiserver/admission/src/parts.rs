//! Words for objects that several plugins look at: specs, containers, lists to add to.

use std::borrow::Cow;

use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::Registry;
use fairlead_api::status::Status;

use super::Review;
use crate::objects::Objects;

static NOTHING: Map = Map::new();

/// The lists of a pod's containers, in the order in which they run.
pub(super) const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// An object's spec; empty if there is none.
pub(super) fn spec(object: &Object) -> &Map {
    object.fields.map("spec").unwrap_or(&NOTHING)
}

/// The map of that name; empty if there is none.
pub(super) fn map<'m>(of: &'m Map, name: &str) -> &'m Map {
    of.map(name).unwrap_or(&NOTHING)
}

/// The text of that name; empty if there is none.
pub(super) fn text<'m>(of: &'m Map, name: &str) -> &'m str {
    of.text(name).unwrap_or_default()
}

/// All containers of a pod's spec.
pub(super) fn containers(spec: &Map) -> impl Iterator<Item = &Map> {
    CONTAINERS.into_iter().flat_map(|list| spec.maps(list))
}

/// The list of that name to change; made if there is none.
pub(super) fn list<'m>(of: &'m mut Map, name: &'static str) -> &'m mut Vec<Value> {
    let value = of.entry(name);
    if !matches!(value, Value::List(_)) {
        *value = Value::List(Vec::new());
    }
    match value {
        Value::List(list) => list,
        _ => unreachable!("it was just made a list"),
    }
}

/// An annotation.
pub(super) fn annotation<'o>(object: &'o Object, key: &str) -> Option<&'o str> {
    object.metadata()?.map("annotations")?.text(key)
}

/// A struct of these fields.
pub(super) fn structure<const N: usize>(fields: [(&'static str, Value); N]) -> Value {
    Value::Map(fields.into_iter().collect())
}

/// An object in a version, which it may have already.
///
/// # Errors
/// That it cannot be had in that version.
pub(super) async fn versioned<'o>(
    objects: &dyn Objects,
    resource: &GroupResource,
    object: &'o Object,
    version: &GroupVersion,
) -> Result<Cow<'o, Object>, Status> {
    Ok(match object.kind.group_version() == *version {
        true => Cow::Borrowed(object),
        false => Cow::Owned(objects.convert(resource, object.clone(), version).await?),
    })
}

/// An object as a reviewer has changed it, in the version in which the write has it, and with defaults for what is new.
///
/// # Errors
/// That it is no such object any more.
pub(super) async fn settled(
    objects: &dyn Objects,
    resources: &Registry,
    review: &Review,
    changed: Object,
) -> Result<Object, Status> {
    let Some(before) = &review.object else { return Ok(changed) };
    let version = before.kind.group_version();
    let changed = match changed.kind.group_version() == version {
        true => changed,
        false => objects.convert(&review.group_resource(), changed, &version).await?,
    };
    let tables = resources.tables();
    // Subresources may have a kind of their own, about which no resource decides.
    let is_own = tables.iter().any(|definition| {
        definition.resource.kind.kind == changed.kind.kind && definition.resource.name == review.resource
    });
    if is_own { objects.settle(&review.group_resource(), changed) } else { Ok(changed) }
}
