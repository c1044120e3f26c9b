//! The older document as protobuf: the form that old clients ask for.
//!
//! Extensions travel as YAML text; JSON is some. Expects a document of [`super::all`]: what that never says has no place here.
//! Source: gnostic `openapiv2/OpenAPIv2.proto`.

use crate::json;
use crate::object::{Map, Value};
use crate::protobuf::{put_bytes, put_fixed64, put_message, put_varint};

/// The document of [`super::all`], encoded.
pub fn to_protobuf(document: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(document.len());
    let Ok(Value::Map(document)) = json::decode_value(document) else { return out };
    text(&mut out, 1, document.get("swagger"));
    if let Some(info) = map(&document, "info") {
        put_message(&mut out, 2, |out| {
            text(out, 1, info.get("title"));
            text(out, 2, info.get("version"));
        });
    }
    put_message(&mut out, 8, |out| named(out, 2, map(&document, "paths"), path_item));
    put_message(&mut out, 9, |out| named(out, 1, map(&document, "definitions"), schema));
    for requirement in list(&document, "security").iter().filter_map(Value::as_map) {
        put_message(&mut out, 12, |out| {
            for (name, scopes) in requirement.iter() {
                put_message(out, 1, |out| {
                    put_bytes(out, 1, name.as_bytes());
                    put_message(out, 2, |out| texts(out, 1, Some(scopes)));
                });
            }
        });
    }
    put_message(&mut out, 13, |out| {
        named(out, 1, map(&document, "securityDefinitions"), |out, scheme| {
            put_message(out, 2, |out| {
                for (number, name) in [(1, "type"), (2, "name"), (3, "in"), (4, "description")] {
                    text(out, number, scheme.get(name));
                }
            });
        });
    });
    out
}

pub(super) fn map<'a>(of: &'a Map, name: &str) -> Option<&'a Map> {
    of.get(name)?.as_map()
}

pub(super) fn list<'a>(of: &'a Map, name: &str) -> &'a [Value] {
    of.list(name)
}

pub(super) fn text(out: &mut Vec<u8>, number: u32, value: Option<&Value>) {
    if let Some(text) = value.and_then(Value::as_str).filter(|text| !text.is_empty()) {
        put_bytes(out, number, text.as_bytes());
    }
}

pub(super) fn texts(out: &mut Vec<u8>, number: u32, value: Option<&Value>) {
    for text in value.and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_str) {
        put_bytes(out, number, text.as_bytes());
    }
}

pub(super) fn truth(out: &mut Vec<u8>, number: u32, value: Option<&Value>) {
    if value == Some(&Value::Bool(true)) {
        put_varint(out, number, 1);
    }
}

pub(super) fn number(out: &mut Vec<u8>, at: u32, value: Option<&Value>) {
    let number = match value {
        Some(Value::Int(number)) => *number as f64,
        Some(Value::Float(number)) => *number,
        _ => return,
    };
    put_fixed64(out, at, number.to_bits());
}

pub(super) fn integer(out: &mut Vec<u8>, number: u32, value: Option<&Value>) {
    if let Some(value) = value.and_then(Value::as_int) {
        put_varint(out, number, value.cast_unsigned());
    }
}

/// Any value, as YAML.
pub(super) fn any(out: &mut Vec<u8>, number: u32, value: &Value) {
    put_message(out, number, |out| {
        let mut yaml = json::to_vec(value);
        yaml.push(b'\n');
        put_bytes(out, 2, &yaml);
    });
}

/// A map as a list of names and messages.
pub(super) fn named(out: &mut Vec<u8>, number: u32, of: Option<&Map>, each: impl Fn(&mut Vec<u8>, &Map)) {
    for (name, value) in of.into_iter().flat_map(Map::iter) {
        let Value::Map(value) = value else { continue };
        put_message(out, number, |out| {
            put_bytes(out, 1, name.as_bytes());
            put_message(out, 2, |out| each(out, value));
        });
    }
}

/// What begins with `x-`.
pub(super) fn extensions(out: &mut Vec<u8>, number: u32, of: &Map) {
    for (name, value) in of.iter().filter(|(name, _)| name.starts_with("x-")) {
        put_message(out, number, |out| {
            put_bytes(out, 1, name.as_bytes());
            any(out, 2, value);
        });
    }
}

