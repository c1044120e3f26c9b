//! Every schema of a definition, and every schema within a schema.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/validation.go` (`SchemaHas`).

use fairlead_api::field::Path;
use fairlead_api::object::{Object, Value};

/// Where a schema holds others; the second: by name. In the order in which upstream looks.
const WITHIN: [(&str, bool); 11] = [
    ("items", false),
    ("allOf", false),
    ("anyOf", false),
    ("oneOf", false),
    ("not", false),
    ("properties", true),
    ("additionalProperties", false),
    ("patternProperties", true),
    ("additionalItems", false),
    ("definitions", true),
    ("dependencies", true),
];

/// Whether something holds of the schema or of one within it.
pub(super) fn any(schema: &Value, is: &mut dyn FnMut(&Value) -> bool) -> bool {
    let Some(fields) = schema.as_map() else { return false };
    is(schema)
        || WITHIN.iter().any(|(name, by_name)| match fields.get(name) {
            Some(Value::List(schemas)) => schemas.iter().any(|each| any(each, is)),
            Some(Value::Map(schemas)) if *by_name => schemas.iter().any(|(_, each)| any(each, is)),
            Some(schema) => any(schema, is),
            None => false,
        })
}

/// The schemas of a definition's spec: the one of all versions, or one for each.
pub(super) fn of_spec(spec: &Value) -> impl Iterator<Item = &Value> {
    let versions = spec.at(&["versions"]).and_then(Value::as_list).unwrap_or_default();
    let of_versions = versions.iter().filter_map(|version| version.at(&["schema", "openAPIV3Schema"]));
    spec.at(&["validation", "openAPIV3Schema"]).into_iter().chain(of_versions)
}

/// The same with their places.
pub(super) fn placed(definition: &Object) -> impl Iterator<Item = (Path, &Value)> {
    let (spec, path) = (definition.fields.get("spec"), Path::new("spec"));
    let shared = spec.and_then(|spec| spec.at(&["validation", "openAPIV3Schema"]));
    let versions = spec.and_then(|spec| spec.at(&["versions"])?.as_list()).unwrap_or_default();
    let shared = shared.map(|schema| (path.child("validation").child("openAPIV3Schema"), schema));
    shared.into_iter().chain(versions.iter().enumerate().filter_map(move |(at, version)| {
        let place = path.child("versions").index(at).child("schema").child("openAPIV3Schema");
        Some((place, version.at(&["schema", "openAPIV3Schema"])?))
    }))
}
