//! Checksums of objects that are the same in JSON and in protobuf, as sent and as stored.

use crc32c::crc32c_append;
use fairlead_api::object::{Map, Object, Value};
use fairlead_plane_history::{Content, Digest};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;

/// The digest of an object.
pub fn content_digest(object: &Object) -> Digest {
    digest(object, &object.fields)
}

/// The content of an object in the store.
pub fn stored_content(object: &Object) -> Content {
    let mut content = Content::from_iter([content_digest(object)]);
    if object.kind.group.is_empty() && object.kind.kind == ConfigMap::KIND {
        content.entries = entries(object);
    }
    content
}

pub(crate) fn of_list(list: &Object) -> Content {
    let items = list.fields.list("items").iter().filter_map(Value::as_map);
    items.filter(|item| item.map("metadata").is_some()).map(|item| digest(list, item)).collect()
}

/// The data of a ConfigMap or of a merge patch of one. A patch's directives and removals are left out.
pub(crate) fn entries(object: &Object) -> Vec<u32> {
    let data = ConfigMap::from_ref(object).data();
    let set = data.iter().filter(|(key, value)| !key.starts_with('$') && !value.is_empty());
    set.map(|(key, value)| text(text(0, key), value)).collect()
}

fn digest(typed: &Object, fields: &Map) -> Digest {
    let api_version = format!("{}/{}", typed.kind.group, typed.kind.version).trim_start_matches('/').to_owned();
    let metadata = fields.map("metadata").and_then(|metadata| of_map(metadata, &["resourceVersion", "selfLink"]));
    Digest::new(api_version, metadata.unwrap_or(0), of_map(fields, &["apiVersion", "kind", "metadata"]).unwrap_or(0))
}

fn text(sum: u32, text: &str) -> u32 {
    crc32c_append(crc32c_append(sum, &text.len().to_le_bytes()), text.as_bytes())
}

/// The multiplication keeps equal changes at two depths from cancelling out, as they can in nested CRCs.
fn nest(sum: u32, inner: u32) -> u32 {
    crc32c_append(sum, &inner.wrapping_mul(0x9e37_79b1).to_le_bytes())
}

fn of_map(map: &Map, skipped: &[&str]) -> Option<u32> {
    let mut sum = None;
    for (name, value) in map.iter().filter(|(name, _)| !skipped.contains(name)) {
        let inner = match value {
            // A custom resource has it decoded, and its metadata alone has it as embedded JSON.
            Value::Map(_) if name == "fieldsV1" => {
                let mut json = Vec::new();
                fairlead_api::json::encode_value(&mut json, value);
                of_value(&Value::Raw(String::from_utf8_lossy(&json).as_ref().into()))
            }
            _ => of_value(value),
        };
        if let Some(inner) = inner {
            sum = Some(nest(text(sum.unwrap_or(0), name), inner));
        }
    }
    sum
}

/// `None` for a zero value, which one encoding has where the other has nothing.
fn of_value(value: &Value) -> Option<u32> {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) => None,
        Value::Bool(true) => Some(1),
        Value::Int(number) => Some(crc32c_append(2, &number.to_le_bytes())),
        Value::Float(number) => Some(crc32c_append(3, &number.to_le_bytes())),
        Value::String(string) => (!string.is_empty()).then(|| text(4, string)),
        // An encoder may indent embedded JSON, and escape more of it.
        Value::Raw(json) if json.contains([' ', '\n']) || json.contains("\\u00") => {
            let plain = json.replace("\\u003c", "<").replace("\\u003e", ">").replace("\\u0026", "&");
            Some(text(5, &plain.replace([' ', '\n'], "")))
        }
        Value::Raw(json) => Some(text(5, json)),
        Value::List(items) if items.is_empty() => None,
        Value::List(items) => Some(items.iter().fold(6, |sum, item| nest(sum, of_value(item).unwrap_or(0)))),
        Value::Map(map) => of_map(map, &[]),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{Form, encode};

    use super::*;
    use crate::decode;

    fn config_map(version: &str, label: &str, value: &str) -> Object {
        let mut map = ConfigMap::named("ns", "a");
        map.meta_mut().set_resource_version(version);
        map.meta_mut().labels_mut().insert("label", label);
        map.data_mut().insert("key", value);
        map.into_object()
    }

    #[test]
    fn digest_depends_on_the_content_and_not_on_the_encoding_or_the_version() {
        let stored = content_digest(&decode(&encode(&config_map("", "x", "y"), Form::Protobuf).unwrap()).unwrap());
        let differences = |label, value| {
            let sent = content_digest(&decode(&encode(&config_map("7", label, value), Form::Json).unwrap()).unwrap());
            (sent.metadata_differs(&stored), sent.body_differs(&stored))
        };
        assert_eq!(differences("x", "y"), (false, false));
        assert_eq!(differences("X", "y"), (true, false));
        assert_eq!(differences("x", "Y"), (false, true));
    }

    #[test]
    fn metadata_of_a_custom_resource_has_the_same_digest_alone() {
        let digest = |api_version: &str, kind: &str, field: &str| {
            let metadata = format!(r#"{{"name":"a","managedFields":[{{"fieldsV1":{{"f:{field}":{{}}}}}}]}}"#);
            let json = format!(r#"{{"apiVersion":"{api_version}","kind":"{kind}","metadata":{metadata}}}"#);
            content_digest(&decode(json.as_bytes()).unwrap())
        };
        let stored = digest("example.com/v1", "Widget", "spec");
        assert!(!digest("meta.k8s.io/v1", "PartialObjectMetadata", "spec").metadata_differs(&stored));
        assert!(digest("meta.k8s.io/v1", "PartialObjectMetadata", "status").metadata_differs(&stored));
    }
}
