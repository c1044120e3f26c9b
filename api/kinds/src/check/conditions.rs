//! Conditions of a status, of the form that most kinds share.
//!
//! Source: apimachinery `pkg/apis/meta/v1/validation/validation.go` (`ValidateConditions`).

use fairlead_api::field::Error;

use super::{Cursor, names};
use crate::strategy::Errors;

const REASON_BYTES_MAX: usize = 1 << 10;
const MESSAGE_BYTES_MAX: usize = 32 << 10;

const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of \
    alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or \
    'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is \
    '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

/// Complains of each condition that is malformed, and of types that come again.
pub fn all(conditions: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = Vec::new();
    for condition in conditions.items() {
        let kind = condition.get("type");
        if seen.iter().any(|each| each == kind.text()) {
            kind.duplicate(errors);
        }
        seen.push(kind.text().to_owned());
        one(&condition, errors);
    }
}

fn one(condition: &Cursor<'_>, errors: &mut Errors) {
    let kind = condition.get("type");
    kind.invalid_each(errors, names::qualified(kind.text()));
    condition.get("status").one_of(errors, &["False", "True", "Unknown"]);
    let generation = condition.get("observedGeneration");
    if generation.int() < 0 {
        generation.invalid(errors, "must be greater than or equal to zero");
    }
    let (changed, reason) = (condition.get("lastTransitionTime"), condition.get("reason"));
    if changed.is_absent() {
        changed.required(errors, "");
    }
    match reason.text() {
        "" => reason.required(errors, ""),
        text if !is_reason(text) => reason.invalid(errors, REASON),
        _ => {}
    }
    for (field, bytes_max) in [("reason", REASON_BYTES_MAX), ("message", MESSAGE_BYTES_MAX)] {
        let field = condition.get(field);
        if field.text().len() > bytes_max {
            errors.push(Error::too_long(field.path(), bytes_max));
        }
    }
}

fn is_reason(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = text.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphabetic)
        && bytes.last().is_some_and(|byte| is_word(*byte))
        && bytes.iter().all(|byte| is_word(*byte) || matches!(byte, b',' | b':'))
}

/// Whether the condition of that type is true.
pub fn is_true(conditions: &Cursor<'_>, kind: &str) -> bool {
    conditions.items().any(|each| each.get("type").text() == kind && each.get("status").text() == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_begin_with_a_letter_and_end_with_a_word() {
        for (text, good) in [("A", true), ("A,b:C_", true), ("1a", false), ("a:", false), ("a b", false), ("", false)] {
            assert_eq!(is_reason(text), good, "{text}");
        }
    }
}
