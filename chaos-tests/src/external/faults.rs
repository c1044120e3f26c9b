//! The fault file: the user's commands that start and end each fault. Does no I/O, and knows nothing of the store.

use std::time::Duration;

use fairlead_store::base::config::duration;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

const FAULTS_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
const TIME_MIN: Duration = Duration::from_millis(100);
const TIME_MAX: Duration = Duration::from_secs(3_600);

/// The valid faults of a file, in its order.
#[derive(Clone, Debug, Default)]
pub struct Faults(pub(crate) Vec<Fault>);

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Fault {
    pub(crate) name: String,
    /// The member that the commands' variables describe.
    pub(crate) target: Option<Role>,
    pub(crate) start: String,
    /// `None` for a fault that ends by itself, such as a restart.
    pub(crate) end: Option<String>,
    /// The time without a fault before this one.
    #[serde(default = "seconds::<3>", deserialize_with = "time")]
    pub(crate) after: Duration,
    /// The time between the two commands.
    #[serde(rename = "for", default = "seconds::<5>", deserialize_with = "time")]
    pub(crate) length: Duration,
    /// The time limit of each command.
    #[serde(default = "seconds::<60>", deserialize_with = "time")]
    pub(crate) timeout: Duration,
    /// Whether the run can pass although clients noticed nothing of this fault.
    #[serde(default)]
    pub(crate) may_go_unnoticed: bool,
}

/// The member of a store that a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The current leader.
    Leader,
    /// Each other voter in turn.
    Follower,
}

fn seconds<const COUNT: u64>() -> Duration {
    Duration::from_secs(COUNT)
}

fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    let time = value.as_str().and_then(duration::parse).filter(|time| (TIME_MIN..=TIME_MAX).contains(time));
    time.ok_or_else(|| D::Error::custom(format!("{value} is not a duration between 100ms and 1h, such as 5s")))
}

impl Faults {
    /// Validates the decoded file.
    ///
    /// # Errors
    /// A message that names the fault and what is wrong with it.
    pub fn from_value(file: &serde_json::Value) -> Result<Faults, String> {
        let list = file.as_object().filter(|keys| keys.len() == 1).and_then(|keys| keys.get("faults")?.as_array());
        let list = list.filter(|list| (1..=FAULTS_MAX).contains(&list.len()));
        let list = list.ok_or_else(|| format!("expected only the key `faults`, with a list of 1 to {FAULTS_MAX}"))?;
        let each = list.iter().zip(1..).map(|(it, number)| fault(it).map_err(|why| format!("fault {number}: {why}")));
        each.collect::<Result<_, _>>().map(Faults)
    }

    /// Whether any fault is aimed at a member of the store.
    #[must_use]
    pub fn has_targets(&self) -> bool {
        self.0.iter().any(|fault| fault.target.is_some())
    }

    /// The time that all faults take once, without their commands and the recoveries.
    pub(crate) fn round(&self) -> Duration {
        self.0.iter().map(|fault| fault.after + fault.length).sum()
    }
}

fn fault(value: &serde_json::Value) -> Result<Fault, String> {
    let fault = Fault::deserialize(value).map_err(|error| error.to_string())?;
    // Lower case keeps the names apart from the suite's own, such as F-25, to which checkers give a meaning.
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_. ".contains(c);
    if !(1..=NAME_BYTES_MAX).contains(&fault.name.len()) || !fault.name.chars().all(is_allowed) {
        return Err(format!(
            "`name` must have 1 to {NAME_BYTES_MAX} lower-case letters, digits, spaces, `-`, `_` or `.`"
        ));
    }
    if fault.end.iter().chain([&fault.start]).any(|command| command.trim().is_empty() || command.contains('\0')) {
        return Err("`start` and `end` must not be empty or contain a NUL".to_owned());
    }
    Ok(fault)
}
