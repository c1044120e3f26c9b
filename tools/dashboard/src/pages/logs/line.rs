//! One log line as HTML: JSON made readable, terminal codes removed, and matches marked.

use std::sync::LazyLock;

use maud::{Html, html};
use regex::bytes::Regex;
use serde_json::{Map, Value};
use tokio::sync::mpsc;

use crate::ui::{self, Tone};

pub(super) const CHARACTERS_MAX: usize = 8192;
/// The style sheet has so many colours for sources.
const COLOURS: u32 = 5;

pub(super) struct Line {
    /// RFC 3339; empty for a note.
    pub(super) time: String,
    pod: String,
    container: String,
    text: String,
}

impl Line {
    pub(super) fn new(time: &str, pod: &str, container: &str, text: &str) -> Line {
        static CODES: LazyLock<regex::Regex> =
            LazyLock::new(|| regex::Regex::new("\x1b\\[[0-9;?]*[A-Za-z]").expect("a valid expression"));
        let text = CODES.replace_all(&ui::clip(text.trim_end(), CHARACTERS_MAX), "").into_owned();
        Line { time: time.to_owned(), pod: pod.to_owned(), container: container.to_owned(), text }
    }

    /// A message of the dashboard among the lines.
    pub(super) fn note(text: &str) -> Line {
        Line::new("", "", "", text)
    }

    pub(super) async fn send(self, lines: &mpsc::Sender<Line>) {
        // The receiver outlives every source.
        drop(lines.send(self).await);
    }

    /// The pod's name is shortened by the name of its `owner`.
    pub(super) fn render(&self, owner: &str, pattern: Option<&Regex>, is_raw: bool) -> Html {
        if self.pod.is_empty() {
            return html! { p.warn { (self.text) } };
        }
        let pod = self.pod.strip_prefix(owner).map_or(&*self.pod, |rest| rest.rsplit('-').next().unwrap_or_default());
        let colour = self.pod.bytes().chain(self.container.bytes()).map(u32::from).sum::<u32>() % COLOURS;
        let fields = serde_json::from_str(&self.text).ok().filter(|_| !is_raw);
        html! {
            p {
                time title=(self.time) { (self.time.get(11..23).unwrap_or(&self.time)) }
                span class={ "source c" (colour) } title=(self.pod) { (pod) @if !pod.is_empty() { "/" } (self.container) }
                span { (fields.map_or_else(|| marked(&self.text, pattern), |fields| structured(fields, pattern))) }
            }
        }
    }
}

fn structured(mut fields: Map<String, Value>, pattern: Option<&Regex>) -> Html {
    let plain = |value: Value| if let Value::String(text) = value { text } else { value.to_string() };
    let mut take = |names: &[&str]| names.iter().find_map(|name| fields.remove(*name)).map(plain);
    let (level, message) =
        (take(&["level", "severity", "lvl"]).map(|level| level.to_uppercase()), take(&["msg", "message"]));
    let tone = match level.as_deref() {
        Some("ERROR" | "FATAL" | "PANIC" | "CRITICAL") => Tone::Bad,
        Some("WARN" | "WARNING") => Tone::Warn,
        _ => Tone::Soft,
    };
    html! {
        @if let Some(level) = level { b.(tone) { (marked(&level, pattern)) } " " }
        @if let Some(message) = message { (marked(&message, pattern)) " " }
        @for (key, value) in fields { span.soft { (marked(&key, pattern)) "=" } (marked(&plain(value), pattern)) " " }
    }
}

fn marked(text: &str, pattern: Option<&Regex>) -> Html {
    let (mut out, mut shown) = (Vec::new(), 0);
    for found in
        pattern.into_iter().flat_map(|pattern| pattern.find_iter(text.as_bytes())).filter(|found| !found.is_empty())
    {
        if let Some(matched) = text.get(found.range()) {
            out.push((&text[shown..found.start()], matched));
            shown = found.end();
        }
    }
    html! { @for (before, matched) in out { (before) mark { (matched) } } (&text[shown..]) }
}
