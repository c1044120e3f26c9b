//! Paths into custom resources, as in `.spec.size` and `.spec['a.b']`: which field of a schema they name.

use std::sync::LazyLock;

use fairlead_api::object::Value;
use regex::Regex;

const END: &str = "unexpected end of JSON path";
const NO_FIELD: &str = "does not refer to a valid field";

/// A field that a path names.
#[derive(Debug, PartialEq)]
pub(super) struct Found<'s> {
    /// Its names from the root on.
    pub(super) names: Vec<String>,
    pub(super) schema: &'s Value,
}

/// A delimiter, a quoted string that may lack its closing quote, or a name.
static TOKEN: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(?s)[.\[\]]|''|'.*?[^\\]'|'.*|[^.\[\]]+").expect("the pattern is a constant"));

/// The field, or what is wrong with the path.
pub(super) fn find<'s>(path: &str, schema: &'s Value, takes_brackets: bool) -> Result<Found<'s>, String> {
    let tokens: Vec<&str> = TOKEN.find_iter(path).map(|token| token.as_str()).collect();
    let (mut rest, mut found) = (tokens.as_slice(), Found { names: Vec::new(), schema });
    loop {
        (found, rest) = match rest {
            [] => return Ok(found),
            [".", name, rest @ ..] => (found.child((*name).to_owned())?, rest),
            ["[", ..] if !takes_brackets => return Err("array notation is not allowed".to_owned()),
            ["[", quoted, rest @ ..] => match (found.child(unquoted(quoted)?)?, rest) {
                (child, ["]", rest @ ..]) => (child, rest),
                (_, [other, ..]) => return Err(format!("expected ] but got {other}")),
                (_, []) => return Err(END.to_owned()),
            },
            ["." | "["] => return Err(END.to_owned()),
            [other, ..] => return Err(format!("expected [ or . but got: {other}")),
        };
    }
}

impl<'s> Found<'s> {
    /// A property; or any key, if the schema has no properties and describes a map.
    fn child(mut self, name: String) -> Result<Found<'s>, &'static str> {
        let child = match self.schema.at(&["properties"]).and_then(Value::as_map) {
            Some(properties) if !properties.is_empty() => properties.get(&name),
            _ => self.schema.at(&["additionalProperties"]),
        };
        self.names.push(name);
        Ok(Found { names: self.names, schema: child.ok_or(NO_FIELD)? })
    }
}

fn unquoted(token: &str) -> Result<String, String> {
    let inside = token.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    unescaped(inside.ok_or_else(|| format!("expected single quoted string but got {token}"))?)
}

fn unescaped(text: &str) -> Result<String, String> {
    let (mut out, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            out.push(letter);
            continue;
        }
        out.push(match letters.next() {
            Some('a') => '\u{7}',
            Some('b') => '\u{8}',
            Some('f') => '\u{c}',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            Some('v') => '\u{b}',
            Some(letter @ ('\'' | '\\')) => letter,
            None => '\\',
            Some(other) => return Err(format!("invalid string literal: invalid escape char \\{other}")),
        });
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use fairlead_api::json;

    use super::*;

    #[test]
    fn paths_name_fields_of_the_schema() {
        let schema = json::decode_value(
            br#"{"properties":{"spec":{"properties":{"size":{"type":"integer"},"a.b":{"type":"string"},
                "labels":{"additionalProperties":{"type":"boolean"}},"list":{"items":{"type":"string"}}}}}}"#,
        );
        let schema = schema.unwrap();
        for (path, expected) in [
            (".spec.size", Ok("integer")),
            (".spec['a.b']", Ok("string")),
            (".spec.labels.x", Ok("boolean")),
            (".spec.labels['it\\'s']", Ok("boolean")),
            (".spec.other", Err(NO_FIELD)),
            (".spec.list.x", Err(NO_FIELD)),
            (".spec.", Err(END)),
            (".spec['size'", Err(END)),
            (".spec[0]", Err("expected single quoted string but got 0")),
            ("spec.size", Err("expected [ or . but got: spec")),
            (".spec['\\q']", Err("invalid string literal: invalid escape char \\q")),
        ] {
            let found =
                find(path, &schema, true).map(|found| found.schema.at(&["type"]).and_then(Value::as_str).unwrap());
            assert_eq!(found, expected.map_err(str::to_owned), "{path}");
        }
        assert_eq!(find(".spec['size']", &schema, false), Err("array notation is not allowed".to_owned()));
    }
}
