//! A decoder for clients, which may write back what they read: it accepts only messages of which nothing would be dropped.
//!
//! It expects what servers write: known fields in the order of their numbers, and no packed lists. What it returns is what
//! [`super::decode`] would return. Structs that the thread has decoded lately are shared, not decoded again.

use super::wire::{Error, Fields, Payload};
use super::{DEPTH_MAX, codec, envelope};
use crate::body::Form;
use crate::gvk::{GroupVersionKind, Name};
use crate::object::{Map, Object, Value};
use crate::schema::{Part, Schema, Shape, TypeId};
use crate::{base64, json, repeats};

/// Whether an object's `metadata.managedFields` are decoded. They are about half of a pod, and few clients read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ManagedFields {
    /// They are part of the result.
    Decode,
    /// They are left out, unchecked.
    Skip,
}

/// Decodes an object of the built-in kind `expected` in its envelope. `None` for another kind, an unknown field, an invalid value
/// or an unusual encoding: the caller should then request JSON.
pub fn decode_known(sealed: &[u8], expected: &GroupVersionKind, managed_fields: ManagedFields) -> Option<Object> {
    let (schema, envelope) = (Schema::builtin(), envelope::open(sealed).ok()?);
    let (group, version) = envelope.api_version.split_once('/').unwrap_or(("", &envelope.api_version));
    let is_expected = envelope.kind == expected.kind && group == expected.group && version == expected.version;
    let ty = schema.kind(expected).filter(|ty| is_expected && schema.ty(*ty).protobuf)?;
    let mut decoder = Decoder { schema, managed_fields, depth: 0, found: Vec::with_capacity(32) };
    Some(Object { kind: expected.clone(), fields: decoder.structure(ty, envelope.raw, "")? })
}

struct Decoder {
    schema: &'static Schema,
    managed_fields: ManagedFields,
    depth: usize,
    /// The fields of the open structs, innermost last, each with its rank by name.
    found: Vec<(u16, &'static str, Value)>,
}

/// The fields of a message, taken by number in rising order.
struct Cursor<'a> {
    next: Option<(u32, Payload<'a>)>,
    rest: Fields<'a>,
    is_broken: bool,
}

impl<'a> Cursor<'a> {
    fn new(message: &'a [u8]) -> Cursor<'a> {
        let mut cursor = Cursor { next: None, rest: Fields::of(message), is_broken: false };
        cursor.advance();
        cursor
    }

    fn advance(&mut self) {
        let next = self.rest.next();
        self.is_broken = next.is_err();
        self.next = next.unwrap_or(None);
    }

    fn has(&self, number: u32) -> bool {
        self.next.is_some_and(|(next, _)| next == number)
    }

    fn take(&mut self, number: u32) -> Option<Payload<'a>> {
        let (_, payload) = self.next.filter(|_| self.has(number))?;
        self.advance();
        Some(payload)
    }

    /// `None` unless the whole message was taken.
    fn finish(self) -> Option<()> {
        (self.next.is_none() && !self.is_broken).then_some(())
    }
}

fn bytes(payload: Payload<'_>) -> Option<&[u8]> {
    if let Payload::Bytes(bytes) = payload { Some(bytes) } else { None }
}

fn text(bytes: &[u8]) -> Option<String> {
    std::str::from_utf8(bytes).ok().map(str::to_owned)
}

impl Decoder {
    /// Leaves out the field named `skipped`.
    fn structure(&mut self, id: TypeId, message: &[u8], skipped: &str) -> Option<Map> {
        (self.depth < DEPTH_MAX / 2).then_some(())?;
        self.depth += 1;
        let (ty, start, mut cursor) = (self.schema.ty(id), self.found.len(), Cursor::new(message));
        for part in &ty.message {
            match *part {
                _ if cursor.next.is_none() => break,
                Part::Embedded(inner, number) => {
                    let Some(payload) = cursor.take(number) else { continue };
                    for (name, value) in self.structure(inner, bytes(payload)?, "")? {
                        let at = ty.find(&name, 0)?;
                        self.found.push((ty.rank[at], ty.fields[at].name, value));
                    }
                }
                Part::Field(at) => {
                    let field = &ty.fields[at];
                    let Some(number) = field.number.filter(|number| cursor.has(*number)) else { continue };
                    if field.name == skipped {
                        while cursor.take(number).is_some() {}
                        continue;
                    }
                    let shape = self.schema.shape(field.shape);
                    let value = self.field(field.name, shape, number, &mut cursor)?;
                    if field.pointer || !json::is_zero(shape, &value) {
                        self.found.push((ty.rank[at], field.name, value));
                    }
                }
            }
        }
        cursor.finish()?;
        self.depth -= 1;
        self.found[start..].sort_unstable_by_key(|(rank, ..)| *rank);
        let fields = self.found.drain(start..).map(|(_, name, value)| (Name::Borrowed(name), value));
        Some(Map::from_sorted(fields.collect()))
    }

