//! Converts the first document of a YAML stream to JSON, as upstream does with a body before it decodes it.

use fairlead_yaml::{Error, Value as Yaml};

use crate::json;
use crate::object::{Map, Value};

const _: () = assert!(fairlead_yaml::DEPTH_MAX == json::DEPTH_MAX);

/// JSON made of YAML.
#[derive(Clone, Debug, PartialEq)]
pub struct Converted {
    /// The JSON text.
    pub json: Vec<u8>,
    /// What upstream's strict conversion says of duplicate keys.
    pub duplicates: Option<String>,
}

/// The first document as JSON; `null` for an empty text.
///
/// # Errors
/// When it is no YAML, or says what JSON cannot.
pub fn to_json(text: &[u8]) -> Result<Converted, Error> {
    let document = fairlead_yaml::parse(text)?;
    let mut json = Vec::with_capacity(text.len());
    json::encode_value(&mut json, &convert(document.root));
    let said = (!document.duplicates.is_empty())
        .then(|| format!("yaml: unmarshal errors:\n  {}", document.duplicates.join("\n  ")));
    Ok(Converted { json, duplicates: said })
}

/// The first document, with every value that is not null as the string it was written as: `no` and `007` stay as they are.
/// For files in which the key decides the type of its value. Of duplicate keys the last one counts.
///
/// # Errors
/// As [`to_json`].
pub fn to_strings(text: &[u8]) -> Result<Value, Error> {
    fairlead_yaml::parse_strings(text).map(convert)
}

fn convert(value: Yaml) -> Value {
    match value {
        Yaml::Null => Value::Null,
        Yaml::Bool(truth) => Value::Bool(truth),
        Yaml::Int(number) => Value::Int(number),
        Yaml::Float(number) => Value::Float(number),
        Yaml::String(text) => Value::String(text),
        Yaml::List(elements) => Value::List(elements.into_iter().map(convert).collect()),
        Yaml::Map(entries) => {
            Value::Map(Map::from_sorted(entries.into_iter().map(|(key, value)| (key.into(), convert(value))).collect()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> String {
        String::from_utf8(to_json(text.as_bytes()).unwrap().json).unwrap()
    }

    #[test]
    fn documents_become_json() {
        assert_eq!(
            json("a: 1\nb: [x, 'y', \"z\", yes, ~]\nc:\n  d: 1.5\n"),
            r#"{"a":1,"b":["x","y","z",true,null],"c":{"d":1.5}}"#
        );
        assert_eq!(json("a: 'yes'\nb: |\n  x\n  y\nc: >-\n  x\n  y\n"), r#"{"a":"yes","b":"x\ny\n","c":"x y"}"#);
        assert_eq!(json("1: a\ntrue: b\n1.5: c\n"), r#"{"1":"a","1.5":"c","true":"b"}"#);
        assert_eq!(json("5.0e+46: a\n-.inf: b\n.nan: c\n"), r#"{"-.inf":"b",".inf":"a",".nan":"c"}"#);
        assert_eq!(json("a: 1\n---\nb: 2\n"), r#"{"a":1}"#);
        assert_eq!(json(""), "null");
        assert_eq!(json(r#"{"a": [1, {"b": "\u00e9"}]}"#), r#"{"a":[1,{"b":"é"}]}"#);
        assert_eq!(json("t: 2001-02-03\nv: !!str 1\n"), r#"{"t":"2001-02-03","v":"1"}"#);
    }

    #[test]
    fn rewriting_of_lenient_syntax_is_bounded() {
        let line = format!("- \"{}\"# comment\n", "x".repeat(10_000));
        assert!(to_json(line.repeat(10).as_bytes()).is_ok());
        assert!(matches!(to_json(line.repeat(100).as_bytes()), Err(Error::Syntax { .. })));
    }

    #[test]
    fn anchors_and_merge_keys_work() {
        assert_eq!(
            json("a: &x {k: 1, l: 2}\nb: *x\nc:\n  <<: *x\n  l: 3\n"),
            r#"{"a":{"k":1,"l":2},"b":{"k":1,"l":2},"c":{"k":1,"l":3}}"#
        );
    }

    #[test]
    fn duplicate_keys_are_told_by_line_and_the_last_counts() {
        let converted = to_json(b"a: 1\nb:\n  c: 1\n  c: 2\na: 3\n").unwrap();
        assert_eq!(converted.json, br#"{"a":3,"b":{"c":2}}"#);
        assert_eq!(
            converted.duplicates.unwrap(),
            "yaml: unmarshal errors:\n  line 4: key \"c\" already set in map\n  line 5: key \"a\" already set in map"
        );
    }

    #[test]
    fn what_is_too_much_or_no_json_is_refused() {
        let mut laughs = "a0: &a0 [x]\n".to_owned();
        for at in 1..10 {
            laughs += &format!("a{at}: &a{at} [{}]\n", vec![format!("*a{}", at - 1); 10].join(","));
        }
        for text in
            [laughs.as_str(), &"[".repeat(5_000), "a: .inf", "a: [", "? [a]\n: b\n", "a: b: c", "a: *x", "a: &x [*x]"]
        {
            assert!(to_json(text.as_bytes()).is_err(), "{}", &text[..text.len().min(40)]);
        }
    }
}
