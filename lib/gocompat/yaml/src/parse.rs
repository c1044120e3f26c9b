//! YAML to JSON's values: the first document of a text, as upstream converts bodies before it decodes them.
//!
//! Promises: scalars mean what YAML 1.1 says; keys are made text as upstream makes them; anchors, aliases and merge keys
//! work, within a bound; duplicate keys are reported, and the last one counts. Nesting is bounded.
//! Does not: give syntax errors in the very words of Go's library, or take U+0085, U+2028 and U+2029 for line breaks.
//! Source: `sigs.k8s.io/yaml` `yaml.go`, `go.yaml.in/yaml/v2` `decode.go`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use fairlead_gocompat::quote;
use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, Tag};
use thiserror::Error;

use super::resolve::{Resolved, resolve};
use super::{encoding, lenient};
use crate::Value;

/// How deeply collections may be nested.
pub const DEPTH_MAX: usize = 500;
/// Further repeats of keys are not reported.
const DUPLICATES_MAX: usize = 100;
/// Go's `StdEncoding`, which ignores the unused bits of the last character.
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));
/// Memory that anchors and aliases may take in all: each is a copy.
const COPIED_BYTES_MAX: usize = 16 << 20;
/// Bytes that may be parsed again in all, once after each [`lenient::rewrite`]. Beyond that the syntax error stands.
const REREAD_BYTES_MAX: usize = 4 << 20;

/// Why text is no YAML, or has no JSON.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// It is no YAML.
    #[error("yaml: line {line}: {problem}")]
    Syntax {
        /// Counted from one.
        line: usize,
        /// What is wrong.
        problem: String,
    },
    /// Something that YAML can say and JSON cannot, or that is too much.
    #[error("{0}")]
    Value(String),
}

fn value_error(text: impl Into<String>) -> Error {
    Error::Value(text.into())
}

/// A parsed document.
#[derive(Debug)]
#[non_exhaustive]
pub struct Document {
    /// Null for an empty input.
    pub root: Value,
    /// Go's message for each duplicate key.
    pub duplicates: Vec<String>,
}

/// Parses the first document.
///
/// # Errors
/// If the input is not YAML, exceeds a limit, or has a value that JSON cannot represent.
pub fn parse(text: &[u8]) -> Result<Document, Error> {
    let Builder { root, duplicates, .. } = Builder::read(text, false)?;
    Ok(Document { root, duplicates })
}

/// Parses the first document, and keeps each scalar that is not null as a string: `no` and `007` stay as they are.
///
/// # Errors
/// As [`parse()`].
pub fn parse_strings(text: &[u8]) -> Result<Value, Error> {
    Ok(Builder::read(text, true)?.root)
}

fn syntax_error(error: &ScanError) -> Error {
    Error::Syntax { line: error.marker().line(), problem: error.info() }
}

/// A collection that is not closed yet.
enum Open {
    List(Vec<Value>),
    Map { entries: Entries, key: Option<Key> },
}

/// Keys come in any order, and a sorted list would move half of them for each.
type Entries = BTreeMap<String, Value>;

enum Key {
    Name(String),
    /// `<<`: the value's entries join the map.
    Merge,
}

#[derive(Default)]
struct Builder {
    open: Vec<(Open, usize)>,
    root: Value,
    anchors: HashMap<usize, Value>,
    copied_bytes: usize,
    duplicates: Vec<String>,
    strings_only: bool,
}

impl Builder {
    fn read(bytes: &[u8], strings_only: bool) -> Result<Builder, Error> {
        // Where YAML 1.2 and libyaml differ, follow libyaml: Go's library is a port of it. `push` bounds the nesting.
        let options = granit_parser::options! {
            strict_indentation: false,
            bom_inside_document_as_content: true,
            block_scalar_eof_without_line_feed: true,
            block_scalar_indent_at_least_one: true,
            flow_nesting_limit: DEPTH_MAX + 1,
            block_nesting_limit: DEPTH_MAX + 1,
        };
        let mut text = encoding::decode(bytes)?;
        let mut reread_bytes = 0;
        loop {
            let mut builder = Builder { strings_only, ..Builder::default() };
            let mut events = Parser::new_from_str_with_options(&text, options.clone());
            let error = loop {
                match events.next() {
                    Some(Ok((event, span))) => {
                        if builder.take(event, span)? {
                            return Ok(builder);
                        }
                    }
                    Some(Err(error)) => break error,
                    None => return Ok(builder),
                }
            };
            drop(events);
            reread_bytes += text.len() + builder.copied_bytes;
            let rewritten = lenient::rewrite(&text, &error).filter(|_| reread_bytes <= REREAD_BYTES_MAX);
            text = Cow::Owned(rewritten.ok_or_else(|| syntax_error(&error))?);
        }
    }

