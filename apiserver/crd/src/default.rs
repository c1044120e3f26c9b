//! Fills in what objects leave out, where their schema says what stands for it.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/defaulting/{algorithm,prunenulls}.go`.

use fairlead_api::object::{Map, Value};

use crate::schema::Schema;

/// What happens to a null in a field that is not nullable and has no default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nulls {
    Drop,
    /// It stays if the field has a type, so that validation rejects it.
    Keep,
}

/// Whether validation would reject a null in these fields after [`fill`] with [`Nulls::Keep`].
pub(crate) fn has_invalid_null(fields: &Map, schema: &Schema) -> bool {
    fn is_invalid(value: &Value, schema: &Schema) -> bool {
        match (value, &schema.items) {
            (Value::Null, _) => rejects_null(schema) && schema.default.is_none(),
            (Value::Map(fields), _) => has_invalid_null(fields, schema),
            (Value::List(elements), Some(items)) => elements.iter().any(|element| is_invalid(element, items)),
            _ => false,
        }
    }
    fields.iter().any(|(name, value)| schema.field(name).is_some_and(|schema| is_invalid(value, schema)))
}

fn rejects_null(schema: &Schema) -> bool {
    !schema.nullable
        && (!schema.kind.is_empty() || schema.bounds.as_ref().is_some_and(|bounds| bounds.is_int_or_string))
}

/// Fills in defaults; null where there may be none counts as absent. Says whether anything has changed: never the second time.
pub(crate) fn fill(fields: &mut Map, schema: &Schema, nulls: Nulls) -> bool {
    let mut has_changed = false;
    for (name, property) in &schema.properties {
        let is_absent = fields.get(name).is_none_or(|value| *value == Value::Null && !property.nullable);
        if let Some(default) = property.default.as_ref().filter(|_| is_absent) {
            fields.insert(name.clone(), default.clone());
            has_changed = true;
        }
    }
    fields.retain(|name, value| {
        let Some(schema) = schema.field(name) else { return true };
        has_changed |= within(value, schema, nulls);
        let stays = *value != Value::Null || schema.nullable || nulls == Nulls::Keep && rejects_null(schema);
        has_changed |= !stays;
        stays
    });
    has_changed
}

fn within(value: &mut Value, schema: &Schema, nulls: Nulls) -> bool {
    let stands_in = schema.default.as_ref().filter(|_| *value == Value::Null && !schema.nullable);
    let is_new = stands_in.is_some();
    if let Some(default) = stands_in {
        *value = default.clone();
    }
    is_new
        | match (value, &schema.items) {
            (Value::Map(fields), _) => fill(fields, schema, nulls),
            (Value::List(elements), Some(items)) => {
                elements.iter_mut().fold(false, |has_changed, element| within(element, items, nulls) | has_changed)
            }
            _ => false,
        }
}