    fn field(&mut self, name: &str, shape: Shape, number: u32, cursor: &mut Cursor<'_>) -> Option<Value> {
        match shape {
            Shape::List(of) => self.list(self.schema.shape(of), number, cursor).map(Value::List),
            Shape::Map(of) => self.map(self.schema.shape(of), number, cursor).map(Value::Map),
            // An object's own metadata never repeats.
            Shape::Struct(ty) if self.depth == 1 && name == "metadata" => {
                let skipped = if self.managed_fields == ManagedFields::Skip { "managedFields" } else { "" };
                self.structure(ty, bytes(cursor.take(number)?)?, skipped).map(Value::Map)
            }
            _ => self.value(shape, cursor.take(number)?),
        }
    }

    fn list(&mut self, of: Shape, number: u32, cursor: &mut Cursor<'_>) -> Option<Vec<Value>> {
        // Most lists have one element.
        let mut elements = Vec::with_capacity(1);
        while let Some(payload) = cursor.take(number) {
            elements.push(self.value(of, payload)?);
        }
        Some(elements)
    }

    fn map(&mut self, of: Shape, number: u32, cursor: &mut Cursor<'_>) -> Option<Map> {
        let mut entries = Vec::new();
        while let Some(payload) = cursor.take(number) {
            let mut entry = Cursor::new(bytes(payload)?);
            let name = text(bytes(entry.take(1)?)?)?;
            // Only bytes can be nil, and are then left out.
            entries.push((Name::Owned(name), self.value(of, entry.take(2).unwrap_or(Payload::Bytes(&[])))?));
            entry.finish()?;
        }
        Some(Map::from_unsorted(entries))
    }

    fn value(&mut self, shape: Shape, payload: Payload<'_>) -> Option<Value> {
        Some(match (shape, payload) {
            (Shape::String, Payload::Bytes(bytes)) => Value::String(text(bytes)?),
            (Shape::Struct(_), Payload::Bytes([])) => Value::Map(Map::new()),
            (Shape::Struct(ty), Payload::Bytes(message)) => Value::Map(self.shared_structure(ty, message)?),
            (Shape::Bool, Payload::Varint(value)) => Value::Bool(value != 0),
            (Shape::Int32, Payload::Varint(value)) => Value::Int(i64::from(value as i32)),
            (Shape::Int64, Payload::Varint(value)) => Value::Int(value as i64),
            (Shape::Float64, Payload::Fixed64(bits)) => {
                Value::Float(Some(f64::from_bits(bits)).filter(|number| number.is_finite())?)
            }
            (Shape::Bytes, Payload::Bytes(bytes)) => Value::String(base64::encode(bytes)),
            (Shape::Codec(of), Payload::Bytes(message)) => {
                codec::decode(of, message, |ty, message| self.structure(ty, message, "").ok_or(Error::End)).ok()?
            }
            (Shape::Items(of), Payload::Bytes(message)) => {
                let mut cursor = Cursor::new(message);
                let elements = self.list(self.schema.shape(of), 1, &mut cursor)?;
                cursor.finish()?;
                if elements.is_empty() { Value::Null } else { Value::List(elements) }
            }
            _ => return None,
        })
    }

    fn shared_structure(&mut self, ty: TypeId, message: &[u8]) -> Option<Map> {
        if let Some((fields, _)) = repeats::find(ty, Form::Protobuf, |kept| kept == message) {
            return Some(fields);
        }
        let mut fields = self.structure(ty, message, "")?;
        repeats::record(ty, Form::Protobuf, message, &mut fields);
        Some(fields)
    }
}
