//! Objects to JSON: Go's field order, Go's `omitempty`, Go's escapes, byte for byte.
//!
//! Promises: an object in canonical form (`object`) becomes what upstream's `json.Encoder` writes of the Go object; custom
//! resources and free values print with sorted keys. No line end is added. Cannot fail: a value that does not fit its shape
//! is printed as it is.
//! Source: Go `encoding/json/encode.go`.

use super::scan::is_space;
use crate::gvk::GroupVersionKind;
use crate::object::{Map, Object, Value};
use crate::quantity::Quantity;
use crate::schema::{Codec, Field, Omit, Schema, Shape, TypeId};
use crate::time::{Instant, Precision};

/// An object with its kind and version; `ty` is `None` for a custom resource.
pub fn encode(object: &Object, ty: Option<TypeId>) -> Vec<u8> {
    let mut out = Vec::with_capacity(1_024);
    encode_into(&mut out, object, ty);
    out
}

/// The same, behind what is there.
pub fn encode_into(out: &mut Vec<u8>, object: &Object, ty: Option<TypeId>) {
    match ty {
        Some(ty) => Shaped::new(out).structure(ty, Some(&object.fields), Some(&object.kind)),
        None => free_object(out, object),
    }
}

/// Like [`encode`], for a built-in object that has to be decoded again.
///
/// # Errors
/// The decoder's, if a value does not fit its field. Nesting depth is not checked.
pub fn encode_checked(object: &Object, ty: TypeId) -> Result<Vec<u8>, super::Error> {
    let mut out = Vec::with_capacity(4_096);
    let mut shaped = Shaped { all_fit: true, ..Shaped::new(&mut out) };
    shaped.structure(ty, Some(&object.fields), Some(&object.kind));
    if !shaped.all_fit {
        super::decode(ty, &out, super::Unknown::Ignore)?;
        // Clients without a schema also parse the numbers in raw JSON.
        super::decode_value(&out)?;
    }
    Ok(out)
}

/// Whether the decoder certainly accepts a value, apart from those inside it. False for rare cases, which are left to the decoder.
fn fits(shape: Shape, value: &Value) -> bool {
    match (shape, value) {
        (Shape::Int32 | Shape::Codec(Codec::IntOrString), Value::Int(number)) => i32::try_from(*number).is_ok(),
        (Shape::Codec(Codec::Quantity), Value::String(text)) => Quantity::parse(text).is_ok(),
        (Shape::Codec(Codec::Time), Value::String(text)) => Instant::parse(text, Precision::Seconds).is_ok(),
        (Shape::Codec(Codec::MicroTime), Value::String(text)) => Instant::parse(text, Precision::Micros).is_ok(),
        (Shape::Bytes, Value::String(text)) => crate::base64::decode(text).is_ok(),
        (Shape::String | Shape::Codec(Codec::IntOrString), Value::String(_))
        | (Shape::Bool, Value::Bool(_))
        | (Shape::Int64, Value::Int(_))
        | (Shape::Struct(_) | Shape::Map(_), Value::Map(_))
        | (Shape::List(_) | Shape::Items(_), Value::List(_))
        | (Shape::Codec(Codec::FieldsV1), _) => true,
        _ => false,
    }
}

/// Any value as JSON, without a schema.
pub fn to_vec(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    encode_value(&mut out, value);
    out
}

/// The same as text.
pub fn to_string(value: &Value) -> String {
    String::from_utf8_lossy(&to_vec(value)).into_owned()
}

/// Appends any value, without a schema.
pub fn encode_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.extend_from_slice(b"null"),
        Value::Bool(true) => out.extend_from_slice(b"true"),
        Value::Bool(false) => out.extend_from_slice(b"false"),
        Value::Int(number) => integer(out, *number),
        Value::Float(number) => float(out, *number),
        Value::String(text) => string(out, text),
        Value::Raw(text) => raw(out, text),
        Value::List(elements) => list(out, elements, encode_value),
        Value::Map(map) => free_map(out, map),
    }
}

