//! An object as a flat map from field paths to values, with what differs from run to run taken out.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use fairlead_api::json;
use fairlead_api::object::{Object, Value};
use regex::Regex;

use crate::workload::Ignore;

/// Values in JSON by paths such as `spec.containers[0].image` and `status.conditions[Ready].status`.
pub(crate) type Fields = BTreeMap<String, String>;

/// Fields that are never compared, by kind (empty for all) and path prefix.
const INCIDENTAL: [(&str, &str); 15] = [
    ("", "metadata.name"),
    ("", "metadata.uid"),
    ("", "metadata.generation"),
    ("", "metadata.managedFields"),
    ("", "status.observedGeneration"),
    // Large, and the same in every run.
    ("CustomResourceDefinition", "spec.versions"),
    ("Node", "status"),
    ("Pod", "spec.nodeName"),
    ("Pod", "status.containerStatuses"),
    ("Pod", "status.initContainerStatuses"),
    ("Pod", "status.hostIP"),
    ("Pod", "status.podIP"),
    ("Service", "spec.clusterIP"),
    ("Endpoints", "metadata.annotations"),
    ("EndpointSlice", "metadata.annotations"),
];

/// The ends of such paths, in any kind.
const INCIDENTAL_SUFFIXES: [&str; 4] =
    ["].observedGeneration", ".resourceVersion", ".clientConfig.url", ".clientConfig.caBundle"];

static VOLATILE: LazyLock<Regex> = LazyLock::new(|| {
    let uid = "(?<uid>[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})";
    let time = "(?<time>[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9:.]{8,}(Z|[+-][0-9:]{5}))";
    // The ranges of the cluster's pods and Services.
    let address = r"(?<address>10\.(88|96)\.[0-9]{1,3}\.[0-9]{1,3})";
    // The Job of a CronJob is named by its time in minutes.
    Regex::new(&format!("{uid}|{time}|{address}|-[0-9]{{8,}}")).expect("the pattern is valid")
});

/// Replaces UIDs, times and allocated addresses by placeholders.
pub(crate) fn scrub(text: &str) -> String {
    let placeholder = |found: &regex::Captures<'_>| match (found.name("uid"), found.name("time")) {
        (Some(_), _) => "<uid>",
        (_, Some(_)) => "<time>",
        _ if found.name("address").is_some() => "<address>",
        _ => "-<time>",
    };
    VOLATILE.replace_all(text, placeholder).into_owned()
}

/// What a report may show of a field. A Secret's values become digests, which are equal for equal values within this process.
/// Their key is random, so that a reader of the report cannot test guesses.
pub(crate) fn masked(object: &Object, path: &str, value: String) -> String {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let is_secret = object.kind.group.is_empty()
        && object.kind.kind == "Secret"
        && ["data.", "stringData.", "metadata.annotations."].iter().any(|prefix| path.starts_with(prefix));
    if is_secret { format!("<secret {:016x}>", KEY.hash_one(&value)) } else { value }
}

/// All fields of an object. Empty lists and maps have none.
pub(crate) fn flatten(object: &Object) -> Fields {
    let mut fields = Fields::new();
    for (name, value) in object.fields.iter() {
        add(&mut fields, name.to_owned(), value);
    }
    fields
}

fn add(fields: &mut Fields, path: String, value: &Value) {
    match value {
        Value::Null => {}
        Value::Map(map) => map.iter().for_each(|(name, value)| add(fields, format!("{path}.{name}"), value)),
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                let condition =
                    item.as_map().and_then(|item| item.text("type")).filter(|_| path.ends_with("conditions"));
                add(fields, format!("{path}[{}]", condition.map_or_else(|| index.to_string(), str::to_owned)), item);
            }
        }
        scalar => {
            let mut text = Vec::new();
            json::encode_value(&mut text, scalar);
            fields.insert(path, String::from_utf8_lossy(&text).into_owned());
        }
    }
}

/// The fields of an object that two correct runs should agree on.
pub(crate) fn comparable(object: &Object, ignore: &[Ignore]) -> Fields {
    let ignored = ignore.iter().filter_map(|ignore| Some((ignore.kind.as_str(), ignore.field.as_deref()?)));
    let of_kind =
        INCIDENTAL.into_iter().chain(ignored).filter(|(kind, _)| kind.is_empty() || *kind == object.kind.kind);
    let prefixes: Vec<&str> = of_kind.map(|(_, prefix)| prefix).collect();
    let is_compared = |path: &str| {
        !INCIDENTAL_SUFFIXES.iter().any(|suffix| path.ends_with(suffix))
            && !prefixes.iter().any(|prefix| path.starts_with(prefix))
    };
    let fields = flatten(object).into_iter().filter(|(path, _)| is_compared(path));
    fields.map(|(path, value)| (scrub(&path), masked(object, &path, scrub(&value)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparable_fields_have_no_identifiers_or_times() {
        let object = fairlead_plane_proxy::decode(
            br#"{"apiVersion":"x.io/v1","kind":"Thing","metadata":{"name":"a","generation":3},
            "spec":{"for":"job-29876543 0b0c5f0e-1d2a-4b3c-8d4e-5f6a7b8c9d0e","bytes":[12345678900],"token":"t"},
            "status":{"conditions":[{"type":"Ready","at":"2026-01-02T03:04:05Z","observedGeneration":3}]}}"#,
        );
        let ignore = [Ignore { kind: "Thing".into(), field: Some("spec.token".into()) }];
        let expected = [
            ("spec.bytes[0]", "12345678900"),
            ("spec.for", r#""job-<time> <uid>""#),
            ("status.conditions[Ready].at", r#""<time>""#),
            ("status.conditions[Ready].type", r#""Ready""#),
        ];
        assert_eq!(
            comparable(&object.unwrap(), &ignore),
            expected.map(|(path, value)| (path.into(), value.into())).into()
        );
    }

    #[test]
    fn a_secrets_values_are_compared_and_not_shown() {
        let fields = |value: &str| {
            let secret = serde_json::json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
                "metadata": {"name": "a", "annotations": {"copy": value}}, "data": {"password": value}});
            comparable(&fairlead_plane_proxy::decode(secret.to_string().as_bytes()).unwrap(), &[])
        };
        let (one, other) = (fields("aHVudGVy"), fields("b3RoZXJz"));
        assert_eq!(one, fields("aHVudGVy"));
        assert_eq!(one["type"], r#""Opaque""#);
        for path in ["data.password", "metadata.annotations.copy"] {
            assert!(one[path] != other[path] && !one[path].contains("aHVudGVy"), "{one:?}");
        }
    }
}
