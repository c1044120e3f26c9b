//! Text as Go prints it in messages: quoting as `%q` does, free JSON as `%v` does. Also the escapes of URLs.

use crate::json;
use crate::object::Value;

pub use fairlead_gocompat::{nearest, quote};

/// A free value as Go prints it: `map[a:1 b:[x y]]`.
pub fn go(value: &Value) -> String {
    let spaced = |parts: Vec<String>| parts.join(" ");
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::String(text) => text.clone(),
        Value::List(elements) => format!("[{}]", spaced(elements.iter().map(go).collect())),
        Value::Map(map) => {
            format!("map[{}]", spaced(map.iter().map(|(name, value)| format!("{name}:{}", go(value))).collect()))
        }
        value => json::to_string(value),
    }
}

/// A free value as Go's source would have it, which is what `%#v` prints.
pub fn go_syntax(value: &Value) -> String {
    let listed = |parts: Vec<String>| parts.join(", ");
    match value {
        Value::Null => "interface {}(nil)".to_owned(),
        Value::String(text) => quote(text),
        Value::List(elements) => {
            format!("[]interface {{}}{{{}}}", listed(elements.iter().map(go_syntax).collect()))
        }
        Value::Map(map) => {
            let entries = map.iter().map(|(name, value)| format!("{}:{}", quote(name), go_syntax(value)));
            format!("map[string]interface {{}}{{{}}}", listed(entries.collect()))
        }
        value => go(value),
    }
}

/// Go's type of a free value.
pub fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "%!s(<nil>)",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int64",
        Value::Float(_) => "float64",
        Value::String(_) => "string",
        Value::List(_) => "[]interface {}",
        Value::Map(_) | Value::Raw(_) => "map[string]interface {}",
    }
}

/// Percent-encodes all but letters, digits, `-._~` and the bytes of `kept`.
pub fn percent_encode(bytes: impl AsRef<[u8]>, kept: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.as_ref().len());
    for byte in bytes.as_ref() {
        match byte.is_ascii_alphanumeric() || b"-._~".contains(byte) || kept.contains(byte) {
            true => text.push(char::from(*byte)),
            false => text.push_str(&format!("%{byte:02X}")),
        }
    }
    text
}

/// Go's `url.PathUnescape`: `None` if a `%` is not followed by two hexadecimal digits.
pub fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        let are_digits = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|_| are_digits)?);
        bytes.extend(rest.as_bytes());
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_values_print_as_go_prints_them() {
        let value = json::decode_value(br#"{"b":[null,"x y",1.5],"a":{"c":true}}"#).unwrap();
        assert_eq!(go(&value), "map[a:map[c:true] b:[<nil> x y 1.5]]");
        let syntax = r#"map[string]interface {}{"a":map[string]interface {}{"c":true}, "b":[]interface {}{interface {}(nil), "x y", 1.5}}"#;
        assert_eq!(go_syntax(&value), syntax);
    }

    #[test]
    fn quotes_escape_what_go_escapes() {
        assert_eq!(quote("a\"b\\c\n\u{1}é\u{2028}"), "\"a\\\"b\\\\c\\n\\x01é\\u2028\"");
    }
}