    /// Takes an event; true when the document is done.
    fn take(&mut self, event: Event<'_>, span: Span) -> Result<bool, Error> {
        let line = span.start.line();
        match event {
            Event::DocumentEnd { .. } | Event::StreamEnd { .. } => return Ok(true),
            Event::SequenceStart { anchor_id: anchor, .. } => self.push(Open::List(Vec::new()), anchor)?,
            Event::MappingStart { anchor_id: anchor, .. } => {
                self.push(Open::Map { entries: Entries::new(), key: None }, anchor)?
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => match self.open.pop() {
                Some((Open::List(elements), anchor)) => self.value(Value::List(elements), anchor, line)?,
                Some((Open::Map { entries, .. }, anchor)) => {
                    self.value(Value::Map(entries.into_iter().collect()), anchor, line)?
                }
                None => return Err(value_error("yaml: a collection ends that did not begin")),
            },
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let plain = matches!(style, ScalarStyle::Plain { .. });
                if self.wants_key() {
                    let key = if plain && text == "<<" { Key::Merge } else { Key::Name(name(&text, plain, &tag)?) };
                    if anchor > 0 {
                        self.anchors.insert(anchor, scalar(&text, plain, &tag)?);
                    }
                    self.set_key(key);
                } else if self.strings_only && !matches!(meaning(&text, plain, &tag)?, Resolved::Null | Resolved::Text)
                {
                    self.value(Value::String(text.into_owned()), anchor, line)?;
                } else {
                    self.value(scalar(&text, plain, &tag)?, anchor, line)?;
                }
            }
            Event::Alias { anchor_id: anchor, .. } => {
                let value = self.anchors.get(&anchor).cloned();
                let value = value.ok_or_else(|| value_error("yaml: an anchor's value contains itself"))?;
                self.count_copy(&value)?;
                match (self.wants_key(), value) {
                    (true, Value::String(text)) => self.set_key(Key::Name(text)),
                    (true, Value::Bool(truth)) => self.set_key(Key::Name(truth.to_string())),
                    (true, Value::Int(number)) => self.set_key(Key::Name(number.to_string())),
                    (true, Value::Float(number)) => self.set_key(Key::Name(float_name(number as f32))),
                    (true, _) => return Err(value_error("unsupported map key of a collection")),
                    (false, value) => self.value(value, 0, line)?,
                }
            }
            // The start of the stream or of the document.
            _ => {}
        }
        Ok(false)
    }

    fn push(&mut self, open: Open, anchor: usize) -> Result<(), Error> {
        if self.wants_key() {
            return Err(value_error("yaml: invalid map key: a collection"));
        }
        self.room_for(1)?;
        self.open.push((open, anchor));
        Ok(())
    }

    /// Whether so many more levels may stand here.
    fn room_for(&self, depth: usize) -> Result<(), Error> {
        if self.open.len() + depth > DEPTH_MAX {
            return Err(value_error(format!("yaml: exceeded max depth of {DEPTH_MAX}")));
        }
        Ok(())
    }

    fn count_copy(&mut self, value: &Value) -> Result<(), Error> {
        self.copied_bytes += value.bytes();
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(value_error("yaml: document contains excessive aliasing"));
        }
        self.room_for(value.depth())
    }

    fn wants_key(&self) -> bool {
        matches!(self.open.last(), Some((Open::Map { key: None, .. }, _)))
    }

    fn set_key(&mut self, next: Key) {
        if let Some((Open::Map { key, .. }, _)) = self.open.last_mut() {
            *key = Some(next);
        }
    }

    fn value(&mut self, value: Value, anchor: usize, line: usize) -> Result<(), Error> {
        if anchor > 0 {
            self.count_copy(&value)?;
            self.anchors.insert(anchor, value.clone());
        }
        match self.open.last_mut() {
            None => self.root = value,
            Some((Open::List(elements), _)) => elements.push(value),
            Some((Open::Map { entries, key }, _)) => match key.take() {
                Some(Key::Name(name)) => {
                    if self.duplicates.len() < DUPLICATES_MAX && entries.contains_key(name.as_str()) {
                        self.duplicates.push(format!("line {line}: key {} already set in map", quote(&name)));
                    }
                    entries.insert(name, value);
                }
                Some(Key::Merge) => merge(entries, value)?,
                None => return Err(value_error("yaml: a value without a key")),
            },
        }
        Ok(())
    }
}

