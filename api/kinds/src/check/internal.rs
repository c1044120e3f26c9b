//! Bad values that are whole structs, as complaints show them: upstream prints its internal Go structs as JSON, which has
//! Go's names, Go's order and every field.
//!
//! Names and order come from the schema's type, which the internal one mirrors. Types of apimachinery are the same inside
//! and outside, and print as clients know them.
//! Source: apimachinery `pkg/util/validation/field/errors.go` (`ErrorBody`).

use fairlead_api::field::Error;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::{Codec, Field, Schema, Shape, TypeId};

use super::Cursor;
use crate::strategy::Errors;

const SAME_INSIDE: &str = "io.k8s.apimachinery.";

/// Go's names that are not the field's with a capital first letter.
const NAMES: [(&str, &str); 36] = [
    ("$ref", "Ref"),
    ("$schema", "Schema"),
    ("apiGroup", "APIGroup"),
    ("apiGroups", "APIGroups"),
    ("apiVersion", "APIVersion"),
    ("apiVersions", "APIVersions"),
    ("awsElasticBlockStore", "AWSElasticBlockStore"),
    ("caBundle", "CABundle"),
    ("cel", "CEL"),
    ("cephfs", "CephFS"),
    ("chapAuthDiscovery", "DiscoveryCHAPAuth"),
    ("chapAuthSession", "SessionCHAPAuth"),
    ("cidr", "CIDR"),
    ("cidrs", "CIDRs"),
    ("csi", "CSI"),
    ("diskURI", "DataDiskURI"),
    ("fc", "FC"),
    ("fsType", "FSType"),
    ("gcePersistentDisk", "GCEPersistentDisk"),
    ("gmsaCredentialSpec", "GMSACredentialSpec"),
    ("gmsaCredentialSpecName", "GMSACredentialSpecName"),
    ("id", "ID"),
    ("ip", "IP"),
    ("ipBlock", "IPBlock"),
    ("iqn", "IQN"),
    ("iscsi", "ISCSI"),
    ("iscsiInterface", "ISCSIInterface"),
    ("jsonPath", "JSONPath"),
    ("nfs", "NFS"),
    ("pdName", "PDName"),
    ("rbd", "RBD"),
    ("seLinuxOptions", "SELinuxOptions"),
    ("storageos", "StorageOS"),
    ("uid", "UID"),
    ("url", "URL"),
    ("wwids", "WWIDs"),
];

/// A struct of this type, by OpenAPI's name, to be shown in a complaint.
pub fn shown(type_name: &str, value: &Cursor<'_>) -> Value {
    let schema = Schema::builtin();
    let Some(id) = schema.by_name(type_name) else { return value.value().clone() };
    raw(|out| match value.value() {
        Value::Null => out.extend_from_slice(b"null"),
        Value::List(elements) => {
            joined(out, b"[]", elements, |out, each| structure(out, schema, id, each.as_map()));
        }
        other => structure(out, schema, id, other.as_map()),
    })
}

/// Complains when a struct of this type is not what it was.
pub fn immutable(type_name: &str, value: &Cursor<'_>, old: &Cursor<'_>, errors: &mut Errors) {
    if value.value() != old.value() {
        errors.push(Error::invalid(value.path(), shown(type_name, value), "field is immutable"));
    }
}

/// The same where Go holds the struct by value: nothing is a struct that says nothing.
pub fn immutable_value(type_name: &str, value: &Cursor<'_>, old: &Cursor<'_>, errors: &mut Errors) {
    let nothing = Value::Map(Map::new());
    let or_nothing = |cursor: &Cursor<'_>| if cursor.is_absent() { nothing.clone() } else { cursor.value().clone() };
    let (value_now, value_then) = (or_nothing(value), or_nothing(old));
    immutable(type_name, &value.with(Some(&value_now)), &old.with(Some(&value_then)), errors);
}

/// Fields of a type that stand earlier inside, and where.
const MOVED: [(&str, &str, usize); 3] = [
    ("JSONSchemaProps", "nullable", 5),
    ("PersistentVolumeSource", "quobyte", 6),
    ("PersistentVolumeSource", "flexVolume", 8),
];

fn raw(write: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut out = Vec::new();
    write(&mut out);
    Value::Raw(String::from_utf8(out).expect("JSON is UTF-8").into_boxed_str())
}

fn joined<T>(
    out: &mut Vec<u8>,
    around: &[u8; 2],
    all: impl IntoIterator<Item = T>,
    mut each: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(around[0]);
    for (at, one) in all.into_iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        each(out, one);
    }
    out.push(around[1]);
}

fn named(out: &mut Vec<u8>, name: &str) {
    json::encode_value(out, &Value::from(name));
    out.push(b':');
}

fn go_name(name: &str) -> String {
    if let Some((_, known)) = NAMES.iter().find(|(json, _)| *json == name) {
        return (*known).to_owned();
    }
    let words = name.strip_prefix("x-kubernetes-").map(|rest| format!("x-{rest}"));
    let words = words.as_deref().unwrap_or(name).split('-');
    words.flat_map(|word| word[..1].to_uppercase().chars().chain(word[1..].chars()).collect::<Vec<_>>()).collect()
}

