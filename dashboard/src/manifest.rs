//! Objects as YAML, their diffs, and the masking of Secrets.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use fairlead_api::object::Object;
use maud::{Markup, html};
use serde_json::Value;
use similar::{ChangeTag, TextDiff};

use crate::problem::Result;
use crate::ui;

const LINES_SHOWN_MAX: usize = 20_000;
/// JSON within strings nests without bound, so a string below this depth is masked unread if it may hold a Secret.
const EMBEDDING_DEPTH_MAX: usize = 128;
/// After this a diff is still correct, but no longer the shortest.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);

pub(crate) fn json(object: &Object) -> Result<Value> {
    Ok(serde_json::from_slice(&fairlead_api::json::encode(object, None))?)
}

/// A hash with a key of this process, so that it does not help to guess the text.
pub(crate) fn fingerprint(text: &str) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    KEY.hash_one(text)
}

/// Stands for a secret value. A diff of masks shows which values have changed.
pub(crate) fn masked(text: &str) -> String {
    format!("•••••••• ({:04x})", fingerprint(text) as u16)
}

/// Whether a string, such as the last-applied annotation, holds a Secret as JSON.
pub(crate) fn embeds_secret(text: &str) -> bool {
    embeds_secret_at(text, 0)
}

fn embeds_secret_at(text: &str, depth: usize) -> bool {
    text.contains("Secret")
        && (depth > EMBEDDING_DEPTH_MAX
            || serde_json::from_str(text).is_ok_and(|mut value| mask_at(&mut value, depth + 1)))
}

/// Masks the data and annotations of every Secret in `value`, embedded ones included. Returns whether there were any.
pub(crate) fn mask(value: &mut Value) -> bool {
    mask_at(value, 0)
}

fn mask_at(value: &mut Value, depth: usize) -> bool {
    let mut found = false;
    if value["kind"] == "Secret" {
        for place in ["/data", "/stringData", "/metadata/annotations"] {
            for entry in
                value.pointer_mut(place).and_then(Value::as_object_mut).into_iter().flat_map(|map| map.values_mut())
            {
                (*entry, found) = (masked(&entry.to_string()).into(), true);
            }
        }
    }
    // A federation's Work has the kind beside its manifest.
    if value["kind"] == "Work" && value["spec"]["object"]["kind"] == "Secret" {
        let manifest = &mut value["spec"]["manifest"];
        (*manifest, found) = (masked(&manifest.to_string()).into(), true);
    }
    match value {
        Value::String(text) if embeds_secret_at(text, depth) => (*text, found) = (masked(text), true),
        Value::Array(items) => items.iter_mut().for_each(|item| found |= mask_at(item, depth + 1)),
        Value::Object(fields) => fields.values_mut().for_each(|field| found |= mask_at(field, depth + 1)),
        _ => {}
    }
    found
}

pub(crate) fn has_secret(value: &Value) -> bool {
    mask(&mut value.clone())
}

/// The YAML of an object without `managedFields`, as kubectl prints it.
pub(crate) fn yaml(mut value: Value, reveals: bool) -> String {
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
    }
    if !reveals {
        mask(&mut value);
    }
    String::from_utf8_lossy(&fairlead_api::yaml::from_json(&value.to_string())).into_owned()
}

/// Numbered lines, with YAML's keys in colour.
pub(crate) fn code(text: &str) -> Markup {
    let is_key = |(key, rest): &(&str, &str)| {
        !key.trim_start_matches([' ', '-']).contains(' ') && (rest.is_empty() || rest.starts_with(' '))
    };
    html! {
        div.code.numbered {
            @for line in text.lines().take(LINES_SHOWN_MAX) {
                div { @match line.split_once(':').filter(is_key) { Some((key, rest)) => { b { (key) ":" } (rest) }, None => (line), } }
            }
        }
        (truncation(text.lines().count()))
    }
}

fn truncation(lines: usize) -> Markup {
    html! { @if lines > LINES_SHOWN_MAX { footer { (lines - LINES_SHOWN_MAX) " more lines are not shown." } } }
}

pub(crate) fn diff(old: &str, new: &str) -> Markup {
    let diff = TextDiff::configure().timeout(DIFF_TIME_MAX).diff_lines(old, new);
    let mut lines = Vec::new();
    for group in diff.grouped_ops(3) {
        lines.extend((!lines.is_empty()).then(|| html! { hr; }));
        lines.extend(group.iter().flat_map(|operation| diff.iter_changes(operation)).map(|change| {
            let line = change.value().trim_end_matches('\n');
            match change.tag() {
                ChangeTag::Equal => html! { div { (line) } },
                ChangeTag::Delete => html! { del { (line) } },
                ChangeTag::Insert => html! { ins { (line) } },
            }
        }));
    }
    if lines.is_empty() {
        return ui::empty("No difference.");
    }
    html! { div.code.diff { @for line in lines.iter().take(LINES_SHOWN_MAX) { (line) } } (truncation(lines.len())) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_nested_through_strings_does_not_overflow_the_stack() {
        let wrap = |text: String| {
            let escaped = text.replace('\\', "\\u005c").replace('"', "\\u0022");
            format!("{}\"{escaped}\"{}", "[".repeat(120), "]".repeat(120))
        };
        assert!(!embeds_secret(&wrap("Secret".to_owned())));
        assert!(embeds_secret(&(0..190).fold("Secret".to_owned(), |text, _| wrap(text))));
    }

    #[test]
    fn secrets_are_masked_wherever_they_are_embedded() {
        let secret = json!({
            "kind": "Secret", "metadata": {"annotations": {"a": "hunter2"}}, "data": {"b": "hunter2"}, "stringData": {"c": "hunter2"}
        });
        let work = json!({"kind": "Work", "spec": {"manifests": [secret]}});
        let applied = json!({"kind": "Work", "metadata": {"annotations": {"applied": work.to_string()}}});
        for value in [secret, work, applied] {
            assert!(has_secret(&value) && !yaml(value.clone(), false).contains("hunter2"), "{value}");
            assert!(yaml(value, true).contains("hunter2"));
        }
        assert!(!has_secret(&json!({"kind": "Gateway", "certificateRefs": [{"kind": "Secret", "name": "tls"}]})));
    }
}
