//! A key's value as it is stored, or decoded if an apiserver has written it, and the difference between two.
//!
//! Every form passes through here, so that none bypasses the masking of Secrets.

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_etcd_client::mvccpb::KeyValue;
use fairlead_explain::secrets::is_embedded_in;
use maud::{Html, html};

use super::escape;
use crate::manifest;

/// What the user has asked for.
#[derive(Clone, Copy)]
pub(super) struct Style {
    pub(super) reveals: bool,
    pub(super) is_raw: bool,
}

/// A key's value for people: the YAML of a Kubernetes object, or else the value with escapes. Secrets are masked unless it `reveals`.
#[must_use]
pub fn value_text(stored: &KeyValue, reveals: bool) -> String {
    Value::new(stored, Style { reveals, is_raw: false }).text().0
}

pub(super) struct Value<'a> {
    bytes: &'a [u8],
    /// The YAML of a Kubernetes object, masked as the style says.
    decoded: Option<String>,
    pub(super) is_secret: bool,
    style: Style,
}

impl<'a> Value<'a> {
    pub(super) fn new(stored: &'a KeyValue, style: Style) -> Value<'a> {
        let parsed = match body::decode(&stored.value, Form::Protobuf, None, Unknown::Ignore) {
            Ok(body) => manifest::json(&body.object).ok(),
            Err(_) => serde_json::from_slice::<serde_json::Value>(&stored.value).ok(),
        };
        let is_secret = String::from_utf8_lossy(&stored.key).contains("/secrets/")
            || parsed.as_ref().is_some_and(manifest::has_secret)
            || is_embedded_in(&String::from_utf8_lossy(&stored.value));
        // Decoding rounds numbers and drops fields, so it is not for another program's JSON.
        let object = parsed.filter(|it| it["apiVersion"].is_string() && it["metadata"]["uid"].is_string());
        let decoded = object.map(|object| manifest::yaml(object, style.reveals));
        Value { bytes: &stored.value, decoded, is_secret, style }
    }

    pub(super) fn is_object(&self) -> bool {
        self.decoded.is_some()
    }

    fn decoded(&self) -> Option<&str> {
        self.decoded.as_deref().filter(|_| !self.style.is_raw)
    }

    fn is_masked(&self) -> bool {
        self.is_secret && !self.style.reveals
    }

    fn mask(&self) -> String {
        manifest::masked(&escape::lines(self.bytes))
    }

    pub(super) fn show(&self) -> Html {
        let (text, form) = self.text();
        html! { (manifest::code(&text)) footer { (form) } }
    }

    /// The text, and a sentence on its form.
    fn text(&self) -> (String, &'static str) {
        match (self.decoded(), escape::plain(self.bytes)) {
            (Some(yaml), _) => (yaml.to_owned(), "Decoded as a Kubernetes object, without managedFields."),
            _ if self.is_masked() => (self.mask(), "Masked, because it may hold a Secret."),
            (_, Some("")) => (String::new(), "The value is empty."),
            (_, Some(text)) if text.ends_with('\n') => (text.to_owned(), "As stored. It ends with a line break."),
            (_, Some(text)) => (text.to_owned(), "As stored."),
            (_, None) => {
                (escape::lines(self.bytes), "As stored, with escapes. A line break of the value is shown as \\n.")
            }
        }
    }

    /// It says "No difference" only of equal bytes.
    pub(super) fn diff_from(&self, older: &Value<'_>) -> Html {
        if self.bytes == older.bytes {
            return manifest::diff("", "");
        }
        match (older.decoded(), self.decoded()) {
            (Some(old), Some(new)) if old != new => return manifest::diff(old, new),
            // The one that is not secret may be most of the other.
            _ if self.is_masked() || older.is_masked() => {
                return manifest::diff(&older.mask(), &format!("{}, changed", self.mask()));
            }
            _ => {}
        }
        match (escape::plain(older.bytes), escape::plain(self.bytes)) {
            (Some(old), Some(new)) if old.ends_with('\n') == new.ends_with('\n') => manifest::diff(old, new),
            _ => manifest::diff(&escape::lines(older.bytes), &escape::lines(self.bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first value, and its difference to the second.
    fn shown(key: &str, values: [&[u8]; 2], reveals: bool, is_raw: bool) -> [String; 2] {
        let stored = values.map(|value| KeyValue {
            key: key.to_owned().into(),
            value: value.to_vec().into(),
            ..KeyValue::default()
        });
        let [old, new] = stored.each_ref().map(|stored| Value::new(stored, Style { reveals, is_raw }));
        [old.show(), new.diff_from(&old)].map(Html::into_string)
    }

    #[test]
    fn another_programs_json_is_shown_as_it_is_stored() {
        let job = br#"{"kind":"job","id":12345678901234567890123,"price":1.10,"metadata":{"managedFields":"mine"}}"#;
        let [value, diff] = shown("job", [job, job], false, false);
        assert!(["12345678901234567890123", "1.10", "mine"].iter().all(|part| value.contains(part)), "{value}");
        assert!(diff.contains("No difference"));
    }

    #[test]
    fn values_that_differ_have_a_difference() {
        let long = |last| [vec![0xff; 5000], vec![last]].concat();
        let object = |fields| format!(r#"{{"apiVersion":"v1","metadata":{{"uid":"u","managedFields":{fields}}}}}"#);
        let (objects, numbers) = ([1, 2].map(object), [1_u64, 2].map(u64::to_be_bytes));
        let pairs: [[&[u8]; 2]; 5] = [
            [&long(1), &long(2)],
            [&numbers[0], &numbers[1]],
            [b"a", b"a\n"],
            [br"\xff", b"\xff"],
            [objects[0].as_bytes(), objects[1].as_bytes()],
        ];
        for pair in pairs {
            let [_, diff] = shown("key", pair, false, false);
            let part = |tag: &str| diff.split(tag).nth(1).and_then(|rest| rest.split('<').next()).unwrap();
            assert_ne!(part("<del>"), part("<ins>"));
        }
    }

    #[test]
    fn no_form_shows_a_secret_before_it_is_revealed() {
        let object = r#"{"apiVersion":"v1","kind":"Secret","metadata":{"uid":"u"},"stringData":{"a":"hunter2"}}"#;
        let manifest = "kind: Secret\nstringData: {a: hunter2}";
        for (key, secret) in [("a", object), ("a", manifest), ("/registry/secrets/a", "hunter2")] {
            for (is_raw, other) in [(false, ""), (true, ""), (false, &*format!("{secret} "))] {
                let pair = [secret.as_bytes(), other.as_bytes()];
                assert!(!shown(key, pair, false, is_raw).concat().contains("hunter2"), "{secret}");
                assert!(shown(key, pair, true, is_raw)[0].contains("hunter2"), "{secret}");
            }
        }
    }
}
