//! JSON merge patches: what the patch names is set, what it sets to null goes away.
//!
//! Promises: linear in the size of patch and target. Differs from the RFC where upstream does: nulls are also dropped out of
//! the objects in a new list.
//! Source: RFC 7396, `gopkg.in/evanphx/json-patch.v4` (`merge.go`).

use std::convert::Infallible;

use crate::object::{Map, Value};

/// Merges a patch into what is there.
pub fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Map(target), Value::Map(patch)) => merge_maps(target, patch),
        (target, patch) => *target = without_nulls(patch),
    }
}

/// The same for the fields of objects.
pub fn merge_maps(target: &mut Map, patch: Map) {
    let Ok(()) = target.try_merge::<Infallible>(patch, |_, was, patch| {
        Ok(match (was, patch) {
            (_, Value::Null) => None,
            (Some(mut was), patch) => {
                merge(&mut was, patch);
                Some(was)
            }
            (None, patch) => Some(without_nulls(patch)),
        })
    });
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Map(map) => {
            let kept = map.into_iter().filter(|(_, value)| *value != Value::Null);
            Value::Map(kept.map(|(name, value)| (name, without_nulls(value))).collect())
        }
        Value::List(elements) => Value::List(elements.into_iter().map(without_nulls).collect()),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    fn merged(target: &str, patch: &str) -> String {
        let value = |text: &str| json::decode_value(text.as_bytes()).unwrap();
        let mut target = value(target);
        merge(&mut target, value(patch));
        let mut out = Vec::new();
        json::encode_value(&mut out, &target);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_examples_of_the_rfc_come_out_as_there() {
        for (target, patch, result) in [
            (r#"{"a":"b"}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"b":"c"}"#, r#"{"a":"b","b":"c"}"#),
            (r#"{"a":"b"}"#, r#"{"a":null}"#, r"{}"),
            (r#"{"a":"b","b":"c"}"#, r#"{"a":null}"#, r#"{"b":"c"}"#),
            (r#"{"a":["b"]}"#, r#"{"a":"c"}"#, r#"{"a":"c"}"#),
            (r#"{"a":"c"}"#, r#"{"a":["b"]}"#, r#"{"a":["b"]}"#),
            (r#"{"a":{"b":"c"}}"#, r#"{"a":{"b":"d","c":null}}"#, r#"{"a":{"b":"d"}}"#),
            (r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, r#"{"a":[1]}"#),
            (r#"["a","b"]"#, r#"["c","d"]"#, r#"["c","d"]"#),
            (r#"{"a":"b"}"#, r#"["c"]"#, r#"["c"]"#),
            (r#"{"e":null}"#, r#"{"a":1}"#, r#"{"a":1,"e":null}"#),
            (r#"[1,2]"#, r#"{"a":"b","c":null}"#, r#"{"a":"b"}"#),
            (r"{}", r#"{"a":{"bb":{"ccc":null}}}"#, r#"{"a":{"bb":{}}}"#),
        ] {
            assert_eq!(merged(target, patch), result, "{target} {patch}");
        }
    }

    #[test]
    fn nulls_leave_the_objects_of_a_new_list_but_not_the_list() {
        assert_eq!(merged("{}", r#"{"a":[null,{"b":null,"c":1}]}"#), r#"{"a":[null,{"c":1}]}"#);
    }
}
