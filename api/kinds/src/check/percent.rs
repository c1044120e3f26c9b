//! Numbers that can also be told as a share: `3` or `25%`.
//!
//! Source: k8s.io/kubernetes `pkg/apis/apps/validation/validation.go` (`ValidatePositiveIntOrPercent`), apimachinery
//! `pkg/util/validation/validation.go` (`IsValidPercent`).

use fairlead_api::object::Value;

use super::Cursor;
use crate::strategy::Errors;

const FORM: &str = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex \
    used for validation is '[0-9]+%')";

fn percent(number: &Cursor<'_>) -> Option<i64> {
    let digits = number.value().as_str()?.strip_suffix('%')?;
    let is_form = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_form.then(|| digits.parse().unwrap_or(i64::MAX))
}

/// Complains unless it is a number of at least zero or a share.
pub fn valid(number: &Cursor<'_>, errors: &mut Errors) {
    match number.value() {
        Value::String(_) if percent(number).is_none() => number.invalid(errors, FORM),
        _ => number.not_negative(errors),
    }
}

/// Complains about a share of more than all.
pub fn at_most_all(number: &Cursor<'_>, errors: &mut Errors) {
    if percent(number).is_some_and(|percent| percent > 100) {
        number.invalid(errors, "must not be greater than 100%");
    }
}

/// Whether it comes to nothing, be it told as a number or as a share.
pub fn is_zero(number: &Cursor<'_>) -> bool {
    let of_text = |text: &str| text.parse::<i64>().unwrap_or_default();
    percent(number).unwrap_or_else(|| number.value().as_str().map_or(number.int(), of_text)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_told_from_numbers_and_nonsense() {
        for (value, said, nothing) in [
            (Value::Int(3), "", false),
            (Value::Int(-1), "must be greater than or equal to 0", false),
            (Value::from("25%"), "", false),
            (Value::from("0%"), "", true),
            (Value::from("101%"), "must not be greater than 100%", false),
            (Value::from("x%"), FORM, true),
            (Value::from("5"), FORM, false),
        ] {
            let (number, mut errors) = (Cursor::new("n", value.clone()), Errors::new());
            valid(&number, &mut errors);
            at_most_all(&number, &mut errors);
            let details: Vec<_> = errors.listed().into_iter().map(|error| error.detail).collect();
            assert_eq!((details.join("\n").as_str(), is_zero(&number)), (said, nothing), "{value:?}");
        }
    }
}
