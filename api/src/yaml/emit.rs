//! Converts JSON to YAML with the same bytes as `kubectl get -o yaml`.
//!
//! This file lays out collections: block style with two spaces per level, except that a list is not indented below its key.
//! [`super::scalar`] writes strings and [`super::key_order`] sorts keys. `tests/yaml.rs` compares the output with recorded output.
//! One deliberate difference: U+0085 in a string is preserved, where kubectl loses it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use fairlead_yaml::{Resolved, go_float, resolve};

use super::page::Page;
use super::{key_order, scalar};
use crate::json::{Reader, Token};

const INDENT: usize = 2;

/// Valid JSON as YAML.
pub fn from_json(json: &str) -> Vec<u8> {
    let root = Node::read(&mut Reader::new(json));
    let mut page = Page::default();
    let margin = if matches!(root, Node::String(_)) { INDENT } else { 0 };
    root.write(&mut page, margin);
    page.into_bytes()
}

enum Node<'a> {
    /// Written as it is: a number, a boolean, null or an empty collection.
    Verbatim(Cow<'a, str>),
    String(Cow<'a, str>),
    List(Vec<Node<'a>>),
    Map(Vec<(Cow<'a, str>, Node<'a>)>),
}

impl<'a> Node<'a> {
    fn read(reader: &mut Reader<'a>) -> Node<'a> {
        match reader.peek() {
            Token::String => Node::String(reader.string()),
            Token::Number => Node::Verbatim(number(reader.raw())),
            Token::Null | Token::Bool => Node::Verbatim(reader.raw().into()),
            Token::Array => {
                let mut items = Vec::new();
                reader.enter();
                while reader.more(items.is_empty()) {
                    items.push(Node::read(reader));
                }
                if items.is_empty() { Node::Verbatim("[]".into()) } else { Node::List(items) }
            }
            Token::Object => {
                // Of duplicate keys, the last one wins.
                let mut entries = BTreeMap::new();
                reader.enter();
                while reader.more(entries.is_empty()) {
                    entries.insert(reader.key(), Node::read(reader));
                }
                if entries.is_empty() {
                    return Node::Verbatim("{}".into());
                }
                Node::Map(key_order::sorted(entries.into_iter().collect()))
            }
        }
    }

    /// Writes the node from the current position to the end of its last line. Further lines start at `margin`.
    fn write(&self, page: &mut Page, margin: usize) {
        match self {
            Node::Verbatim(text) => page.push(text),
            Node::String(text) => scalar::write_value(page, text, margin),
            Node::List(items) => items.iter().for_each(|item| item.write_after("- ", page, margin)),
            Node::Map(entries) => entries.iter().for_each(|(key, value)| value.write_entry(key, page, margin)),
        }
        page.end_line();
    }

    fn write_after(&self, indicator: &str, page: &mut Page, margin: usize) {
        page.pad_to(margin);
        page.push(indicator);
        self.write(page, margin + INDENT);
    }

    fn write_entry(&self, key: &str, page: &mut Page, margin: usize) {
        if !scalar::fits_implicit_key(key) {
            Node::String(key.into()).write_after("? ", page, margin);
            return self.write_after(": ", page, margin);
        }
        page.pad_to(margin);
        scalar::write_implicit_key(page, key);
        let (separator, margin) = match self {
            Node::List(_) => (":\n", margin),
            Node::Map(_) => (":\n", margin + INDENT),
            Node::Verbatim(_) | Node::String(_) => (": ", margin + INDENT),
        };
        page.push(separator);
        self.write(page, margin);
    }
}

/// Integers of up to 64 bits keep their digits. Other numbers are rounded to `f64`.
fn number(literal: &str) -> Cow<'_, str> {
    match resolve(literal) {
        Resolved::Int(value) => value.to_string().into(),
        Resolved::Float(value) => go_float(value).into(),
        _ => literal.into(),
    }
}
