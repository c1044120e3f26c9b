//! A fast path for the JSON that programs write: no white space, only known fields, each once and of its type.
//!
//! It checks the syntax and decodes in one pass. It returns `None` for any other input, which [`super::decode`] then decodes or
//! rejects with upstream's messages. What it does return is what that decoder would return.

use std::borrow::Cow;

use super::codec;
use super::reader::Reader;
use super::scan::{compact_end, is_space, plain};
use super::zero::{is_zero, zero};
use crate::body::Form;
use crate::gvk::Name;
use crate::object::{Map, Value};
use crate::schema::{Schema, Shape, ShapeId, TypeId};
use crate::{base64, repeats};

/// Nested structs. It keeps the input well below the general decoder's limits.
const DEPTH_MAX: usize = 24;

struct Decoder<'a> {
    schema: &'static Schema,
    text: &'a str,
    at: usize,
    depth: usize,
    shares_repeats: bool,
    /// The fields of the open structs, innermost last, each with its rank by name.
    found: Vec<(u16, &'static str, Value)>,
}

/// With `shares_repeats`, a struct that this thread has decoded lately is compared with that text, and shared.
pub(crate) fn decode(ty: TypeId, bytes: &[u8], shares_repeats: bool) -> Option<Map> {
    let (schema, text) = (Schema::builtin(), std::str::from_utf8(bytes).ok()?);
    let mut decoder = Decoder { schema, text, at: 0, depth: 0, shares_repeats, found: Vec::with_capacity(32) };
    let fields = decoder.structure(ty)?;
    decoder.rest().iter().copied().all(is_space).then_some(fields)
}

impl<'a> Decoder<'a> {
    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.text.as_bytes().get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        self.take(byte).then_some(())
    }

    /// Whether a container has another member. Takes the comma before it, or else `close`.
    fn more(&mut self, is_first: bool, close: u8) -> Option<bool> {
        if self.take(close) { Some(false) } else { (is_first || self.take(b',')).then_some(true) }
    }

    fn raw(&mut self) -> Option<&'a str> {
        let start = self.at;
        self.at = compact_end(self.text.as_bytes(), start)?;
        self.text.get(start..self.at)
    }

    fn string(&mut self) -> Option<Cow<'a, str>> {
        let inner = self.rest().strip_prefix(b"\"")?;
        let length = plain(inner);
        if inner.get(length) != Some(&b'"') {
            return Some(Reader::new(self.raw()?).string());
        }
        let start = self.at + 1;
        self.at = start + length + 1;
        self.text.get(start..start + length).map(Cow::Borrowed)
    }

    fn key(&mut self) -> Option<Cow<'a, str>> {
        let key = self.string()?;
        self.expect(b':').map(|()| key)
    }

    fn take_null(&mut self) -> bool {
        let is_null = self.rest().starts_with(b"null");
        self.at += if is_null { 4 } else { 0 };
        is_null
    }

    fn structure(&mut self, id: TypeId) -> Option<Map> {
        (self.depth < DEPTH_MAX).then_some(())?;
        self.expect(b'{')?;
        self.depth += 1;
        let (schema, start) = (self.schema, self.found.len());
        let (ty, mut seen, mut hint) = (schema.ty(id), 0u64, 0);
        while self.more(seen == 0, b'}')? {
            let at = ty.find(&self.key()?, hint)?;
            (seen & 1 << at == 0).then_some(())?;
            (seen, hint) = (seen | 1 << at, at + 1);
            let field = &ty.fields[at];
            if field.pointer && self.take_null() {
                continue;
            }
            let shape = schema.shape(field.shape);
            if let Some(value) = self.nullable(shape)?
                && (field.pointer || !is_zero(shape, &value))
            {
                self.found.push((ty.rank[at], field.name, value));
            }
        }
        self.depth -= 1;
        self.found[start..].sort_unstable_by_key(|(rank, ..)| *rank);
        Some(Map::from_sorted(
            self.found.drain(start..).map(|(_, name, value)| (Name::Borrowed(name), value)).collect(),
        ))
    }

    fn shared_structure(&mut self, id: TypeId) -> Option<Map> {
        let start = self.at;
        // No JSON object is the beginning of another.
        if let Some((fields, length)) = repeats::find(id, Form::Json, |kept| self.rest().starts_with(kept)) {
            self.at += length;
            return Some(fields);
        }
        let mut fields = self.structure(id)?;
        repeats::record(id, Form::Json, &self.text.as_bytes()[start..self.at], &mut fields);
        Some(fields)
    }

    /// `Some(None)` for a null.
    fn nullable(&mut self, shape: Shape) -> Option<Option<Value>> {
        match shape {
            Shape::Codec(of) => codec::decode(of, self.raw()?, self.depth).ok(),
            Shape::Any => None,
            _ if self.take_null() => Some(None),
            _ => self.value(shape).map(Some),
        }
    }

    fn value(&mut self, shape: Shape) -> Option<Value> {
        Some(match shape {
            Shape::String => Value::String(self.string()?.into_owned()),
            Shape::Struct(ty) if self.shares_repeats => Value::Map(self.shared_structure(ty)?),
            Shape::Struct(ty) => Value::Map(self.structure(ty)?),
            Shape::Map(of) => Value::Map(self.map(of)?),
            Shape::List(of) | Shape::Items(of) => Value::List(self.list(of)?),
            Shape::Bool => Value::Bool(self.raw()?.parse().ok()?),
            Shape::Int32 => Value::Int(self.raw()?.parse::<i32>().ok()?.into()),
            Shape::Int64 => Value::Int(self.raw()?.parse().ok()?),
            Shape::Bytes => Value::String(base64::encode(&base64::decode(&self.string()?).ok()?)),
            Shape::Float64 | Shape::Codec(_) | Shape::Any => return None,
        })
    }

    fn element(&mut self, of: ShapeId) -> Option<Value> {
        let shape = self.schema.shape(of);
        Some(self.nullable(shape)?.unwrap_or_else(|| zero(shape)))
    }

    fn map(&mut self, of: ShapeId) -> Option<Map> {
        self.expect(b'{')?;
        let mut entries = Vec::new();
        while self.more(entries.is_empty(), b'}')? {
            entries.push((Name::Owned(self.key()?.into_owned()), self.element(of)?));
        }
        let count = entries.len();
        Some(Map::from_unsorted(entries)).filter(|distinct| distinct.len() == count)
    }

    fn list(&mut self, of: ShapeId) -> Option<Vec<Value>> {
        self.expect(b'[')?;
        // Most lists have one element.
        let mut elements = Vec::with_capacity(1);
        while self.more(elements.is_empty(), b']')? {
            elements.push(self.element(of)?);
        }
        Some(elements)
    }
}