/// A map, or a list of maps of which the first counts.
fn merge(into: &mut Entries, value: Value) -> Result<(), Error> {
    const SAID: &str = "yaml: map merge requires map or sequence of maps as the value";
    match value {
        Value::Map(map) => into.extend(map),
        Value::List(maps) => {
            for map in maps.into_iter().rev() {
                match map {
                    Value::Map(_) => merge(into, map)?,
                    _ => return Err(value_error(SAID)),
                }
            }
        }
        _ => return Err(value_error(SAID)),
    }
    Ok(())
}

/// The part of a tag behind YAML's own prefix.
fn core_tag<'t>(tag: &'t Option<Cow<'_, Tag>>) -> Option<Cow<'t, str>> {
    tag.as_ref()?.suffix_in_namespace("tag:yaml.org,2002:")
}

/// The value of a scalar that is a string. Bytes of a `!!binary` that are not UTF-8 become U+FFFD each, as in Go's JSON.
fn string(text: &str, tag: &Option<Cow<'_, Tag>>) -> Result<String, Error> {
    if core_tag(tag).as_deref() != Some("binary") {
        return Ok(text.to_owned());
    }
    let bytes = BASE64
        .decode(text.replace(['\r', '\n'], ""))
        .map_err(|_| value_error("yaml: !!binary value contains invalid base64 data"))?;
    let mut decoded = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        decoded.push_str(chunk.valid());
        decoded.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Ok(decoded)
}

fn meaning(text: &str, plain: bool, tag: &Option<Cow<'_, Tag>>) -> Result<Resolved, Error> {
    let untagged = tag.is_none();
    let tag = core_tag(tag);
    let tag = tag.as_deref();
    if !(untagged && plain || matches!(tag, Some("null" | "bool" | "int" | "float" | "timestamp"))) {
        return Ok(Resolved::Text);
    }
    let found = resolve(text);
    let kind = match &found {
        Resolved::Null => "null",
        Resolved::Bool(_) => "bool",
        Resolved::Int(_) | Resolved::Uint(_) => "int",
        Resolved::Float(_) => "float",
        Resolved::Timestamp => "timestamp",
        Resolved::Text => "str",
    };
    match (tag, found) {
        (Some("float"), Resolved::Int(number)) => Ok(Resolved::Float(number as f64)),
        (Some(wanted), _) if wanted != kind => {
            Err(value_error(format!("yaml: cannot decode !!{kind} `{text}` as a !!{wanted}")))
        }
        (_, found) => Ok(found),
    }
}

fn scalar(text: &str, plain: bool, tag: &Option<Cow<'_, Tag>>) -> Result<Value, Error> {
    match meaning(text, plain, tag)? {
        Resolved::Null => Ok(Value::Null),
        Resolved::Bool(truth) => Ok(Value::Bool(truth)),
        Resolved::Int(number) => Ok(Value::Int(number)),
        Resolved::Uint(number) => Ok(Value::Float(number as f64)),
        Resolved::Float(number) if number.is_finite() => Ok(Value::Float(number)),
        Resolved::Float(number) => {
            let name = if number.is_nan() {
                "NaN"
            } else if number > 0.0 {
                "+Inf"
            } else {
                "-Inf"
            };
            Err(value_error(format!("json: unsupported value: {name}")))
        }
        Resolved::Timestamp | Resolved::Text => string(text, tag).map(Value::String),
    }
}

/// A key as text.
fn name(text: &str, plain: bool, tag: &Option<Cow<'_, Tag>>) -> Result<String, Error> {
    match meaning(text, plain, tag)? {
        Resolved::Text | Resolved::Timestamp => string(text, tag),
        Resolved::Bool(truth) => Ok(truth.to_string()),
        Resolved::Int(number) => Ok(number.to_string()),
        Resolved::Uint(number) => Ok(number.to_string()),
        Resolved::Float(number) => Ok(float_name(number as f32)),
        Resolved::Null => Err(value_error("unsupported map key of type: null")),
    }
}

/// Upstream prints such keys with half the digits, so that large ones have none.
fn float_name(number: f32) -> String {
    match number {
        _ if number.is_nan() => ".nan".to_owned(),
        f32::INFINITY => ".inf".to_owned(),
        f32::NEG_INFINITY => "-.inf".to_owned(),
        _ => go_float(number),
    }
}

/// The shortest digits that identify the number, with an exponent below 1e-4 and from 1e6.
pub fn go_float(number: impl std::fmt::Display + std::fmt::LowerExp) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, power)| (digits, power.parse::<i32>())) {
        Some((digits, Ok(power @ (..-4 | 6..)))) => format!("{digits}e{power:+03}"),
        _ => number.to_string(),
    }
}
