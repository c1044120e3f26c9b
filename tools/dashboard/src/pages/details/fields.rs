//! Fields that have no card of their own, for any kind, as `kubectl describe` lists those of a custom resource.

use fairlead_api::object::{self, Map, Object};
use maud::{Html, html};
use serde_json::Value;

use super::row;
use crate::cluster::kind;
use crate::health::conditions;
use crate::problem::Result;
use crate::{manifest, ui};

/// Per card, list or value. The YAML tab has the rest.
const ENTRIES_MAX: usize = 40;

/// Whether another card shows this field of the card `title`.
fn is_shown_elsewhere(object: &Object, title: &str, name: &str) -> bool {
    let own: &[&str] = match kind(object) {
        ("", "Pod" | "Node" | "Secret" | "ConfigMap" | "ResourceQuota") | ("networking.k8s.io", "Ingress") => {
            return true;
        }
        ("rbac.authorization.k8s.io", _) => &["rules", "subjects", "roleRef"],
        ("apps" | "batch", _) | ("", "ReplicationController") => &["template", "jobTemplate"],
        ("", "Service") => &["ports", "selector", "type", "clusterIP"],
        _ => &[],
    };
    match (title, name) {
        ("Fields", "apiVersion" | "kind" | "metadata") => true,
        ("Status", "conditions") => conditions(object).next().is_some(),
        _ => own.contains(&name),
    }
}

pub(super) fn cards(object: &Object) -> Result<Html> {
    let mut value = manifest::json(object)?;
    manifest::mask(&mut value);
    let [spec, status] =
        ["spec", "status"].map(|name| value.get_mut(name).filter(|each| each.is_object()).map(Value::take));
    Ok(html! {
        @for (title, fields) in [("Fields", Some(value)), ("Spec", spec), ("Status", status)] {
            @let fields = fields.iter().filter_map(Value::as_object).flatten();
            @let rows: Vec<_> = fields.filter(|(name, value)| !value.is_null() && !is_shown_elsewhere(object, title, name)).collect();
            (super::pairs(title, html! {
                @for (name, value) in rows.iter().take(ENTRIES_MAX) { (row(&ui::clip(name, 60), lines(value))) }
                (row("…", more(rows.len())))
            }))
        }
    })
}

fn more(count: usize) -> Html {
    html! { @if count > ENTRIES_MAX { a href="?tab=yaml" { (count - ENTRIES_MAX) " more" } } }
}

/// All fields of a part of an object.
pub(super) fn of(fields: &Map) -> Html {
    lines(&masked(fields))
}

/// A row for each field of a part of an object, but for those that are `shown` otherwise. So no new field goes missing.
pub(super) fn rest(fields: &Map, shown: &[&str]) -> Html {
    let value = masked(fields);
    html! {
        @for (name, field) in value.as_object().into_iter().flatten() {
            @if !shown.contains(&name.as_str()) && field.as_object().is_none_or(|inner| !inner.is_empty()) { (row(name, lines(field))) }
        }
    }
}

fn masked(fields: &Map) -> Value {
    let mut json = Vec::new();
    fairlead_api::json::encode_value(&mut json, &object::Value::Map(fields.clone()));
    let mut value = serde_json::from_slice(&json).unwrap_or_default();
    manifest::mask(&mut value);
    value
}

fn lines(value: &Value) -> Html {
    if let Some(items) = value.as_array().filter(|items| items.iter().any(Value::is_object)) {
        return html! { @for item in items.iter().take(ENTRIES_MAX) { (lines(item)) } (more(items.len())) };
    }
    let mut found = Vec::new();
    leaves("", value, &mut found);
    html! {
        @match &found[..] {
            [only] if !value.is_object() => (only),
            _ => { div.chips { @for leaf in found.iter().take(ENTRIES_MAX) { span { (leaf) } } (more(found.len())) } },
        }
    }
}

fn leaves(path: &str, value: &Value, found: &mut Vec<String>) {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let leaf = match value {
        Value::Object(fields) if !fields.is_empty() => {
            return fields
                .iter()
                .for_each(|(name, field)| leaves(&format!("{path}.{}", ui::clip(name, 100)), field, found));
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            return items.iter().enumerate().for_each(|(index, item)| leaves(&format!("{path}[{index}]"), item, found));
        }
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => text(other),
    };
    let label = path.strip_prefix('.').map(|path| format!("{path}: ")).unwrap_or_default();
    found.push(ui::clip(&(label + &leaf), 300).into_owned());
}