fn free_map(out: &mut Vec<u8>, map: &Map) {
    members(out, map.iter(), encode_value);
}

/// Sorted keys, `apiVersion` and `kind` among them.
fn free_object(out: &mut Vec<u8>, object: &Object) {
    let version = Value::String(object.kind.group_version().to_string());
    let kind = Value::String(object.kind.kind.to_string());
    let mut own = [("apiVersion", &version), ("kind", &kind)].into_iter().peekable();
    let mut fields = object.fields.iter().filter(|(name, _)| !matches!(*name, "apiVersion" | "kind")).peekable();
    let merged = std::iter::from_fn(|| match (own.peek(), fields.peek()) {
        (Some((name, _)), Some((field, _))) if name > field => fields.next(),
        (Some(_), _) => own.next(),
        (None, _) => fields.next(),
    });
    members(out, merged, encode_value);
}

fn members<'a>(
    out: &mut Vec<u8>,
    members: impl Iterator<Item = (&'a str, &'a Value)>,
    value: impl Fn(&mut Vec<u8>, &Value),
) {
    out.push(b'{');
    for (at, (name, each)) in members.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        string(out, name);
        out.push(b':');
        value(out, each);
    }
    out.push(b'}');
}

fn list(out: &mut Vec<u8>, elements: &[Value], value: impl Fn(&mut Vec<u8>, &Value)) {
    out.push(b'[');
    for (at, each) in elements.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        value(out, each);
    }
    out.push(b']');
}

/// Prints values of the schema's types.
struct Shaped<'a, 'o> {
    out: &'o mut Vec<u8>,
    schema: &'static Schema,
    /// The fields of the structs that are open, innermost last: one allocation for all.
    present: Vec<Option<&'a Value>>,
    /// Whether each value so far is known to fit its field. Nothing is checked once it is false.
    all_fit: bool,
}

impl<'a, 'o> Shaped<'a, 'o> {
    fn new(out: &'o mut Vec<u8>) -> Shaped<'a, 'o> {
        Shaped { out, schema: Schema::builtin(), present: Vec::with_capacity(120), all_fit: false }
    }

    /// A struct; `kind` stands for the fields `kind` and `apiVersion` of an object at the root.
    fn structure(&mut self, id: TypeId, fields: Option<&'a Map>, kind: Option<&GroupVersionKind>) {
        let (ty, start) = (self.schema.ty(id), self.present.len());
        ty.lay_out(fields, &mut self.present);
        self.out.push(b'{');
        let mut empty = true;
        for (at, field) in ty.fields.iter().enumerate() {
            let value = self.present[start + at];
            let said = match (kind, field.name) {
                (Some(kind), "kind") => Some(Value::from(kind.kind.as_ref())),
                (Some(kind), "apiVersion") => Some(Value::String(kind.group_version().to_string())),
                _ => None,
            };
            let shape = self.schema.shape(field.shape);
            if is_left_out(field, shape, said.as_ref().or(value)) {
                continue;
            }
            // Names of the table have nothing to escape.
            self.out.extend_from_slice(if empty { b"\"" } else { b",\"" });
            self.out.extend_from_slice(field.name.as_bytes());
            self.out.extend_from_slice(b"\":");
            match (said, value) {
                (Some(said), _) => encode_value(self.out, &said),
                (None, Some(value)) => self.value(shape, value),
                (None, None) if field.pointer => self.out.extend_from_slice(b"null"),
                (None, None) => self.absent(shape),
            }
            empty = false;
        }
        self.out.push(b'}');
        self.present.truncate(start);
    }

    fn absent(&mut self, shape: Shape) {
        match shape {
            Shape::Struct(ty) => self.structure(ty, None, None),
            shape => encode_value(self.out, &super::zero(shape)),
        }
    }