fn structure(out: &mut Vec<u8>, schema: &Schema, id: TypeId, fields: Option<&Map>) {
    let ty = schema.ty(id);
    if ty.name.starts_with(SAME_INSIDE) {
        let object = Object { kind: GroupVersionKind::of("", "", ""), fields: fields.cloned().unwrap_or_default() };
        json::encode_into(out, &object, Some(id));
        return;
    }
    let mut fields_in_order: Vec<&Field> = ty.fields.iter().collect();
    for (_, name, earlier) in MOVED.iter().filter(|(name, ..)| ty.base_name() == *name) {
        if let Some(later) = fields_in_order.iter().position(|field| field.name == *name) {
            fields_in_order[*earlier..=later].rotate_right(1);
        }
    }
    let parts = fields_in_order.into_iter().map(|field| {
        let (mut part, value) = (Vec::new(), fields.and_then(|fields| fields.get(field.name)));
        if field.name == "metadata" {
            // It is embedded, so that its fields are the struct's.
            shaped(&mut part, schema, schema.shape(field.shape), value);
            return part[1..part.len() - 1].to_vec();
        }
        named(&mut part, &go_name(field.name));
        match value {
            None if field.pointer => part.extend_from_slice(b"null"),
            value => shaped(&mut part, schema, schema.shape(field.shape), value),
        }
        part
    });
    joined(out, b"{}", parts.filter(|part| !part.is_empty()), |out, part| out.extend_from_slice(&part));
}

fn shaped(out: &mut Vec<u8>, schema: &Schema, shape: Shape, value: Option<&Value>) {
    match (shape, value) {
        (Shape::Struct(id), value) => structure(out, schema, id, value.and_then(Value::as_map)),
        (Shape::List(of) | Shape::Items(of), Some(Value::List(elements))) => {
            joined(out, b"[]", elements, |out, each| shaped(out, schema, schema.shape(of), Some(each)));
        }
        (Shape::Map(of), Some(Value::Map(map))) => joined(out, b"{}", map.iter(), |out, (key, value)| {
            named(out, key);
            shaped(out, schema, schema.shape(of), Some(value));
        }),
        (Shape::Codec(Codec::SchemaOrBool(id)), Some(value)) => {
            out.extend_from_slice(if *value == Value::Bool(false) {
                b"{\"Allows\":false"
            } else {
                b"{\"Allows\":true"
            });
            out.extend_from_slice(b",\"Schema\":");
            schema_or_null(out, schema, id, value);
            out.push(b'}');
        }
        (Shape::Codec(Codec::SchemaOrArray(id)), Some(value)) => {
            out.extend_from_slice(b"{\"Schema\":");
            schema_or_null(out, schema, id, value);
            out.extend_from_slice(b",\"JSONSchemas\":");
            match value.as_list() {
                Some(schemas) => joined(out, b"[]", schemas, |out, each| structure(out, schema, id, each.as_map())),
                None => out.extend_from_slice(b"null"),
            }
            out.push(b'}');
        }
        (_, Some(value)) => json::encode_value(out, value),
        (Shape::Bool, None) => out.extend_from_slice(b"false"),
        (Shape::Int32 | Shape::Int64 | Shape::Float64, None) => out.push(b'0'),
        (Shape::String, None) => out.extend_from_slice(b"\"\""),
        (Shape::Codec(Codec::Quantity), None) => out.extend_from_slice(b"\"0\""),
        (_, None) => out.extend_from_slice(b"null"),
    }
}

fn schema_or_null(out: &mut Vec<u8>, schema: &Schema, id: TypeId, value: &Value) {
    match value.as_map() {
        Some(fields) => structure(out, schema, id, Some(fields)),
        None => out.extend_from_slice(b"null"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn structs_are_shown_as_go_prints_its_own() {
        let selector: Map = [("matchLabels", Value::Map([("a", "b")].into_iter().collect()))].into_iter().collect();
        let spec: Map = [("minAvailable", Value::Int(1)), ("selector", Value::Map(selector))].into_iter().collect();
        let shown = shown("io.k8s.api.policy.v1.PodDisruptionBudgetSpec", &Cursor::new("spec", Value::Map(spec)));
        assert_eq!(
            fairlead_api::field::shown(&shown),
            r#"{"MinAvailable":1,"Selector":{"matchLabels":{"a":"b"}},"MaxUnavailable":null,"UnhealthyPodEvictionPolicy":null}"#
        );
    }

    #[test]
    fn schemas_have_an_order_of_their_own() {
        let schema = json::decode_value(
            br#"{"type":"object","nullable":true,"additionalProperties":false,"items":{"type":"a"}}"#,
        );
        let shown = shown(
            "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1beta1.JSONSchemaProps",
            &Cursor::new("schema", schema.unwrap()),
        );
        let shown = fairlead_api::field::shown(&shown);
        for part in [
            r#"{"ID":"","Schema":"","Ref":null,"Description":"","Type":"object","Nullable":true,"Format":"","Title":"","#,
            r#""Items":{"Schema":{"ID":"","Schema":"","Ref":null,"Description":"","Type":"a","#,
            r#""JSONSchemas":null},"AllOf":null,"#,
            r#""AdditionalProperties":{"Allows":false,"Schema":null},"PatternProperties":null"#,
            r#""Example":null,"XPreserveUnknownFields":null"#,
        ] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
    }

    #[test]
    fn names_are_gos() {
        for (json, go) in [
            ("matchLabels", "MatchLabels"),
            ("apiGroup", "APIGroup"),
            ("x-kubernetes-list-map-keys", "XListMapKeys"),
            ("nonResourceURLs", "NonResourceURLs"),
        ] {
            assert_eq!(go_name(json), go);
        }
    }
}
