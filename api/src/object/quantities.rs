//! Comparison of built-in objects by the value of their quantities: `1Gi` equals `1073741824`.
//!
//! The schema decides what is a quantity, so an environment variable with such a value is still compared as a string.
//! Embedded JSON is compared by value too, because a patch to any field sorts its keys and reformats its numbers.

use super::{Map, Object, Value};
use crate::json::decode_value;
use crate::quantity::Quantity;
use crate::schema::{Codec, Schema, Shape, ShapeId, TypeId};

/// Whether two structs are equal apart from the notation of their quantities. `type_name` is the OpenAPI name of their type.
pub fn equal_by_value(type_name: &str, one: &Map, other: &Map) -> bool {
    let respelled = || structure(Schema::builtin().by_name(type_name)?, one, other);
    one == other || respelled().as_ref() == Some(other)
}

impl Object {
    /// This object with the notation of `update` for each quantity of the same value; `None` if that changes nothing. Comparing
    /// the result with `update` compares quantities by value.
    ///
    /// It covers either the status or everything else, because an update takes the other part from the old object.
    pub fn respelled(&self, update: &Object, is_status: bool) -> Option<Object> {
        let ty = Schema::builtin().ty(Schema::builtin().kind(&self.kind)?);
        let is_covered = |name: &str| name != "metadata" && (name == "status") == is_status;
        let shape = |name: &str| Some(ty.field(name).filter(|_| is_covered(name))?.shape);
        Some(Object { fields: members(&self.fields, &update.fields, &shape)?, kind: self.kind.clone() })
    }
}

fn structure(ty: TypeId, old: &Map, new: &Map) -> Option<Map> {
    members(old, new, &|name| Some(Schema::builtin().ty(ty).field(name)?.shape))
}

fn members(old: &Map, new: &Map, shape: &dyn Fn(&str) -> Option<ShapeId>) -> Option<Map> {
    let mut copy = None;
    for (name, before) in old.iter() {
        if let Some(respelled) = shape(name).and_then(|shape| value(shape, before, new.get(name)?)) {
            copy.get_or_insert_with(|| old.clone()).insert(name.to_owned(), respelled);
        }
    }
    copy
}

fn value(shape: ShapeId, old: &Value, new: &Value) -> Option<Value> {
    match (Schema::builtin().shape(shape), old, new) {
        _ if old == new => None,
        (Shape::Codec(Codec::Quantity), Value::String(before), Value::String(after)) => {
            (Quantity::parse(before).ok()? == Quantity::parse(after).ok()?).then(|| new.clone())
        }
        (Shape::Codec(Codec::RawExtension), Value::Raw(before), Value::Raw(after)) => {
            (decode_value(before.as_bytes()).ok()? == decode_value(after.as_bytes()).ok()?).then(|| new.clone())
        }
        (Shape::Struct(ty), Value::Map(old), Value::Map(new)) => structure(ty, old, new).map(Value::Map),
        (Shape::Map(element), Value::Map(old), Value::Map(new)) => {
            members(old, new, &|_| Some(element)).map(Value::Map)
        }
        (Shape::List(element), Value::List(old), Value::List(new)) => {
            let mut copy = None;
            for (index, (before, after)) in old.iter().zip(new).enumerate() {
                if let Some(respelled) = value(element, before, after) {
                    copy.get_or_insert_with(|| old.clone())[index] = respelled;
                }
            }
            copy.map(Value::List)
        }
        _ => None,
    }
}