    fn value(&mut self, shape: Shape, value: &'a Value) {
        self.all_fit = self.all_fit && fits(shape, value);
        match (shape, value) {
            (Shape::Struct(ty), Value::Map(map)) => self.structure(ty, Some(map), None),
            (Shape::List(of) | Shape::Items(of), Value::List(elements)) => self.list(self.schema.shape(of), elements),
            (Shape::Map(of), Value::Map(map)) => {
                let of = self.schema.shape(of);
                self.out.push(b'{');
                for (at, (name, each)) in map.iter().enumerate() {
                    if at > 0 {
                        self.out.push(b',');
                    }
                    string(self.out, name);
                    self.out.push(b':');
                    self.value(of, each);
                }
                self.out.push(b'}');
            }
            (Shape::Float64, Value::Int(number)) => float(self.out, *number as f64),
            (Shape::Codec(codec), value) => self.coded(codec, value),
            (_, value) => encode_value(self.out, value),
        }
    }

    fn list(&mut self, of: Shape, elements: &'a [Value]) {
        self.out.push(b'[');
        for (at, each) in elements.iter().enumerate() {
            if at > 0 {
                self.out.push(b',');
            }
            self.value(of, each);
        }
        self.out.push(b']');
    }

    fn coded(&mut self, codec: Codec, value: &'a Value) {
        match (codec, value) {
            (Codec::SchemaOrBool(ty) | Codec::SchemaOrArray(ty) | Codec::SchemaOrStrings(ty), Value::Map(map)) => {
                self.structure(ty, Some(map), None);
            }
            // Upstream looks at the list's length, and prints the schema that is not there.
            (Codec::SchemaOrArray(_) | Codec::SchemaOrStrings(_), Value::List(elements)) if elements.is_empty() => {
                self.out.extend_from_slice(b"null");
            }
            (Codec::SchemaOrArray(ty), Value::List(elements)) => self.list(Shape::Struct(ty), elements),
            (_, value) => encode_value(self.out, value),
        }
    }
}

fn is_left_out(field: &Field, shape: Shape, value: Option<&Value>) -> bool {
    if field.pointer {
        return value.is_none() && field.omit != Omit::Never;
    }
    let is_struct = matches!(shape, Shape::Struct(_) | Shape::Codec(_));
    match field.omit {
        Omit::Never => false,
        Omit::Empty => !is_struct && value.is_none_or(is_empty),
        Omit::Zero => value.is_none_or(|value| !is_struct && is_empty(value)),
    }
}

/// Go's `omitempty`.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(truth) => !truth,
        Value::Int(number) => *number == 0,
        Value::Float(number) => *number == 0.0,
        Value::String(text) => text.is_empty(),
        Value::List(elements) => elements.is_empty(),
        Value::Map(map) => map.is_empty(),
        Value::Raw(_) => false,
    }
}

fn integer(out: &mut Vec<u8>, number: i64) {
    let mut digits = [0u8; 20];
    let mut at = digits.len();
    let mut rest = number.unsigned_abs();
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[at..]);
}

/// The shortest text that is this number: with an exponent below 1e-6 and from 1e21 on, as in JavaScript.
fn float(out: &mut Vec<u8>, number: f64) {
    let size = number.abs();
    let text = match size == 0.0 || (1e-6..1e21).contains(&size) {
        true => format!("{number}"),
        false => {
            let text = format!("{number:e}");
            if text.contains("e-") { text } else { text.replace('e', "e+") }
        }
    };
    out.extend_from_slice(text.as_bytes());
}

/// Which bytes of a text may need an escape: quotes, backslashes, controls, HTML's letters, and the first byte of two line ends.
static IS_SPECIAL: [bool; 256] = {
    let mut special = [false; 256];
    let mut byte = 0;
    while byte < 256 {
        special[byte] = matches!(byte as u8, b'"' | b'\\' | 0..0x20 | b'<' | b'>' | b'&' | 0xe2);
        byte += 1;
    }
    special
};

/// Text with quotes; what HTML and JavaScript would take amiss is escaped, as Go does.
pub(crate) fn string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    escaped(out, text);
    out.push(b'"');
}

/// The same without the quotes.
pub(crate) fn escaped(out: &mut Vec<u8>, text: &str) {
    let mut rest = text.as_bytes();
    while let Some(at) = rest.iter().position(|byte| IS_SPECIAL[usize::from(*byte)]) {
        out.extend_from_slice(&rest[..at]);
        rest = &rest[at..];
        let taken = escape(out, rest);
        rest = &rest[taken..];
    }
    out.extend_from_slice(rest);
}

