//! What OpenAPI schemas of custom resources may say, whether they are structural or not.
//!
//! Does not: compile rules in CEL, or judge defaults; see [`super::definition_schemas`].
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/validation.go`
//! (`ValidateCustomResourceDefinitionOpenAPISchema`).

use fairlead_api::field::Error;
use fairlead_api::object::Value;

use super::{field_path, structural};
use crate::check::Cursor;
use crate::strategy::Errors;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

const LIST_TYPE: &str = "x-kubernetes-list-type";
const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// What is not supported, and whether it may be there when it holds nothing.
const UNSUPPORTED: [(&str, bool); 6] = [
    ("id", false),
    ("additionalItems", false),
    ("patternProperties", true),
    ("definitions", true),
    ("dependencies", false),
    ("$ref", false),
];

/// Rules that are younger than some definitions: one that was stored before may go on breaking them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    /// Types are OpenAPI's.
    pub(super) types: bool,
    /// Elements of sets are atomic.
    pub(super) sets: bool,
    /// Keys of lists are there.
    pub(super) keys: bool,
}

/// Where a schema stands, as far as that decides what it may say.
#[derive(Clone, Copy, Debug, Default)]
struct Place {
    in_metadata: bool,
    /// Why there may be no default.
    no_default: Option<&'static str>,
}

/// Complains of a root schema and of all within it.
pub(super) fn judge(schema: &Cursor<'_>, rules: Rules, errors: &mut Errors) {
    one(schema, Place::default(), true, rules, errors);
}

fn one(schema: &Cursor<'_>, place: Place, is_root: bool, rules: Rules, errors: &mut Errors) {
    if schema.map().is_none() {
        return;
    }
    words(schema, place, rules, errors);
    within(schema, place, is_root, rules, errors);
    let preserve = schema.get(PRESERVE);
    if preserve.is_present() && !preserve.truth() {
        preserve.invalid(errors, "must be true or undefined");
    }
    typed(schema, MAP_TYPE, "object", &["atomic", "granular"], errors);
    typed_list(schema, rules, errors);
    if rules.keys {
        errors.extend(bad_keys(schema));
    }
    for rule in schema.get("x-kubernetes-validations").items() {
        rule_words(schema, &rule, errors);
    }
}

/// What no schema may say.
fn words(schema: &Cursor<'_>, place: Place, rules: Rules, errors: &mut Errors) {
    let kind = schema.get("type");
    if rules.types && has_other_type(schema.value()) {
        kind.one_of(errors, &TYPES);
    }
    let default = schema.get("default");
    if let Some(why) = place.no_default.filter(|_| default.is_present()) {
        default.forbidden(errors, format!("must not be set {why}"));
    }
    for (name, may_be_empty) in UNSUPPORTED {
        let field = schema.get(name);
        if field.is_present() && !(may_be_empty && field.is_empty()) {
            field.forbidden(errors, format!("{name} is not supported"));
        }
    }
    if kind.text() == "null" {
        kind.forbidden(errors, "type cannot be set to null, use nullable as an alternative");
    }
    let (items, embedded, unique) =
        (schema.get("items"), schema.get("x-kubernetes-embedded-resource"), schema.get("uniqueItems"));
    if items.value().as_list().is_some_and(|schemas| !schemas.is_empty()) {
        items.forbidden(errors, "items must be a schema object and not an array");
    }
    if place.in_metadata && embedded.truth() {
        embedded.forbidden(errors, "must not be used inside of resource meta");
    }
    if unique.truth() {
        unique.forbidden(errors, "uniqueItems cannot be set to true since the runtime complexity becomes quadratic");
    }
}

/// Whether its type is none of OpenAPI's.
pub(super) fn has_other_type(schema: &Value) -> bool {
    schema.at(&["type"]).and_then(Value::as_str).is_some_and(|kind| !TYPES.contains(&kind))
}

fn within(schema: &Cursor<'_>, place: Place, is_root: bool, rules: Rules, errors: &mut Errors) {
    let (properties, others) = (schema.get("properties"), schema.get("additionalProperties"));
    if others.is_present() {
        if !properties.is_empty() && *others.value() != Value::Bool(true) {
            others.forbidden(errors, "additionalProperties and properties are mutual exclusive");
        }
        let no_default = match place.in_metadata {
            true => Some("inside additionalProperties applying to object metadata"),
            false => place.no_default,
        };
        one(&others, Place { no_default, ..place }, false, rules, errors);
    }
    let is_object = is_root || schema.get("x-kubernetes-embedded-resource").truth();
    for (name, property) in properties.entries() {
        let mut place = place;
        let of_meta = match name {
            "metadata" => Some("in top-level metadata"),
            "kind" => Some("in top-level kind"),
            "apiVersion" => Some("in top-level apiVersion"),
            _ => None,
        };
        if is_object && of_meta.is_some() {
            place.in_metadata = true;
            place.no_default = of_meta.filter(|_| is_root).or(place.no_default);
        }
        one(&property, place, false, rules, errors);
    }
    one(&schema.get("not"), place, false, rules, errors);
    for name in ["allOf", "oneOf", "anyOf"] {
        schema.get(name).items().for_each(|each| one(&each, place, false, rules, errors));
    }
    schema.get("definitions").entries().for_each(|(_, each)| one(&each, place, false, rules, errors));
    let items = schema.get("items");
    one(&items, place, false, rules, errors);
    items.items().for_each(|each| one(&each, place, false, rules, errors));
    schema.get("dependencies").entries().for_each(|(_, each)| one(&each, place, false, rules, errors));
}

/// A field that only suits schemas of one type, and takes these words.
fn typed(schema: &Cursor<'_>, name: &str, kind: &str, words: &[&str], errors: &mut Errors) {
    let (field, of) = (schema.get(name), schema.get("type"));
    if field.is_absent() {
        return;
    }
    let said = format!("must be {kind} if {name} is specified");
    match of.text() {
        "" => of.required(errors, said),
        text if text != kind => of.invalid(errors, said),
        _ => {}
    }
    if name == MAP_TYPE {
        field.one_of(errors, words);
    }
}

fn typed_list(schema: &Cursor<'_>, rules: Rules, errors: &mut Errors) {
    let (list, keys, items) = (schema.get(LIST_TYPE), schema.get(LIST_KEYS), schema.get("items"));
    typed(schema, LIST_TYPE, "array", &[], errors);
    if rules.sets && schema.get("type").text() == "array" {
        errors.extend(bad_set(schema));
    }
    if list.is_present() {
        list.one_of(errors, &["atomic", "set", "map"]);
    }
    let said = "must be map if x-kubernetes-list-map-keys is non-empty";
    match keys.is_empty() {
        false if list.is_absent() => list.required(errors, said),
        false if list.text() != "map" => list.invalid(errors, said),
        _ => {}
    }
    if list.text() != "map" {
        return;
    }
    if keys.is_empty() {
        keys.required(errors, "must not be empty if x-kubernetes-list-type is map");
    }
    let of = items.get("type");
    match items.value() {
        Value::Null => items.required(errors, "must have a schema if x-kubernetes-list-type is map"),
        Value::Map(_) if of.text() == "object" => known_keys(&items, &keys, errors),
        Value::Map(_) => of.invalid(errors, "must be object if parent array's x-kubernetes-list-type is map"),
        _ => items.invalid(errors, "must only have a single schema if x-kubernetes-list-type is map"),
    }
}

fn known_keys(items: &Cursor<'_>, keys: &Cursor<'_>, errors: &mut Errors) {
    let (properties, mut seen) = (items.get("properties"), Vec::new());
    for key in keys.texts() {
        let property = properties.key(key);
        let kind = property.get("type");
        if property.is_absent() {
            keys.invalid(errors, "entries must all be names of item properties");
        } else if matches!(kind.text(), "array" | "object") {
            // Upstream shows the type of the element, which is an object.
            let said = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(Error::invalid(kind.path(), "object", said));
        }
        if seen.contains(&key) {
            keys.invalid(errors, "must not contain duplicate entries");
        }
        seen.push(key);
    }
}

/// What is wrong with the elements of a set: those that have parts must not be merged.
pub(super) fn bad_set(schema: &Cursor<'_>) -> Option<Error> {
    let (list, items) = (schema.get(LIST_TYPE), schema.get("items"));
    let (kind, of, map) = (items.get("type"), items.get(LIST_TYPE), items.get(MAP_TYPE));
    let said = "must be atomic as item of a list with x-kubernetes-list-type=set";
    match kind.text() {
        _ if list.text() != "set" => None,
        "array" if of.is_present() && of.text() != "atomic" => Some(Error::invalid(of.path(), of.text(), said)),
        // Upstream shows the type of a list here too, which objects have not.
        "object" if map.text() != "atomic" => Some(Error::invalid(map.path(), of.value().clone(), said)),
        _ => None,
    }
}

/// What is wrong with the keys of a list's elements, and with elements that could be null.
pub(super) fn bad_keys(schema: &Cursor<'_>) -> Errors {
    let (list, items, mut errors) = (schema.get(LIST_TYPE), schema.get("items"), Errors::new());
    if items.map().is_none() || !matches!(list.text(), "set" | "map") {
        return errors;
    }
    let (nullable, properties, required) = (items.get("nullable"), items.get("properties"), items.get("required"));
    if nullable.truth() {
        nullable.forbidden(&mut errors, format!("cannot be nullable when {LIST_TYPE} is {}", list.text()));
    }
    for key in schema.get(LIST_KEYS).texts().filter(|_| list.text() == "map") {
        let property = properties.key(key);
        let (default, nullable) = (property.get("default"), property.get("nullable"));
        if property.is_present() && default.is_absent() && !required.texts().any(|each| each == key) {
            let said =
                "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            default.required(&mut errors, said);
        }
        if nullable.truth() {
            nullable.forbidden(&mut errors, "this property is in x-kubernetes-list-map-keys, so it cannot be nullable");
        }
    }
    errors
}

/// What stands around a rule in CEL.
fn rule_words(schema: &Cursor<'_>, rule: &Cursor<'_>, errors: &mut Errors) {
    let [text, message, expression, reason, path] =
        ["rule", "message", "messageExpression", "reason", "fieldPath"].map(|name| rule.get(name));
    let has_lines = |text: &str| text.contains(['\n', '\r']);
    let is_blank = |field: &Cursor<'_>| !field.text().is_empty() && field.text().trim().is_empty();
    if text.text().trim().is_empty() {
        text.required(errors, "rule is not specified");
    } else if is_blank(&message) {
        message.invalid(errors, "must be non-empty if specified");
    } else if has_lines(message.text().trim()) {
        message.invalid(errors, "must not contain line breaks");
    } else if has_lines(text.text().trim()) && message.text().is_empty() {
        message.required(errors, "message must be specified if rule contains line breaks");
    }
    if is_blank(&expression) {
        expression.required(errors, "messageExpression must be non-empty if specified");
    }
    if reason.is_present() {
        reason.one_of(errors, &REASONS);
    }
    if is_blank(&path) {
        path.invalid(errors, "must be non-empty if specified");
    }
    if has_lines(path.text()) {
        path.invalid(errors, "must not contain line breaks");
    }
    let is_known =
        || structural::refusal(schema.value()).is_some() || field_path::find(path.text(), schema.value(), true).is_ok();
    if !path.text().is_empty() && !is_known() {
        path.invalid(errors, "must be a valid path");
    }
}
