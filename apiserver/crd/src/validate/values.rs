//! Single values: their type, and the bounds of texts and numbers.

use fairlead_api::field::Kind;
use fairlead_api::object::Value;
use fairlead_api::text::{go, quote};
use fairlead_cel::formats;

use super::{Found, Problem};
use crate::schema::{Bounds, Schema};

fn only(problem: Option<Problem>) -> Found {
    Found { errors: problem.into_iter().collect(), looks: 0 }
}

/// Whether the type is the schema's.
pub(super) fn kind(value: &Value, schema: &Schema, bounds: &Bounds, path: &str) -> Found {
    let (kind, format) = (schema.kind.as_str(), bounds.format.as_str());
    let kind = if bounds.is_int_or_string { "integer,string" } else { kind };
    let takes = |wanted: &str| kind.split(',').any(|each| each == wanted);
    if kind.is_empty() && format.is_empty() {
        return Found::default();
    }
    let wrong = |expected: &str, found: &str| {
        let said = format!("{path} in body must be of type {expected}: {}", quote(found));
        only(Some(Problem::new(Kind::TypeInvalid, path, found, said)))
    };
    let (found, size) = match value {
        Value::Null if kind.is_empty() || schema.nullable => return Found { looks: 1, ..Found::default() },
        Value::Null => return wrong(kind, "null"),
        Value::Bool(_) => ("boolean", ""),
        Value::Int(_) => ("integer", "int64"),
        Value::Float(_) => ("number", "float64"),
        Value::String(_) => ("string", ""),
        Value::List(_) => ("array", ""),
        Value::Map(_) | Value::Raw(_) => ("object", ""),
    };
    let is_whole = matches!(value, Value::Float(number) if number.fract() == 0.0) && takes("integer");
    let fits = takes(found) || is_whole || found == "integer" && takes("number");
    let is_text = matches!(value, Value::String(_) | Value::List(_));
    if !is_text && !format.is_empty() && !fits && size != format {
        return wrong(format, size);
    }
    // A text of a format is judged by that.
    if is_text && !format.is_empty() && !(takes("number") || takes("integer")) || fits {
        return Found { looks: 1, ..Found::default() };
    }
    wrong(kind, found)
}

pub(super) fn text(text: &str, bounds: &Bounds, path: &str) -> Found {
    let mut found = Found::default();
    let letters = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
    let [least, most] = bounds.length;
    let problem = if let Some(most) = most.filter(|most| letters > *most) {
        let said = format!("{path} in body should be at most {most} chars long");
        let bound = usize::try_from(most).unwrap_or_default();
        Some(Problem { bound, ..Problem::new(Kind::TooLong, path, text, said) })
    } else if let Some(least) = least.filter(|least| letters < *least) {
        let said = format!("{path} in body should be at least {least} chars long");
        Some(Problem::new(Kind::Invalid, path, text, said))
    } else {
        bounds.pattern.as_ref().and_then(|(pattern, compiled)| {
            let wanted = match compiled {
                Ok(regex) if regex.is_match(text) => return None,
                Ok(_) => pattern.clone(),
                Err(error) => format!("{pattern}, but pattern is invalid: {error}"),
            };
            Some(Problem::new(Kind::Invalid, path, text, format!("{path} in body should match '{wanted}'")))
        })
    };
    found.merge(only(problem));
    if !bounds.format.is_empty() && !formats::has(&bounds.format, text) {
        let said = format!("{path} in body must be of type {}: {}", bounds.format, quote(text));
        found.add(Problem::new(Kind::TypeInvalid, path, text, said));
    }
    found
}

#[expect(clippy::cast_precision_loss, reason = "upstream compares with bounds that have a fraction")]
fn as_float(value: &Value) -> f64 {
    match value {
        Value::Int(number) => *number as f64,
        Value::Float(number) => *number,
        _ => 0.0,
    }
}

