//! Label selectors in objects: which are well-formed, and what they select.
//!
//! Source: apimachinery `pkg/apis/meta/v1/validation/validation.go` (`ValidateLabelSelector`), `pkg/apis/meta/v1/helpers.go`.

use fairlead_api::object::{Map, Value};
use fairlead_api::selector::Labels;

use super::{Cursor, internal, metadata, names};
use crate::strategy::Errors;

/// Complains about a selector, if there is one. `takes_bad_values`: an older object had values that are none of a label,
/// and may keep them.
pub fn valid(selector: &Cursor<'_>, takes_bad_values: bool, errors: &mut Errors) {
    metadata::labels(&selector.get("matchLabels"), errors);
    for requirement in selector.get("matchExpressions").items() {
        let (operator, values) = (requirement.get("operator"), requirement.get("values"));
        match operator.text() {
            "In" | "NotIn" if values.is_empty() => {
                values.required(errors, "must be specified when `operator` is 'In' or 'NotIn'");
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                values.forbidden(errors, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => operator.invalid(errors, "not a valid selector operator"),
        }
        label_name(&requirement.get("key"), errors);
        if !takes_bad_values {
            for value in values.items() {
                value.invalid_each(errors, names::label_value(value.text()));
            }
        }
    }
}

/// Complains unless it can be the key of a label.
pub fn label_name(name: &Cursor<'_>, errors: &mut Errors) {
    name.invalid_each(errors, names::qualified(name.text()));
}

/// Whether a selector has values that are none of a label, as old objects may.
pub fn has_bad_value(selector: Option<&Value>) -> bool {
    let requirements = selector.and_then(|selector| selector.at(&["matchExpressions"])?.as_list());
    let values = requirements.unwrap_or_default().iter().filter_map(|each| each.at(&["values"])?.as_list()).flatten();
    values.filter_map(Value::as_str).any(|value| !names::label_value(value).is_empty())
}

/// Whether a selector has no requirement; one that is not there has none either.
pub fn is_empty(selector: &Cursor<'_>) -> bool {
    selector.get("matchLabels").is_empty() && selector.get("matchExpressions").is_empty()
}

/// Whether a selector selects what has these labels; `None` when it is malformed. One that is not there selects nothing.
pub fn matches(selector: &Cursor<'_>, labels: Option<&Map>) -> Option<bool> {
    let selector = Labels::from_object(selector.is_present().then(|| selector.value())).ok()?;
    Some(selector.matches(|key| labels.and_then(|labels| labels.text(key))))
}

/// A selector in a complaint: with all its fields in Go's order.
pub fn shown(selector: &Cursor<'_>) -> Value {
    internal::shown("io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector", selector)
}

/// A selector in a table.
pub fn cell(selector: &Cursor<'_>) -> String {
    match Labels::from_object(selector.is_present().then(|| selector.value())).map(|labels| labels.to_string()) {
        Err(_) => "<error>".to_owned(),
        Ok(text) if text.is_empty() => "<none>".to_owned(),
        Ok(text) => text,
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    fn cursor(selector: &str) -> Cursor<'static> {
        Cursor::new("selector", json::decode_value(selector.as_bytes()).unwrap())
    }

    #[test]
    fn selectors_are_judged_in_upstreams_words() {
        for (selector, said) in [
            (r#"{"matchLabels":{"a":"b"},"matchExpressions":[{"key":"a","operator":"Exists"}]}"#, ""),
            (
                r#"{"matchExpressions":[{"key":"a","operator":"In"}]}"#,
                "selector.matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'",
            ),
            (
                r#"{"matchExpressions":[{"key":"a","operator":"Exists","values":["b"]}]}"#,
                "selector.matchExpressions[0].values: Forbidden: may not be specified when `operator` is 'Exists' or \
                 'DoesNotExist'",
            ),
            (
                r#"{"matchExpressions":[{"key":"a","operator":"Gt","values":["1"]}]}"#,
                "selector.matchExpressions[0].operator: Invalid value: \"Gt\": not a valid selector operator",
            ),
        ] {
            let mut errors = Errors::new();
            valid(&cursor(selector), false, &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"), said);
        }
    }

    #[test]
    fn old_selectors_may_keep_values_that_are_none() {
        let bad = cursor(r#"{"matchExpressions":[{"key":"a","operator":"In","values":["-"]}]}"#);
        let (mut strict, mut lenient) = (Errors::new(), Errors::new());
        valid(&bad, false, &mut strict);
        valid(&bad, true, &mut lenient);
        assert!(has_bad_value(Some(bad.value())) && !strict.is_empty() && lenient.is_empty());
    }

    #[test]
    fn what_is_not_there_selects_nothing_and_what_is_empty_everything() {
        let labels: Map = [("a", "b")].into_iter().collect();
        for (selector, selects) in [("null", false), ("{}", true), (r#"{"matchLabels":{"a":"c"}}"#, false)] {
            assert_eq!(matches(&cursor(selector), Some(&labels)), Some(selects), "{selector}");
        }
    }
}
