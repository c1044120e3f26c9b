//! Words for defaults: what is absent is filled in, what is there stays, and nothing is made to find that out.

use fairlead_api::gvk::Name;
use fairlead_api::object::{Map, Value};
use fairlead_api::protobuf;
use fairlead_api::schema::Schema;

/// Fills in a field.
pub(crate) fn fill(map: &mut Map, name: impl Into<Name>, value: impl Into<Value>) {
    let name = name.into();
    if map.get(&name).is_none() {
        map.insert(name, value);
    }
}

/// A struct of these fields.
pub(crate) fn structure<const N: usize>(fields: [(&'static str, Value); N]) -> Value {
    Value::Map(fields.into_iter().collect())
}

/// The map of that name, if there is one.
pub(crate) fn map<'m>(map: &'m mut Map, name: &str) -> Option<&'m mut Map> {
    map.get_mut(name)?.as_map_mut()
}

/// The list of that name; empty when there is none.
pub(crate) fn list<'m>(map: &'m mut Map, name: &str) -> &'m mut [Value] {
    match map.get_mut(name) {
        Some(Value::List(elements)) => elements,
        _ => &mut [],
    }
}

/// Whether two values say the same: what is empty says as much as what is not there, as upstream's semantic equality has it.
pub(crate) fn same(one: Option<&Value>, other: Option<&Value>) -> bool {
    match (one.unwrap_or(&Value::Null), other.unwrap_or(&Value::Null)) {
        (Value::Map(one), Value::Map(other)) if one != other => {
            let in_both = |(name, value): (&str, &Value)| same(Some(value), other.get(name));
            one.iter().all(in_both)
                && other.iter().all(|(name, value)| one.get(name).is_some() || same(None, Some(value)))
        }
        (Value::List(one), Value::List(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(Some(one), Some(other)))
        }
        (Value::Null, Value::List(list)) | (Value::List(list), Value::Null) => list.is_empty(),
        (Value::Null, Value::Map(map)) | (Value::Map(map), Value::Null) => {
            map.iter().all(|(_, value)| same(None, Some(value)))
        }
        (one, other) => one == other,
    }
}

/// Whether two structs of the type of that name say the same. Stricter than [`same`]: an empty struct behind a pointer is
/// something, as a selector of everything is.
pub(crate) fn same_struct(type_name: &str, one: &Value, other: &Value) -> bool {
    let ty = Schema::builtin().by_name(type_name).expect("a type of the table");
    // Protobuf tells apart just that: it has no word for an empty list or map.
    let written = |value: &Value| {
        let mut wire = Vec::new();
        protobuf::encode_into(&mut wire, ty, value.as_map()?);
        Some(wire)
    };
    one == other || written(one) == written(other)
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn what_is_empty_says_nothing() {
        let value = |text: &str| json::decode_value(text.as_bytes()).unwrap();
        for (one, other, expected) in [
            (r#"{"a":[],"b":{}}"#, "{}", true),
            (r#"{"a":{"b":[]}}"#, "null", true),
            (r#"{"a":[1]}"#, "{}", false),
            (r#"{"a":0}"#, "{}", false),
            (r#"[{"a":1}]"#, r#"[{"a":1,"b":{}}]"#, true),
            (r#"[1]"#, "[1,2]", false),
        ] {
            assert_eq!(same(Some(&value(one)), Some(&value(other))), expected, "{one} {other}");
            assert_eq!(same(Some(&value(other)), Some(&value(one))), expected, "{other} {one}");
        }
    }
}
