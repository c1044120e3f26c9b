//! A fault's JSON, as histories and seeds store it. An incident is nested under `"incident"`; every other fault stands alone.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Spec;

#[derive(Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "data did not match any variant of untagged enum Spec")]
enum Stored {
    Nested {
        #[serde(with = "Spec")]
        incident: Spec,
    },
    Plain(#[serde(with = "Spec")] Spec),
}

impl Serialize for Spec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let spec = self.clone();
        let stored = if spec.is_incident() { Stored::Nested { incident: spec } } else { Stored::Plain(spec) };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Spec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Spec, D::Error> {
        match Stored::deserialize(deserializer)? {
            Stored::Nested { incident } if incident.is_incident() => Ok(incident),
            Stored::Plain(spec) if !spec.is_incident() => Ok(spec),
            _ => Err(D::Error::custom("incidents, and only incidents, are nested under \"incident\"")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incidents_are_nested() {
        for (spec, json) in [
            (Spec::Kill, r#""kill""#),
            (Spec::AddVoter, r#""add-voter""#),
            (Spec::Restore { bump: true }, r#"{"restore":{"bump":true}}"#),
            (Spec::Rollback, r#"{"incident":"rollback"}"#),
            (
                Spec::SlowSyncs { delay_ms: 4, restart: true },
                r#"{"incident":{"slow-syncs":{"delay_ms":4,"restart":true}}}"#,
            ),
        ] {
            assert_eq!(serde_json::to_string(&spec).unwrap(), json);
            assert_eq!(serde_json::from_str::<Spec>(json).unwrap(), spec);
        }
        for json in [r#""rollback""#, r#"{"incident":"kill"}"#, r#"{"incident":"rollback","more":1}"#] {
            serde_json::from_str::<Spec>(json).unwrap_err();
        }
    }
}