fn path_item(out: &mut Vec<u8>, item: &Map) {
    let methods = [(2, "get"), (3, "put"), (4, "post"), (5, "delete"), (6, "options"), (7, "head"), (8, "patch")];
    for (number, method) in methods {
        if let Some(operation) = map(item, method) {
            put_message(out, number, |out| of_operation(out, operation));
        }
    }
    parameters(out, 9, item);
}

fn of_operation(out: &mut Vec<u8>, of: &Map) {
    texts(out, 1, of.get("tags"));
    text(out, 5, of.get("operationId"));
    texts(out, 6, of.get("produces"));
    texts(out, 7, of.get("consumes"));
    parameters(out, 8, of);
    put_message(out, 9, |out| {
        for (code, response) in map(of, "responses").into_iter().flat_map(Map::iter) {
            let Value::Map(response) = response else { continue };
            put_message(out, 1, |out| {
                put_bytes(out, 1, code.as_bytes());
                put_message(out, 2, |out| put_message(out, 1, |out| of_response(out, response)));
            });
        }
    });
    texts(out, 10, of.get("schemes"));
    extensions(out, 13, of);
}

fn of_response(out: &mut Vec<u8>, of: &Map) {
    text(out, 1, of.get("description"));
    if let Some(of) = map(of, "schema") {
        put_message(out, 2, |out| put_message(out, 1, |out| schema(out, of)));
    }
}

fn parameters(out: &mut Vec<u8>, number: u32, of: &Map) {
    for parameter in list(of, "parameters").iter().filter_map(Value::as_map) {
        put_message(out, number, |out| put_message(out, 1, |out| of_parameter(out, parameter)));
    }
}

fn of_parameter(out: &mut Vec<u8>, of: &Map) {
    let place = of.text("in").unwrap_or_default();
    if place == "body" {
        return put_message(out, 1, |out| {
            text(out, 2, of.get("name"));
            text(out, 3, of.get("in"));
            truth(out, 4, of.get("required"));
            if let Some(of) = map(of, "schema") {
                put_message(out, 5, |out| schema(out, of));
            }
        });
    }
    // Two messages with the same fields, whose numbers part behind the name.
    let (kind, shift) = if place == "path" { (4, 0) } else { (3, 1) };
    put_message(out, 2, |out| {
        put_message(out, kind, |out| {
            truth(out, 1, of.get("required"));
            text(out, 2, of.get("in"));
            text(out, 4, of.get("name"));
            text(out, 5 + shift, of.get("type"));
            truth(out, 19 + shift, of.get("uniqueItems"));
        });
    });
}

fn schema(out: &mut Vec<u8>, of: &Map) {
    for (number, name) in [(1, "$ref"), (2, "format"), (3, "title"), (4, "description")] {
        text(out, number, of.get(name));
    }
    if let Some(default) = of.get("default") {
        any(out, 5, default);
    }
    for (at, name) in [(6, "multipleOf"), (7, "maximum"), (9, "minimum")] {
        number(out, at, of.get(name));
    }
    truth(out, 8, of.get("exclusiveMaximum"));
    truth(out, 10, of.get("exclusiveMinimum"));
    let lengths = [(11, "maxLength"), (12, "minLength"), (14, "maxItems"), (15, "minItems")];
    for (at, name) in lengths.into_iter().chain([(17, "maxProperties"), (18, "minProperties")]) {
        integer(out, at, of.get(name));
    }
    text(out, 13, of.get("pattern"));
    truth(out, 16, of.get("uniqueItems"));
    texts(out, 19, of.get("required"));
    list(of, "enum").iter().for_each(|value| any(out, 20, value));
    match of.get("additionalProperties") {
        Some(Value::Map(of)) => put_message(out, 21, |out| put_message(out, 1, |out| schema(out, of))),
        Some(Value::Bool(allowed)) => put_message(out, 21, |out| put_varint(out, 2, u64::from(*allowed))),
        _ => {}
    }
    if let Some(ty) = of.text("type") {
        put_message(out, 22, |out| put_bytes(out, 1, ty.as_bytes()));
    }
    if let Some(items) = map(of, "items") {
        put_message(out, 23, |out| put_message(out, 1, |out| schema(out, items)));
    }
    if let Some(properties) = map(of, "properties") {
        put_message(out, 25, |out| named(out, 1, Some(properties), schema));
    }
    if let Some(example) = of.get("example") {
        any(out, 30, example);
    }
    extensions(out, 31, of);
}
