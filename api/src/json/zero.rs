//! Go's zero values.

use super::codec;
use crate::object::{Map, Value};
use crate::schema::Shape;

/// What a field or element is when nothing was said of it.
pub(crate) fn zero(shape: Shape) -> Value {
    match shape {
        Shape::Bool => Value::Bool(false),
        Shape::Int32 | Shape::Int64 => Value::Int(0),
        Shape::Float64 => Value::Float(0.0),
        Shape::String => Value::String(String::new()),
        Shape::Struct(_) => Value::Map(Map::new()),
        Shape::Codec(codec) => codec::zero(codec),
        Shape::Any | Shape::Bytes | Shape::List(_) | Shape::Items(_) | Shape::Map(_) => Value::Null,
    }
}

/// Whether a value that Go holds without a pointer is Go's zero, and so absent in canonical form.
pub(crate) fn is_zero(shape: Shape, value: &Value) -> bool {
    match (shape, value) {
        (_, Value::Null) => true,
        (Shape::Struct(_), Value::Map(map)) => map.is_empty(),
        (Shape::String, Value::String(text)) => text.is_empty(),
        (Shape::Bool | Shape::Int32 | Shape::Int64 | Shape::Float64 | Shape::String | Shape::Codec(_), value) => {
            *value == zero(shape)
        }
        _ => false,
    }
}