/// A bound as it is compared with this value, and shown.
#[expect(clippy::cast_possible_truncation, reason = "upstream cuts bounds for integers")]
fn bound_for(value: &Value, bound: f64) -> Value {
    match value {
        Value::Int(_) => Value::Int(bound as i64),
        _ => Value::Float(bound),
    }
}

pub(super) fn number(value: &Value, schema: &Schema, bounds: &Bounds, path: &str) -> Found {
    let mut found = Found { errors: Vec::new(), looks: 1 };
    let is_out = match (value, schema.kind.as_str(), bounds.format.as_str()) {
        (value, "integer", "int32") => as_float(value) < f64::from(i32::MIN) || as_float(value) > f64::from(i32::MAX),
        (Value::Float(number), "integer", _) => number.abs() >= 9.223_372_036_854_776e18,
        (value, "number", "float") => as_float(value).abs() > f64::from(f32::MAX),
        _ => false,
    };
    if is_out {
        let format = match bounds.format.as_str() {
            "" => "(default format)".to_owned(),
            format => format!("with format {format}"),
        };
        let said = format!("Checked value must be of type {} {format} in {path}", schema.kind);
        found.add(Problem::whole(said));
    }
    let mut complain =
        |said: String| found.add(Problem::new(Kind::Invalid, path, value.clone(), format!("{path} in body {said}")));
    if let Some(factor) = bounds.multiple_of {
        let is_multiple = match value {
            Value::Int(number) if factor >= 1.0 => {
                bound_for(value, factor).as_int().is_some_and(|factor| number % factor == 0)
            }
            value => {
                let times = as_float(value) / factor;
                (times - times.round()).abs() < 1e-9 * times.abs().max(1.0)
            }
        };
        if !is_multiple {
            complain(format!("should be a multiple of {}", go(&bound_for(value, factor))));
        }
    }
    for (bound, sign, words) in [
        (bounds.minimum, -1.0, ["should be greater than or equal to", "should be greater than"]),
        (bounds.maximum, 1.0, ["should be less than or equal to", "should be less than"]),
    ] {
        let Some((bound, is_exclusive)) = bound else { continue };
        let bound = bound_for(value, bound);
        let beyond = match (value, &bound) {
            (Value::Int(value), Value::Int(bound)) => value.cmp(bound),
            (value, bound) => as_float(value).total_cmp(&as_float(bound)),
        };
        let beyond = if sign > 0.0 { beyond } else { beyond.reverse() };
        if beyond.is_gt() || is_exclusive && beyond.is_eq() {
            complain(format!("{} {}", words[usize::from(is_exclusive)], go(&bound)));
        }
    }
    found
}

/// Whether it is one of the values that are named.
pub(super) fn word(value: &Value, bounds: &Bounds, path: &str) -> Found {
    let is = |word: &Value| match (word, value) {
        (Value::Int(_) | Value::Float(_), Value::Int(_) | Value::Float(_)) => as_float(word) == as_float(value),
        (word, value) => word == value,
    };
    if bounds.words.is_empty() || bounds.words.iter().any(is) {
        return Found::default();
    }
    let shown = |word: &Value| word.as_str().map_or_else(|| fairlead_api::field::shown(word), str::to_owned);
    const SHOWN_BYTES_MAX: usize = 4_096;
    let (mut supported, mut bytes) = (Vec::new(), 0);
    for word in bounds.words.iter().map(shown) {
        bytes += word.len() + 4;
        if bytes > SHOWN_BYTES_MAX {
            supported.push("...".to_owned());
            break;
        }
        supported.push(word);
    }
    let problem = Problem::new(
        Kind::NotSupported,
        path,
        value.clone(),
        format!("{path} in body should be one of the enum values"),
    );
    only(Some(Problem { supported, ..problem }))
}

pub(super) fn too_many(path: &str, len: i64, most: i64) -> Problem {
    let said = format!("{path} in body should have at most {most}");
    Problem { bound: usize::try_from(most).unwrap_or_default(), ..Problem::new(Kind::TooMany, path, len, said) }
}
