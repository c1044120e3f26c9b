//! Files of the group `apiserver.config.k8s.io`, which flags name: one object in YAML or JSON, read strictly.
//!
//! Does not: know what is in them; each room has a type for its own file, and complains about it field by field.
//! Source: apiserver `pkg/apis/apiserver`, whose codecs refuse unknown fields.

mod null;

use fairlead_api::{field, yaml};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The group of such objects.
const GROUP: &str = "apiserver.config.k8s.io";

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BadFile {
    /// It is no YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    /// It is no map, says something twice, or has fields that nobody knows or of another type.
    #[error("strict decoding error: {0}")]
    Fields(String),
    /// It is another object, or of a version that is not read.
    #[error("no kind {kind:?} is registered for version {version:?}, expected {expected}")]
    Kind {
        /// Its kind.
        kind: String,
        /// Its version.
        version: String,
        /// What it should be.
        expected: String,
    },
    /// It says what cannot be.
    #[error("{}", field::join(.0.iter().map(ToString::to_string)))]
    Invalid(Vec<field::Error>),
}

impl From<serde_json::Error> for BadFile {
    /// Says what type stands there, but not the value, which may be a key.
    fn from(error: serde_json::Error) -> BadFile {
        let said = error.to_string();
        let value = said.starts_with("invalid ").then(|| said.find(['"', '`']).zip(said.rfind(", expected ")));
        BadFile::Fields(match value.flatten() {
            Some((from, to)) if from < to => format!("{}<omitted>{}", &said[..from], &said[to..]),
            _ => said,
        })
    }
}

impl BadFile {
    /// All right, unless there are complaints.
    ///
    /// # Errors
    /// The complaints.
    pub fn unless_none(complaints: Vec<field::Error>) -> Result<(), BadFile> {
        if complaints.is_empty() { Ok(()) } else { Err(BadFile::Invalid(complaints)) }
    }
}

/// The one object of a text, as it is written there.
///
/// # Errors
/// [`BadFile::Yaml`] and [`BadFile::Fields`].
pub fn document(text: &[u8]) -> Result<Map<String, Value>, BadFile> {
    let converted = yaml::to_json(text)?;
    match converted.duplicates {
        Some(twice) => Err(BadFile::Fields(twice)),
        None => Ok(serde_json::from_slice(&converted.json)?),
    }
}

/// The object of this kind, in one of these versions of the group.
///
/// # Errors
/// All but [`BadFile::Invalid`].
pub fn read<C: DeserializeOwned>(text: &[u8], kind: &str, versions: &[&str]) -> Result<C, BadFile> {
    let mut fields = document(text)?;
    let mut take = |name| match fields.remove(name) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    };
    let (version, found) = (take("apiVersion"), take("kind"));
    let is_read = version.strip_prefix(GROUP).and_then(|rest| rest.strip_prefix('/'));
    if found != kind || !is_read.is_some_and(|version| versions.contains(&version)) {
        let expected = format!("{GROUP}/{}, Kind={kind}", versions.first().unwrap_or(&"v1"));
        return Err(BadFile::Kind { kind: found, version, expected });
    }
    Ok(decode(Value::Object(fields))?)
}

/// Decodes the content of a configuration file. As in Go, `null` (a YAML key without a value) is the zero value.
///
/// # Errors
/// When the content does not fit the type.
pub fn decode<C: DeserializeOwned>(content: Value) -> Result<C, serde_json::Error> {
    C::deserialize(null::NullAsZero(content))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Thing {
        a: u8,
    }

    #[test]
    fn another_object_and_an_unknown_field_are_refused() {
        let read = |text: &str| match read::<Thing>(text.as_bytes(), "Thing", &["v1", "v1beta1"]) {
            Ok(thing) => thing.a.to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(read("apiVersion: apiserver.config.k8s.io/v1beta1\nkind: Thing\na: 3"), "3");
        for (text, expected) in [
            ("apiVersion: v1\nkind: Thing\na: 3", "no kind \"Thing\" is registered for version \"v1\""),
            ("apiVersion: apiserver.config.k8s.io/v1\nkind: Other", "expected apiserver.config.k8s.io/v1, Kind=Thing"),
            (
                "apiVersion: apiserver.config.k8s.io/v1\nkind: Thing\na: 3\nb: 1",
                "strict decoding error: unknown field `b`",
            ),
            ("apiVersion: apiserver.config.k8s.io/v1\nkind: Thing\na: 3\na: 4", "key \"a\" already set in map"),
            ("- 1", "strict decoding error: invalid type: sequence"),
            ("", "strict decoding error"),
        ] {
            let said = read(text);
            assert!(said.contains(expected), "{text}: {said}");
        }
    }
}
