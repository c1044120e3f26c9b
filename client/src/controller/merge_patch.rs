//! Computes JSON merge patches (RFC 7396).

use fairlead_api::object::{Map, Value};

/// The patch that turns `old` into `new`.
pub(super) fn between(old: &Map, new: &Map) -> Map {
    let difference = |_: &str, old: Option<&Value>, new: Option<&Value>| {
        Ok::<_, std::convert::Infallible>(match (old, new) {
            _ if old == new => None,
            (Some(Value::Map(old)), Some(Value::Map(new))) => Some(Value::Map(between(old, new))),
            (_, new) => Some(new.cloned().unwrap_or(Value::Null)),
        })
    };
    let Ok(patch) = old.try_zip(new, difference);
    patch
}
