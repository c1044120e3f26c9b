//! Writes a string as a YAML scalar, in the style that kubectl prints it in.
//!
//! | string | style |
//! |---|---|
//! | has a character that needs an escape, or a space at the end of a line but the last | double quotes |
//! | has a newline | literal block; double quotes if it ends with a space |
//! | would be read as a number, boolean, null or timestamp | double quotes |
//! | has another line break | single quotes; double quotes if a space follows the break |
//! | has a space at either end, or would be read as YAML syntax | single quotes |
//! | any other | plain |

use std::borrow::Cow;
use std::fmt::Write as _;

use fairlead_yaml::{Resolved, is_base_60, resolve};

use super::page::{LINE_BREAKS, Page};

/// A line that is longer than this is wrapped at the next space.
const LINE_WIDTH: usize = 80;
const IMPLICIT_KEY_BYTES_MAX: usize = 128;

/// The escapes of YAML that have a letter.
const ESCAPED: &str = "\0\u{7}\u{8}\t\n\u{b}\u{c}\r\u{1b}\"\\\u{85}\u{2028}\u{2029}";
const ESCAPE_LETTERS: &str = "0abtnvfre\"\\NLP";

#[derive(Clone, Copy, PartialEq)]
enum Style {
    Plain,
    SingleQuotes,
    DoubleQuotes,
    LiteralBlock,
}

impl Style {
    fn of(text: &str) -> Style {
        let around_breaks = || text.split(LINE_BREAKS);
        if text.contains(needs_escape) || around_breaks().rev().skip(1).any(|line| line.ends_with(' ')) {
            Style::DoubleQuotes
        } else if text.contains('\n') {
            if text.ends_with(' ') { Style::DoubleQuotes } else { Style::LiteralBlock }
        } else if resolve(text) != Resolved::Text
            || is_base_60(text)
            || around_breaks().skip(1).any(|line| line.starts_with(' '))
        {
            Style::DoubleQuotes
        } else if text.contains(LINE_BREAKS) || text.trim_matches(' ') != text || looks_like_syntax(text) {
            Style::SingleQuotes
        } else {
            Style::Plain
        }
    }

    /// The quote of a style other than the literal block, and what goes between two of them.
    fn quote(self, text: &str) -> (&'static str, Cow<'_, str>) {
        match self {
            Style::Plain => ("", text.into()),
            Style::SingleQuotes => ("'", text.replace('\'', "''").into()),
            Style::DoubleQuotes | Style::LiteralBlock => ("\"", escape(text).into()),
        }
    }
}

/// Control characters but the newline, the byte order mark, and everything above U+FFFD.
fn needs_escape(character: char) -> bool {
    character.is_control() && character != '\n' || character == '\u{feff}' || character > '\u{fffd}'
}

/// Whether a line without tabs would be read as a comment, a collection, a document marker or the like.
fn looks_like_syntax(text: &str) -> bool {
    text.starts_with(|first| "#,[]{}&*!|>'\"%@`".contains(first))
        || ["---", "...", "- ", "? "].iter().any(|start| text.starts_with(start))
        || matches!(text, "-" | "?")
        || text.ends_with(':')
        || text.contains(": ")
        || text.contains(" #")
}

fn escape(text: &str) -> String {
    // After a leading byte order mark, kubectl escapes every character.
    let escapes_all = text.starts_with('\u{feff}');
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        let letter = ESCAPED.chars().zip(ESCAPE_LETTERS.chars()).find(|(escaped, _)| *escaped == character);
        // Writing to a String cannot fail.
        let _ = match (letter, u32::from(character)) {
            (Some((_, letter)), _) => write!(out, "\\{letter}"),
            _ if !escapes_all && !needs_escape(character) => out.write_char(character),
            (_, 0xa0) => out.write_str("\\_"),
            (_, code @ ..0x100) => write!(out, "\\x{code:02X}"),
            (_, code @ ..0x1_0000) => write!(out, "\\u{code:04X}"),
            (_, code) => write!(out, "\\U{code:08X}"),
        };
    }
    out
}

/// Whether a key can be written as `key: value`. Others need `? key` on a line of its own.
pub(super) fn fits_implicit_key(key: &str) -> bool {
    key.len() <= IMPLICIT_KEY_BYTES_MAX && !key.contains(LINE_BREAKS)
}

/// Writes a key for which [`fits_implicit_key`] holds. It is never wrapped.
pub(super) fn write_implicit_key(page: &mut Page, key: &str) {
    let (quote, body) = Style::of(key).quote(key);
    [quote, &body, quote].into_iter().for_each(|part| page.push(part));
}

/// Writes a string whose further lines start at `margin`.
pub(super) fn write_value(page: &mut Page, text: &str, margin: usize) {
    let style = Style::of(text);
    if style == Style::LiteralBlock {
        page.push(&block_header(text));
        return page.push_indented(text, margin);
    }
    let (quote, body) = style.quote(text);
    let mut words = body.split(' ').peekable();
    let mut previous = words.next().unwrap_or_default();
    // Only a plain string at the top level starts in column 0, and its first line is not indented.
    page.push(quote);
    page.push_indented(previous, if page.column() == 0 { 0 } else { margin });
    while let Some(word) = words.next() {
        // A line break stands for one space. A second space would be read as indentation, unless it can be escaped.
        let can_start_line = !word.is_empty() || style == Style::DoubleQuotes && words.peek().is_some();
        if page.column() > LINE_WIDTH && !previous.is_empty() && can_start_line {
            page.end_line();
            page.push_indented(if word.is_empty() { "\\" } else { word }, margin);
        } else {
            page.push(" ");
            page.push_indented(word, margin);
        }
        previous = word;
    }
    page.push(quote);
}

/// The first line of a literal block, with the indentation and chomping indicators.
fn block_header(text: &str) -> String {
    let indentation = if text.starts_with(' ') || text.starts_with(LINE_BREAKS) { "2" } else { "" };
    let chomping = match text.strip_suffix(LINE_BREAKS) {
        None => "-",
        Some(rest) if rest.is_empty() || rest.ends_with(LINE_BREAKS) => "+",
        Some(_) => "",
    };
    format!("|{indentation}{chomping}\n")
}