/// The special byte that this text begins with; returns how many bytes are done.
fn escape(out: &mut Vec<u8>, text: &[u8]) -> usize {
    let short: &[u8] = match text[0] {
        b'"' => b"\\\"",
        b'\\' => b"\\\\",
        b'\n' => b"\\n",
        b'\r' => b"\\r",
        b'\t' => b"\\t",
        8 => b"\\b",
        12 => b"\\f",
        0xe2 => match text.get(1..3) {
            Some([0x80, 0xa8]) => b"\\u2028",
            Some([0x80, 0xa9]) => b"\\u2029",
            _ => &text[..1],
        },
        byte => &[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)],
    };
    out.extend_from_slice(short);
    if text[0] == 0xe2 && short.len() > 1 { 3 } else { 1 }
}

fn hex(digit: u8) -> u8 {
    b"0123456789abcdef"[usize::from(digit)]
}

/// JSON that is kept as it came, without its blanks and with HTML's letters escaped.
fn raw(out: &mut Vec<u8>, text: &str) {
    let bytes = text.as_bytes();
    // Without a branch, so that the compiler can vectorize it: half of a pod is the raw JSON of its managedFields.
    let may_change = |byte: u8| (byte <= b' ') | (byte == b'<') | (byte == b'>') | (byte == b'&') | (byte == 0xe2);
    if !bytes.iter().fold(false, |any, byte| any | may_change(*byte)) {
        return out.extend_from_slice(bytes);
    }
    let (mut within, mut skip) = (false, 0);
    for (at, byte) in bytes.iter().enumerate() {
        if skip > 0 {
            skip -= 1;
            continue;
        }
        match byte {
            b'<' | b'>' | b'&' => out.extend_from_slice(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)]),
            0xe2 if matches!(bytes.get(at + 1..at + 3), Some([0x80, 0xa8 | 0xa9])) => {
                out.extend_from_slice(if bytes[at + 2] == 0xa8 { b"\\u2028" } else { b"\\u2029" });
                skip = 2;
            }
            b'\\' if within => {
                out.push(*byte);
                out.extend(bytes.get(at + 1));
                skip = 1;
            }
            byte if !within && is_space(*byte) => {}
            byte => {
                within ^= *byte == b'"';
                out.push(*byte);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: Value) -> String {
        let mut out = Vec::new();
        encode_value(&mut out, &value);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn floats_print_as_go_prints_them() {
        for line in include_str!("../../tests/fixtures/floats.txt").lines() {
            let (_, expected) = line.split_once(" => ").unwrap();
            assert_eq!(text(Value::Float(expected.parse().unwrap())), expected);
        }
    }

    #[test]
    fn text_is_escaped_as_go_escapes_it() {
        assert_eq!(
            text(Value::from("a\"\\\n\u{1}<&>\u{2028}é\u{7f}")),
            "\"a\\\"\\\\\\n\\u0001\\u003c\\u0026\\u003e\\u2028é\u{7f}\""
        );
    }

    #[test]
    fn raw_json_loses_blanks_outside_of_text_only() {
        let value = Value::Raw("{ \"a b\" : [ 1, \"<\\\" >\" ] }".into());
        assert_eq!(text(value), r#"{"a b":[1,"\u003c\" \u003e"]}"#);
    }

    #[test]
    fn custom_resources_print_sorted_with_their_kind_among_the_keys() {
        let fields = [("spec", Value::Int(1)), ("a", Value::Int(2)), ("apiZ", Value::Null)].into_iter().collect();
        let object = Object { kind: GroupVersionKind::of("example.com", "v1", "Foo"), fields };
        assert_eq!(
            String::from_utf8(encode(&object, None)).unwrap(),
            r#"{"a":2,"apiVersion":"example.com/v1","apiZ":null,"kind":"Foo","spec":1}"#
        );
    }
}
