//! Pieces of HTML, links and number formats that pages share.

use std::borrow::Cow;

use fairlead_api::object::Object;
use fairlead_client::clock::now;
use fairlead_client::rest::Resource;
use fairlead_inspect::Target;
pub(crate) use fairlead_store_usage::bytes;
use fairlead_typed::{Instant, Quantity};
use maud::{Html, Output, ToHtml, html};

use crate::view::View;

/// The colour of a state, from the most urgent to the least. It renders as a class name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    Ok,
    Lead,
    Soft,
}

impl ToHtml for Tone {
    fn append_html_to(&self, output: &mut Output) {
        output.push(match self {
            Tone::Bad => "bad",
            Tone::Warn => "warn",
            Tone::Ok => "ok",
            Tone::Lead => "lead",
            Tone::Soft => "soft",
        });
    }
}

pub(crate) fn pill(tone: Tone, text: &str) -> Html {
    html! { span.pill.(tone) { (clip(text, 60)) } }
}

pub(crate) fn notice(tone: Tone, title: &str, text: &str) -> Html {
    html! { div.notice.(tone) { strong { (title) } " " span { (clip(text, 4000)) } } }
}

pub(crate) fn empty(text: &str) -> Html {
    html! { p.empty { (text) } }
}

/// The place of a region in a layout.
pub(crate) fn region(id: &str) -> Html {
    html! { div id=(id) data-region {} }
}

pub(crate) fn card(title: &str, body: Html) -> Html {
    html! { section.card { @if !title.is_empty() { h2 { (title) } } (body) } }
}

pub(crate) fn heading(title: &str, subtitle: &str, tools: Html) -> Html {
    html! { header.heading { div { h1 { (title) } p.soft { (subtitle) } } div.tools { (tools) } } }
}

pub(crate) fn non_empty(html: Html) -> Option<Html> {
    let escaped = html.into_string();
    (!escaped.is_empty()).then(|| Html::from_already_escaped(escaped))
}

/// A table, or the text `otherwise` if there are no rows.
pub(crate) fn table(columns: &[&str], rows: Html, otherwise: &str) -> Html {
    let Some(rows) = non_empty(rows) else { return empty(otherwise) };
    html! { div.wide { table { thead { tr { @for column in columns { th { (column) } } } } tbody { (rows) } } } }
}

pub(crate) fn tile(label: &str, value: &str, tone: Tone, note: &str) -> Html {
    html! { span.soft { (label) } strong { (value) } small.(tone) { (note) } }
}

pub(crate) fn meter(used: f64, total: f64, text: &str) -> Html {
    let share = if total > 0.0 { used / total } else { 0.0 };
    html! { label.meter { progress.bad[share > 0.85] value=(format!("{share:.3}")) {} (text) } }
}

/// A text field of a form that sets the URL's parameters.
pub(crate) fn field(view: &View, name: &str, label: &str) -> Html {
    html! { input type="search" name=(name) value=(view.get(name)) placeholder=(label) aria-label=(label) autocomplete="off"; }
}

/// A link that switches a parameter on or off.
pub(crate) fn toggle(view: &View, name: &str, switch_on: &str, switch_off: &str) -> Html {
    let (value, label) = if view.has(name) { ("", switch_off) } else { ("1", switch_on) };
    html! { a.button href=(view.with(&[(name, value)])) { (label) } }
}

pub(crate) fn reveal(view: &View) -> Html {
    html! { @if !view.settings.read_only { (toggle(view, "reveal", "Reveal secret values", "Hide secret values")) } }
}

pub(crate) fn clip(text: &str, characters_max: usize) -> Cow<'_, str> {
    text.char_indices().nth(characters_max).map_or(text.into(), |(end, _)| format!("{}…", &text[..end]).into())
}

/// `word` is a kind or a plural. Every part is encoded, so the result is always a path of the dashboard.
pub(crate) fn url(word: &str, group: &str, namespace: &str, name: &str) -> String {
    let word = if group.is_empty() { word.to_lowercase() } else { format!("{}.{group}", word.to_lowercase()) };
    let mut url = "/r".to_owned();
    for part in [word.as_str(), namespace, name].into_iter().filter(|part| !part.is_empty()) {
        url.push('/');
        url.extend(form_urlencoded::byte_serialize(part.as_bytes()));
    }
    url
}

pub(crate) fn list_url(resource: &Resource) -> String {
    url(&resource.name, &resource.group_version.group, "", "")
}

pub(crate) fn target_url(target: &Target) -> String {
    url(&target.resource.name, &target.resource.group_version.group, &target.namespace, &target.name)
}

pub(crate) fn link(target: &Target) -> Html {
    html! { span.kind { (target.resource.kind) } " " a href=(target_url(target)) title=(target.namespace) { (target.name) } }
}

/// A link to an object that another one names.
pub(crate) fn reference(kind: &str, group: &str, namespace: &str, name: &str) -> Html {
    html! { span.kind { (kind) } " " a href=(url(kind, group, namespace, name)) { (name) } }
}

pub(crate) fn target(resource: &Resource, object: &Object) -> Target {
    Target::new(resource.clone(), object.namespace(), object.name())
}

/// The plural with the kind's capitals, such as `NetworkPolicies`.
pub(crate) fn plural(resource: &Resource) -> String {
    let mut kind = resource.kind.chars();
    resource
        .name
        .chars()
        .map(|letter| kind.next().filter(|cased| cased.eq_ignore_ascii_case(&letter)).unwrap_or(letter))
        .collect()
}

pub(crate) fn ago(time: Option<Instant>) -> String {
    time.map_or("–".to_owned(), |time| {
        format!("{} ago", fairlead_api::table::span((now().seconds - time.seconds).max(0)))
    })
}

pub(crate) fn number(quantity: &Quantity) -> f64 {
    quantity.milli_value() as f64 / 1000.0
}

pub(crate) fn cores(amount: f64) -> String {
    if amount < 1.0 { format!("{:.0}m", amount * 1000.0) } else { format!("{amount:.1} cores") }
}

pub(crate) fn seconds(amount: f64) -> String {
    match amount {
        ..0.01 => format!("{:.1} ms", amount * 1000.0),
        ..1.0 => format!("{:.0} ms", amount * 1000.0),
        _ => format!("{amount:.2} s"),
    }
}
