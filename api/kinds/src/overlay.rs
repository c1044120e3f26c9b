//! Copies the mutable fields of one object over another, so that a comparison of the two shows only forbidden changes.

use fairlead_api::object::{Map, Value};

use crate::edit::same;

/// `target` with the values that `source` has at these paths. In a path, dots separate fields and `*` pairs up list elements.
pub(crate) fn overlaid<'p>(target: &Value, source: &Value, paths: impl IntoIterator<Item = &'p str>) -> Value {
    let mut result = target.clone();
    paths.into_iter().for_each(|path| copy(&mut result, source, path));
    result
}

fn copy(target: &mut Value, source: &Value, path: &str) {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    match target {
        Value::List(elements) if step == "*" => {
            let pairs = elements.iter_mut().zip(source.as_list().unwrap_or_default());
            pairs.for_each(|(target, source)| copy(target, source, rest));
        }
        Value::Map(fields) if step != "*" => {
            let (had, wanted) = (fields.remove(step), source.at(&[step]));
            let value = if rest.is_empty() { wanted.cloned() } else { copy_within(had, wanted, rest) };
            if let Some(value) = value {
                fields.insert(step.to_owned(), value);
            }
        }
        _ => {}
    }
}

/// A struct that holds nothing but the copied field comes and goes with it.
fn copy_within(had: Option<Value>, wanted: Option<&Value>, path: &str) -> Option<Value> {
    let existed = had.is_some();
    let mut merged = had.unwrap_or_else(|| Map::new().into());
    copy(&mut merged, wanted.unwrap_or(&Value::Null), path);
    match (same(Some(&merged), None), same(wanted, None)) {
        (true, true) => wanted.cloned(),
        (true, false) if !existed => None,
        _ => Some(merged),
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::json::decode_value;

    use super::*;

    #[test]
    fn overlaid_copies_only_the_listed_paths() {
        for (target, source, path, expected) in [
            (r#"{"a":1,"b":1}"#, r#"{"a":2,"b":2}"#, "a", r#"{"a":2,"b":1}"#),
            (r#"{"a":1,"b":1}"#, "{}", "a", r#"{"b":1}"#),
            (r#"{"l":[{"a":1,"b":1},{"a":1}]}"#, r#"{"l":[{"a":2}]}"#, "l.*.a", r#"{"l":[{"a":2,"b":1},{"a":1}]}"#),
            ("{}", r#"{"s":{"a":2,"b":2}}"#, "s.a", r#"{"s":{"a":2}}"#),
            ("{}", r#"{"s":{"b":2}}"#, "s.a", "{}"),
            (r#"{"s":{"a":1}}"#, "{}", "s.a", "{}"),
            (r#"{"s":{"a":1}}"#, r#"{"s":{}}"#, "s.a", r#"{"s":{}}"#),
        ] {
            let [target, source, expected] =
                [target, source, expected].map(|text| decode_value(text.as_bytes()).unwrap());
            assert_eq!(overlaid(&target, &source, [path]), expected, "{path} of {source:?}");
        }
    }
}
