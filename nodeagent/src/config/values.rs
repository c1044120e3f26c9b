//! The effective value of every setting, after defaults, files and flags.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use serde_json::Value;

use super::layers::{self, Layer};
use super::table::{Effect, SETTINGS, Setting, Type};

const DEFAULT_HARD_THRESHOLDS: [(&str, &str); 5] = [
    ("memory.available", "100Mi"),
    ("nodefs.available", "10%"),
    ("nodefs.inodesFree", "5%"),
    ("imagefs.available", "15%"),
    ("imagefs.inodesFree", "5%"),
];

/// Values by [`Setting::id`]. Their types were checked when they were read, and an ID that is not in the table panics.
#[derive(Clone, Debug)]
pub(super) struct Values(Layer);

impl Values {
    pub(super) fn resolve(flags: Layer, notices: &mut Vec<String>) -> Result<Values, String> {
        let path = |id| flags.get(id).and_then(Value::as_str).filter(|text| !text.is_empty()).map(Path::new);
        let mut given = layers::files(path("config"), path("config-dir"), notices)?;
        if path("config").is_none() {
            given.entry("authentication.webhook.enabled").or_insert(false.into());
        }
        for (id, value) in flags {
            match (given.get_mut(id), value) {
                (Some(Value::Object(old)), Value::Object(new)) if id == "featureGates" => old.extend(new),
                (_, value) => drop(given.insert(id, value)),
            }
        }
        Values::with_defaults(given, notices)
    }

    pub(super) fn with_defaults(mut given: Layer, notices: &mut Vec<String>) -> Result<Values, String> {
        given.retain(|_, value| !value.is_null());
        derive_defaults(&mut given);
        for setting in SETTINGS.iter() {
            let default = layers::default(setting);
            let value = given.entry(setting.id()).or_insert_with(|| default.clone());
            match setting.effect {
                _ if layers::is_same(setting.type_, value, &default) => {}
                Effect::Used => {}
                Effect::Ignored => notices.push(format!("{} has no effect", setting.title())),
                Effect::Rejected => return Err(format!("{} is not supported; remove it", setting.title())),
            }
        }
        Ok(Values(given))
    }

    pub(super) fn get(&self, id: &str) -> &Value {
        &self.0[id]
    }

    pub(super) fn is_on(&self, id: &str) -> bool {
        *self.get(id) == true
    }

    pub(super) fn is_default(&self, id: &str) -> bool {
        SETTINGS.iter().any(|setting| setting.id() == id && layers::default(setting) == *self.get(id))
    }

    pub(super) fn string(&self, id: &str) -> &str {
        self.get(id).as_str().unwrap_or_default()
    }

    /// An absolute path; `None` if the setting is empty.
    pub(super) fn path(&self, id: &str) -> Option<PathBuf> {
        std::path::absolute(self.string(id)).ok()
    }

    pub(super) fn duration(&self, id: &str) -> Duration {
        fairlead_gocompat::parse_duration(self.string(id)).unwrap_or_default()
    }

    pub(super) fn period(&self, id: &str) -> Result<Duration, String> {
        Some(self.duration(id)).filter(|period| !period.is_zero()).ok_or_else(|| invalid(id, "must be positive"))
    }

    pub(super) fn list(&self, id: &str) -> Vec<String> {
        self.get(id).as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(super) fn map(&self, id: &str) -> BTreeMap<String, String> {
        let pairs = self.get(id).as_object().into_iter().flatten();
        pairs.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
    }

    pub(super) fn number<T: TryFrom<i64>>(&self, id: &str, least: i64, most: i64) -> Result<T, String> {
        let number = self.get(id).as_i64().filter(|number| (least..=most).contains(number));
        number
            .and_then(|number| number.try_into().ok())
            .ok_or_else(|| invalid(id, format!("must be from {least} to {most}")))
    }

    pub(super) fn parsed<T: FromStr<Err: Display>>(&self, id: &str) -> Result<T, String> {
        self.string(id).parse().map_err(|error| invalid(id, error))
    }

    pub(super) fn parsed_list<T: FromStr<Err: Display>>(&self, id: &str) -> Result<Vec<T>, String> {
        self.list(id)
            .iter()
            .map(|item| item.parse().map_err(|error| invalid(id, format!("{item:?}: {error}"))))
            .collect()
    }

    pub(super) fn choice(&self, id: &str, choices: &[&str]) -> Result<&str, String> {
        let value = self.string(id);
        if choices.contains(&value) {
            Ok(value)
        } else {
            Err(invalid(id, format!("{value:?} is not one of {choices:?}")))
        }
    }

    /// The settings in effect as a `KubeletConfiguration`.
    pub(super) fn document(&self) -> Value {
        let mut document = Value::Null;
        // An unchecked setting has no default of its own type.
        let is_shown =
            |it: &&Setting| it.effect != Effect::Ignored && !(it.type_ == Type::Any && self.is_default(it.id()));
        for key in SETTINGS.iter().filter(is_shown).filter_map(|setting| setting.key) {
            *key.split('.').fold(&mut document, |section, name| &mut section[name]) = self.get(key).clone();
        }
        document
    }
}

/// Sets the defaults that depend on other settings.
fn derive_defaults(given: &mut Layer) {
    let update = given.get("nodeStatusUpdateFrequency").cloned();
    given.entry("nodeStatusReportFrequency").or_insert(update.unwrap_or_else(|| "5m0s".into()));
    if !given.contains_key("evictionHard") || given.get("mergeDefaultEvictionSettings") == Some(&Value::Bool(true)) {
        let hard = given.entry("evictionHard").or_default();
        for (signal, amount) in DEFAULT_HARD_THRESHOLDS {
            if hard.get(signal).is_none() {
                hard[signal] = amount.into();
            }
        }
    }
}

/// The error for a setting's value.
pub(super) fn invalid(id: &str, why: impl Display) -> String {
    let title = SETTINGS.iter().find(|setting| setting.id() == id).map(Setting::title);
    format!("invalid {}: {why}", title.unwrap_or_else(|| id.to_owned()))
}
