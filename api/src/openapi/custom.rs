//! Definitions of custom resources, from their schemas.
//!
//! The newer form has the schema as it is; the older one what old clients can bear: they would refuse fields that a
//! schema leaves open. Source: apiextensions-apiserver `pkg/controller/openapi/{builder/builder.go,v2/conversion.go}`,
//! `pkg/apiserver/schema/unfold.go`.

use super::definitions::Form;
use super::operations::custom_definition;
use super::{Custom, Served};
use crate::gvk::GroupVersionKind;
use crate::json;
use crate::object::{Map, Value};

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";

/// A kind as OpenAPI's extensions name it.
pub(super) fn kind(of: &GroupVersionKind) -> Value {
    Value::Map([("group", &*of.group), ("kind", &*of.kind), ("version", &*of.version)].into_iter().collect())
}

/// The object's definition and its list's, by name; none for a built-in resource.
pub(super) fn definitions(form: Form, served: &Served<'_>) -> Vec<(String, Map)> {
    let Some(custom) = &served.custom else { return Vec::new() };
    let object = &served.resource.kind;
    let list = object.group_version().kind(custom.list_kind.clone());
    let mut definition = of_object(form, custom);
    definition.insert("x-kubernetes-group-version-kind", vec![kind(object)]);
    let mut list_definition = of_list(form, object);
    list_definition.insert("x-kubernetes-group-version-kind", vec![kind(&list)]);
    if !custom.selectable_fields.is_empty() {
        let field = |path: &&str| {
            let path = path.strip_prefix('.').unwrap_or(path);
            Value::Map([("fieldPath", path)].into_iter().collect())
        };
        let fields: Vec<Value> = custom.selectable_fields.iter().map(field).collect();
        definition.insert("x-kubernetes-selectable-fields", fields.clone());
        list_definition.insert("x-kubernetes-selectable-fields", fields);
    }
    vec![(custom_definition(object), definition), (custom_definition(&list), list_definition)]
}

fn text_type() -> Map {
    [("type", "string")].into_iter().collect()
}

fn of_list(form: Form, object: &GroupVersionKind) -> Map {
    let mut items: Map = [("type", "array")].into_iter().collect();
    items.insert("items", form.reference(&custom_definition(object)));
    let mut properties: Map =
        [("apiVersion", text_type()), ("kind", text_type()), ("items", items)].into_iter().collect();
    properties.insert("metadata", form.reference(LIST_META));
    let mut out: Map = [("type", "object")].into_iter().collect();
    out.insert("properties", properties);
    out.insert("required", vec![Value::from("items")]);
    out
}

fn of_object(form: Form, custom: &Custom<'_>) -> Map {
    let open = || [("type", "object")].into_iter().collect();
    let Some(schema) = custom.schema else { return open() };
    let preserves = schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    if form == Form::V2 && preserves {
        return open();
    }
    let mut out = converted(form, schema);
    with_object_fields(form, &mut out);
    out
}

/// Every object has these.
fn with_object_fields(form: Form, out: &mut Map) {
    let properties = out.map_entry("properties");
    properties.insert("apiVersion", text_type());
    properties.insert("kind", text_type());
    properties.insert("metadata", form.reference(OBJECT_META));
}

/// A schema as it is published: plain JSON, and in the older form without what old clients trip over.
fn converted(form: Form, schema: &Map) -> Map {
    let says = |name: &str| schema.get(name) == Some(&Value::Bool(true));
    let (is_nullable, preserves) = (says("nullable"), says("x-kubernetes-preserve-unknown-fields"));
    let is_older = form == Form::V2;
    let mut out = schema.filter_map(|name, value| match (name, value) {
        ("allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default", _) if is_older => None,
        ("required", Value::List(names)) if is_older => required(schema, names),
        ("items" | "properties", _) if is_older && (is_nullable || preserves) => None,
        ("properties", Value::Map(properties)) => {
            Some(Value::Map(properties.filter_map(|_, property| Some(nested(form, property)))))
        }
        ("items" | "additionalProperties", value) => Some(nested(form, value)),
        (_, Value::Raw(text)) => json::decode_value(text.as_bytes()).ok(),
        ("enum", Value::List(values)) => {
            let plain = |value: &Value| match value {
                Value::Raw(text) => json::decode_value(text.as_bytes()).unwrap_or_default(),
                value => value.clone(),
            };
            Some(Value::List(values.iter().map(plain).collect()))
        }
        (_, value) => Some(value.clone()),
    });
    let is_bare_list = out.text("type") == Some("array") && out.get("items").is_none();
    if is_older && (is_nullable || is_bare_list || (preserves && out.text("type") == Some("object"))) {
        out.remove("type");
    }
    if says("x-kubernetes-embedded-resource") && !(is_older && preserves) {
        with_object_fields(form, &mut out);
        let mut names = out.list("required").to_vec();
        for name in ["kind", "apiVersion"].map(Value::from) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        out.insert("required", names);
    }
    if says("x-kubernetes-int-or-string") && !is_older {
        tell_either(&mut out);
    }
    out
}

/// The names that old clients may miss: they take a null for nothing at all.
fn required(schema: &Map, names: &[Value]) -> Option<Value> {
    let may_be_null =
        |schema: Option<&Value>| schema.and_then(|schema| schema.at(&["nullable"])) == Some(&Value::Bool(true));
    if may_be_null(schema.get("additionalProperties")) {
        return None;
    }
    let is_told = |name: &&Value| !may_be_null(name.as_str().and_then(|name| schema.map("properties")?.get(name)));
    let told: Vec<Value> = names.iter().filter(is_told).cloned().collect();
    (!told.is_empty()).then_some(Value::List(told))
}

/// Says in plain JSON schema that a value is an integer or a string, unless the schema does.
fn tell_either(out: &mut Map) {
    let either = ["integer", "string"].map(|kind| Value::Map([("type", kind)].into_iter().collect()));
    let is_told = |any_of: Option<&Value>| any_of.and_then(Value::as_list) == Some(&either[..]);
    let all_of = out.list("allOf");
    if is_told(out.get("anyOf")) || is_told(all_of.first().and_then(|first| first.at(&["anyOf"]))) {
        return;
    }
    if out.get("anyOf").is_none() {
        out.insert("anyOf", either.to_vec());
        return;
    }
    let first: Map = [("anyOf", either.to_vec())].into_iter().collect();
    let all_of: Vec<Value> = std::iter::once(Value::Map(first)).chain(all_of.iter().cloned()).collect();
    out.insert("allOf", all_of);
}

fn nested(form: Form, value: &Value) -> Value {
    match value {
        Value::Map(schema) => Value::Map(converted(form, schema)),
        value => value.clone(),
    }
}

/// Tells all definitions that a schema refers to.
pub(super) fn references(schema: &Map, tell: &mut impl FnMut(&str)) {
    for (name, value) in schema.iter() {
        match (name, value) {
            ("$ref", Value::String(reference)) => tell(reference.rsplit('/').next().unwrap_or(reference)),
            (_, Value::Map(map)) => references(map, tell),
            (_, Value::List(elements)) => {
                elements.iter().filter_map(Value::as_map).for_each(|map| references(map, tell));
            }
            _ => {}
        }
    }
}
