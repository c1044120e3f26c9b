//! How many values a body can hold, which is known before it is decoded. Its request needs a share of the budget for them.

/// A value takes at least two bytes in every encoding, and in JSON it follows a comma or an opening bracket. A body that copies
/// parts of itself or of the stored object can have any number.
pub(super) fn values_max(body: &[u8], content_type: &str) -> usize {
    let content_type = content_type.split(';').next().unwrap_or_default();
    let is_yaml = content_type.contains("yaml");
    let is_json =
        content_type.contains("json") || is_yaml && serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok();
    if content_type.contains("json-patch") && may_copy(body)
        || is_yaml && !is_json && body.contains(&b'&') && body.contains(&b'*')
    {
        usize::MAX
    } else if is_json {
        body.iter().filter(|byte| b",[{".contains(byte)).count()
    } else {
        body.len() / 2
    }
}

fn may_copy(json_patch: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Operation<'a> {
        op: &'a str,
    }
    !serde_json::from_slice::<Vec<Operation<'_>>>(json_patch).is_ok_and(|all| all.iter().all(|each| each.op != "copy"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_that_can_copy_holds_more_values_than_its_length_allows() {
        for (content_type, body, may_copy) in [
            ("application/yaml", "a: &a [1]\nb: *a", true),
            ("application/yaml; not=json", "a: &a [1]\nb: *a", true),
            ("application/apply-patch+yaml", "{a: &a [1], b: *a}", true),
            ("application/apply-patch+yaml", r#"{"a":"b && c *"}"#, false),
            ("application/json-patch+json", r#"[{"op":"copy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"\u0063opy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"add","value":"copy"}]"#, false),
            ("application/json", r#"{"copy":"&*"}"#, false),
        ] {
            assert_eq!(values_max(body.as_bytes(), content_type) > body.len(), may_copy, "{body}");
        }
    }
}
