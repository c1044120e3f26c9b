//! Objects as YAML, their diffs, and the masking of Secrets.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use fairlead_api::object::Object;
use maud::{Html, html};
use serde_json::Value;
use similar::{ChangeTag, TextDiff};

use crate::problem::Result;
use crate::ui;

const LINES_SHOWN_MAX: usize = 20_000;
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

/// Masks the data and annotations of every Secret in `value`, embedded ones included. Returns whether there were any.
pub(crate) fn mask(value: &mut Value) -> bool {
    fairlead_explain::secrets::mask(value, &mut |_, text| masked(text))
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
    emit(&value.to_string())
}

/// kubectl's style treats U+2028 and U+2029 as line breaks and indents what follows, but the parser takes them for text. A random
/// marker that needs an escape gets such a string double quotes, within which both agree.
fn emit(json: &str) -> String {
    let marker: String = (0..4).map(|_| rand::random_range('\u{100000}'..='\u{10fffd}')).collect();
    let escaped: String = marker.chars().map(|each| format!("\\U{:08X}", u32::from(each))).collect();
    let json = json.replace('\u{2028}', &format!("\u{2028}{marker}")).replace('\u{2029}', &format!("\u{2029}{marker}"));
    String::from_utf8_lossy(&fairlead_api::yaml::from_json(&json)).replace(&escaped, "")
}

/// Numbered lines, with YAML's keys in colour.
pub(crate) fn code(text: &str) -> Html {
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

fn truncation(lines: usize) -> Html {
    html! { @if lines > LINES_SHOWN_MAX { footer { (lines - LINES_SHOWN_MAX) " more lines are not shown." } } }
}

pub(crate) fn diff(old: &str, new: &str) -> Html {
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
    use fairlead_explain::secrets::is_embedded_in;
    use serde_json::json;

    use super::*;

    #[test]
    fn json_nested_through_strings_does_not_overflow_the_stack() {
        let wrap = |text: String| {
            let escaped = text.replace('\\', "\\u005c").replace('"', "\\u0022");
            format!("{}\"{escaped}\"{}", "[".repeat(120), "]".repeat(120))
        };
        assert!(!is_embedded_in(&wrap("Secret".to_owned())));
        assert!(is_embedded_in(&(0..190).fold("Secret".to_owned(), |text, _| wrap(text))));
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
