//! Finds the values of Secrets in any object: in its fields, and in JSON or YAML within its strings, also in base64.

use std::cell::Cell;

use fairlead_api::base64;
use serde_json::Value;

/// JSON within strings nests without bound, so a string below this depth is masked unread if it may hold a Secret.
const DEPTH_MAX: usize = 128;
/// Base64 within JSON is searched in both forms, which doubles the work at each level. So a string is masked once its search
/// has read this multiple of its length.
const READS_MAX: usize = 32;
/// No manifest of a Secret is shorter in base64, and no tool wraps base64 into shorter lines.
const BASE64_MIN: usize = 32;

/// Gives what stands for a secret value, from its place in the object and its text.
pub type Mask<'a> = &'a mut dyn FnMut(&str, &str) -> String;

/// Replaces the data and annotations of every Secret in `value`. Returns whether there were any.
pub fn mask(value: &mut Value, with: Mask<'_>) -> bool {
    mask_at(value, &mut String::new(), 0, None, with)
}

/// Whether a string, such as the last-applied annotation, holds a Secret as JSON or YAML, or the base64 of that.
pub fn is_embedded_in(text: &str) -> bool {
    is_embedded_at(text, 0, None)
}

/// `budget` is the bytes that the search of the outermost string may still read, and `None` if `text` is that string.
fn is_embedded_at(text: &str, depth: usize, budget: Option<&Cell<usize>>) -> bool {
    let whole = Cell::new(text.len().saturating_mul(READS_MAX));
    let budget = budget.unwrap_or(&whole);
    let Some(left) = budget.get().checked_sub(text.len()) else { return true };
    budget.set(left);
    let has_secret =
        |mut value| mask_at(&mut value, &mut String::new(), depth + 1, Some(budget), &mut |_, _| String::new());
    text.contains("Secret")
        && (depth > DEPTH_MAX || serde_json::from_str(text).map_or_else(|_| resembles_secret(text), has_secret))
        || base64_runs(text).into_iter().any(|run| is_embedded_at(&decoded(run), depth + 1, Some(budget)))
}

/// The stretches of a string that can be base64, without padding. Wrapped lines are joined.
fn base64_runs(text: &str) -> Vec<String> {
    let (mut runs, mut continues) = (Vec::<String>::new(), false);
    let is_separator = |each: char| !each.is_ascii_alphanumeric() && each != '+' && each != '/';
    for word in text.split(r"\n").flat_map(|line| line.split(is_separator)).filter(|word| !word.is_empty()) {
        match runs.last_mut().filter(|_| continues) {
            Some(run) => run.push_str(word),
            None if word.len() >= BASE64_MIN => runs.push(word.to_owned()),
            None => {}
        }
        continues = word.len() >= BASE64_MIN && word.len().is_multiple_of(4);
    }
    runs
}

fn decoded(mut run: String) -> String {
    // Zero bits complete the last group, and decode to bytes after the end of the manifest.
    run.extend(std::iter::repeat_n('A', run.len().next_multiple_of(4) - run.len()));
    String::from_utf8_lossy(&base64::decode(&run).unwrap_or_default()).trim_end_matches('\0').to_owned()
}

/// A manifest in a string is often a template or a part of a script, which no YAML parser takes.
fn resembles_secret(text: &str) -> bool {
    let is_secret =
        |kind: &str| matches!(kind.split(|each: char| !each.is_alphanumeric()).next(), Some("Secret" | "SecretList"));
    after_key(text, "kind").any(is_secret)
        && after_key(text, "data").chain(after_key(text, "stringData")).next().is_some()
}

/// The text after each `key:`, however that is quoted.
fn after_key<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let is_padding = |each: char| each.is_whitespace() || matches!(each, '"' | '\'' | '\\');
    text.match_indices(key).filter_map(move |(at, _)| {
        let starts_word = !text[..at].ends_with(char::is_alphanumeric) || text[..at].ends_with(r"\n");
        let rest = text[at + key.len()..].trim_start_matches(is_padding).strip_prefix(':')?;
        starts_word.then(|| rest.trim_start_matches(is_padding))
    })
}

