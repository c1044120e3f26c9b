//! Resources within resources are judged as such: they have a kind, a version and metadata.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/objectmeta/validation.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_kinds::Errors;
use fairlead_kinds::check::{metadata, names};

use crate::schema::{Others, Schema};

/// Complains of resources within a value, and of the value itself if it is one.
pub(crate) fn judge(path: &Path, value: &Value, schema: &Schema, errors: &mut Errors) {
    match value {
        Value::Map(fields) => {
            if schema.is_resource {
                resource(path, fields, errors);
            }
            within(path, fields, schema, errors);
        }
        Value::List(elements) => {
            if let Some(items) = &schema.items {
                elements.iter().enumerate().for_each(|(at, element)| judge(&path.index(at), element, items, errors));
            }
        }
        _ => {}
    }
}

/// Complains of resources within the fields alone.
pub(crate) fn within(path: &Path, fields: &Map, schema: &Schema, errors: &mut Errors) {
    for (name, value) in fields.iter() {
        match (schema.properties.get(name), &schema.others) {
            (Some(property), _) => judge(&path.child(name), value, property, errors),
            (None, Others::Of(others)) => judge(&path.key(name), value, others, errors),
            _ => {}
        }
    }
}

fn resource(path: &Path, fields: &Map, errors: &mut Errors) {
    for name in ["apiVersion", "kind"] {
        let field = path.child(name);
        match fields.get(name) {
            None => errors.push(Error::required(&field, "")),
            Some(Value::String(text)) if text.is_empty() => {
                errors.push(Error::invalid(&field, "", "must not be empty"))
            }
            Some(Value::String(text)) => {
                let problem = match name {
                    "kind" => {
                        let problems = names::dns_1035_label(&text.to_lowercase(), false).join(",");
                        let said = "may have mixed case, but should otherwise match";
                        (!problems.is_empty()).then(|| format!("{said}: {problems}"))
                    }
                    _ => GroupVersion::parse(text).err().map(|error| error.to_string()),
                };
                errors.extend(problem.map(|problem| Error::invalid(&field, text.as_str(), problem)));
            }
            Some(other) => errors.push(Error::invalid(&field, other.clone(), "must be a string")),
        }
    }
    let Some(Value::Map(own)) = fields.get("metadata") else { return };
    let mut object = Object { kind: GroupVersionKind::of("", "", ""), fields: Map::new() };
    object.fields.insert("metadata", own.clone());
    if object.name().is_empty() {
        // It need not have one.
        object.set_name("fakename");
    }
    let is_namespaced = !object.namespace().is_empty();
    for error in metadata::created(&object, is_namespaced, &names::path_segment).listed() {
        errors.push(Error { field: path.child(&error.field).to_string(), ..error });
    }
}
