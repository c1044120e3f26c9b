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
///
/// `None`, with only some filled in, if the defaults take more than `bytes_max` as JSON: every item of a long list gets a copy.
pub(crate) fn fill(fields: &mut Map, schema: &Schema, nulls: Nulls, bytes_max: usize) -> Option<bool> {
    let mut filling = Filling { nulls, room: Some(bytes_max), has_changed: false };
    filling.map(fields, schema);
    filling.room.map(|_| filling.has_changed)
}

struct Filling {
    nulls: Nulls,
    /// The bytes that defaults may still take; `None` once one has not fitted.
    room: Option<usize>,
    has_changed: bool,
}

impl Filling {
    fn copy(&mut self, name: &str, default: &Value) -> Option<Value> {
        self.room = self.room?.checked_sub(name.len() + bytes_min(default));
        self.has_changed = true;
        self.room.map(|_| default.clone())
    }

    fn map(&mut self, fields: &mut Map, schema: &Schema) {
        for (name, property) in &schema.properties {
            let is_absent = fields.get(name).is_none_or(|value| *value == Value::Null && !property.nullable);
            if let Some(default) = property.default.as_ref().filter(|_| is_absent).and_then(|it| self.copy(name, it)) {
                fields.insert(name.clone(), default);
            }
        }
        fields.retain(|name, value| {
            let Some(schema) = schema.field(name) else { return true };
            self.value(value, schema);
            let stays = *value != Value::Null || schema.nullable || self.nulls == Nulls::Keep && rejects_null(schema);
            self.has_changed |= !stays;
            stays
        });
    }

    fn value(&mut self, value: &mut Value, schema: &Schema) {
        let stands_in = schema.default.as_ref().filter(|_| *value == Value::Null && !schema.nullable);
        if let Some(default) = stands_in.and_then(|default| self.copy("", default)) {
            *value = default;
        }
        match (value, &schema.items) {
            (Value::Map(fields), _) => self.map(fields, schema),
            (Value::List(elements), Some(items)) => elements.iter_mut().for_each(|element| self.value(element, items)),
            _ => {}
        }
    }
}

/// The least that a value takes as JSON, with its separator.
fn bytes_min(value: &Value) -> usize {
    2 + match value {
        Value::String(text) => text.len(),
        Value::Raw(text) => text.len().saturating_sub(1),
        Value::List(items) => items.iter().map(bytes_min).sum(),
        Value::Map(fields) => fields.iter().map(|(name, value)| name.len() + bytes_min(value)).sum(),
        _ => 0,
    }
}