fn mask_at(value: &mut Value, place: &mut String, depth: usize, budget: Option<&Cell<usize>>, with: Mask<'_>) -> bool {
    let mut found = false;
    if value["kind"] == "Secret" {
        for pointer in ["/data", "/stringData", "/metadata/annotations"] {
            for (key, entry) in value.pointer_mut(pointer).and_then(Value::as_object_mut).into_iter().flatten() {
                (*entry, found) = (with(&format!("{place}{pointer}/{key}"), &entry.to_string()).into(), true);
            }
        }
    }
    // Its items have no kind.
    if value["kind"] == "SecretList"
        && let Some(items) = value.get_mut("items")
    {
        (*items, found) = (with(&format!("{place}/items"), &items.to_string()).into(), true);
    }
    // A federation's Work has the kind beside its manifest.
    if value["kind"] == "Work" && value["spec"]["object"]["kind"] == "Secret" {
        let manifest = &mut value["spec"]["manifest"];
        (*manifest, found) = (with(&format!("{place}/spec/manifest"), &manifest.to_string()).into(), true);
    }
    if let Some(text) = value.as_str().filter(|text| is_embedded_at(text, depth, budget)) {
        (*value, found) = (with(place, text).into(), true);
    }
    let length = place.len();
    let mut descend = |key: &str, inner: &mut Value| {
        place.extend(["/", key]);
        found |= mask_at(inner, place, depth + 1, budget, with);
        place.truncate(length);
    };
    match value {
        Value::Array(items) => items.iter_mut().enumerate().for_each(|(at, item)| descend(&at.to_string(), item)),
        Value::Object(fields) => fields.iter_mut().for_each(|(key, field)| descend(key, field)),
        _ => {}
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(text: &str) -> String {
        let value = fairlead_typed::Bytes(text.into());
        let secret = fairlead_typed::core_v1::Secret::default().with_data([("a", value)]);
        let json: Value = serde_json::from_slice(&fairlead_api::json::encode(&secret, None)).unwrap();
        json["data"]["a"].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_secret_is_found_in_any_notation_but_a_reference_is_not() {
        for (text, expected) in [
            ("kind: Secret\nstringData: {a: b}", true),
            ("kind: Pod\r\n---\r\ndata:\r\n  a: b\r\nkind: 'Secret' # c\r\n", true),
            ("{{- if .on }}\nextra:\n- kind: Secret\n  data:\n    a: {{ b64enc \"b\" }}\n{{- end }}", true),
            ("kubectl apply -f- <<END\n{kind: Secret, data: {a: b}}\nEND", true),
            (r#"text: "kind: \"Secret\"\ndata: {a: b}""#, true),
            (r#"{"text": "kind: Secret\ndata: {a: b}"}"#, true),
            (r#"{"kind": "Pod"} {"kind": "Secret", "data": {"a": "b"}}"#, true),
            (r#"{"kind": "SecretList", "items": [{"data": {"a": "b"}}]}"#, true),
            ("kind: Gateway\nmetadata: {}\nrefs: [{kind: Secret, name: a}]", false),
            ("kind: ExternalSecret\nstore: {kind: SecretStore}\ndata: []", false),
            (r#"{"ref": {"kind": "Secret"}, "data": {"a": "b"}}"#, false),
        ] {
            let encoded = encode(text);
            let lines: Vec<_> = encoded.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
            for form in [
                text.to_owned(),
                encode(&encoded),
                format!("echo {encoded} | base64 -d | kubectl apply -f-"),
                format!("manifest: |\n  {}\n", lines.join("\n  ")),
                serde_json::json!({"binaryData": {"manifest": lines.join("\n")}}).to_string(),
                encoded,
            ] {
                assert_eq!(is_embedded_in(&form), expected, "{form}");
            }
        }
    }

    #[test]
    fn a_string_whose_search_doubles_at_each_level_is_masked() {
        let nested = |levels: usize| {
            (0..levels).fold("a".repeat(BASE64_MIN), |text, _| format!(r#"{{"a":"Secret","b":"{}"}}"#, encode(&text)))
        };
        assert!(!is_embedded_in(&nested(3)));
        assert!(is_embedded_in(&nested(14)));
    }
}
