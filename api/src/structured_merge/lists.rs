//! The steps that lead to the elements of a list.

use std::borrow::Cow;

use super::element::{Element, Scalar};
use super::types::{Elements, List};
use crate::object::{Map, Value};
use crate::text::quote;

/// The step that leads to an element of a list that is merged.
///
/// # Errors
/// When the element does not say which one it is.
pub(super) fn element<'a>(list: &'a List, value: &'a Value) -> Result<Element<'a>, String> {
    match &list.elements {
        Elements::Atomic => Err("invalid indexing of non-associative list".to_owned()),
        Elements::Set => set_element(value).map(Element::Value),
        Elements::Keyed(keys) => match value {
            Value::Map(map) => keyed_element(keys, map),
            Value::Null => Err("associative list with keys may not have a null element".to_owned()),
            _ => Err("associative list with keys may not have non-map elements".to_owned()),
        },
    }
}

fn set_element(value: &Value) -> Result<Scalar<'_>, String> {
    Scalar::of(value).ok_or_else(|| {
        let message = match value {
            Value::Map(_) | Value::Raw(_) => "associative list without keys has an element that's a map type",
            Value::List(_) => "not supported: associative list with lists as elements",
            _ => "associative list without keys has an element that's an explicit null",
        };
        message.to_owned()
    })
}

fn keyed_element<'a>(keys: &'a [(Cow<'static, str>, Option<Value>)], map: &'a Map) -> Result<Element<'a>, String> {
    let mut found = Vec::with_capacity(keys.len());
    for (name, default) in keys {
        // What Go holds by value is absent in canonical form when it is zero; then that is the default.
        let scalar = match map.get(name).or(default.as_ref()) {
            None => continue,
            Some(value) => Scalar::of(value).unwrap_or_else(|| other(value)),
        };
        found.push((Cow::Borrowed(name.as_ref()), scalar));
    }
    if found.is_empty() {
        let names: Vec<_> = keys.iter().map(|(name, _)| quote(name)).collect();
        return Err(format!(
            "associative list with keys has an element that omits all key fields [{}] (and doesn't have default values \
             for any key fields)",
            names.join(" ")
        ));
    }
    Ok(Element::Keyed(found))
}

fn other(value: &Value) -> Scalar<'static> {
    Scalar::Other(Cow::Owned(crate::json::to_string(value)))
}
