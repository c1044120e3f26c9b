//! The flags that a user may give the targets: time-outs and limits.
//!
//! They come last on a command line, and so would win. Any other flag could put the load and the kills on real data.

use super::Layer;
use crate::fault::ELECTION_MS_DEFAULT;

const STORE: [&str; 10] = [
    "heartbeat-interval",
    "election-timeout",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
    "grpc-keepalive-min-time",
    "max-concurrent-streams",
    "max-request-bytes",
    "max-txn-ops",
    "quota-backend-bytes",
    "snapshot-count",
];
const APISERVER: [&str; 6] = [
    "request-timeout",
    "min-request-timeout",
    "etcd-healthcheck-timeout",
    "etcd-readycheck-timeout",
    "max-requests-inflight",
    "max-mutating-requests-inflight",
];
const ELECTION: [&str; 3] = ["leader-elect-lease-duration", "leader-elect-renew-deadline", "leader-elect-retry-period"];
const HEARTBEAT_MS_DEFAULT: u64 = 100;
/// The longest that etcd accepts.
const ELECTION_MS_MAX: u64 = 50_000;

/// Checked flags, each with its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags(Vec<(&'static str, String)>);

impl Flags {
    /// Takes `--name=value` and `--name value`.
    ///
    /// # Errors
    /// Names the first argument that is not a time-out or a limit of `layer`, or has no plain value.
    pub fn parse(arguments: &[String], layer: Layer) -> Result<Flags, String> {
        let allowed = if layer == Layer::Store { STORE.to_vec() } else { [&STORE[..], &APISERVER, &ELECTION].concat() };
        let (mut flags, mut arguments) = (Vec::new(), arguments.iter());
        while let Some(argument) = arguments.next() {
            let (given, value) = argument.split_once('=').map_or((argument.as_str(), None), |it| (it.0, Some(it.1)));
            let Some(name) = allowed.iter().find(|name| given.strip_prefix("--") == Some(**name)) else {
                return Err(format!(
                    "a sweep gives its targets only time-outs and limits, not {given:?}: --{}",
                    allowed.join(", --")
                ));
            };
            let value = value.or_else(|| arguments.next().map(String::as_str)).unwrap_or_default();
            let is_plain = value.starts_with(|it: char| it.is_ascii_digit())
                && value.chars().all(|it| it.is_ascii_alphanumeric() || it == '.');
            let is_milliseconds = value.parse::<u64>().is_ok_and(|ms| (1..=ELECTION_MS_MAX).contains(&ms));
            if ["election-timeout", "heartbeat-interval"].contains(name) && !is_milliseconds {
                return Err(format!("--{name} needs milliseconds, from 1 to {ELECTION_MS_MAX}, not {value:?}"));
            }
            if !is_plain {
                return Err(format!(
                    "--{name} needs a number or a duration that etcd or Kubernetes accepts, not {value:?}"
                ));
            }
            flags.retain(|(known, _)| known != name);
            flags.push((*name, value.to_owned()));
        }
        let flags = Flags(flags);
        let heartbeat_ms = flags.value("heartbeat-interval").and_then(|it| it.parse().ok());
        if flags.election_ms() < 5 * heartbeat_ms.unwrap_or(HEARTBEAT_MS_DEFAULT) {
            return Err("--election-timeout must be at least five times --heartbeat-interval".to_owned());
        }
        Ok(flags)
    }

    fn among(&self, names: &[&str]) -> Vec<String> {
        self.0
            .iter()
            .filter(|(name, _)| names.contains(name))
            .map(|(name, value)| format!("--{name}={value}"))
            .collect()
    }

    /// Those of the store's members.
    #[must_use]
    pub fn store(&self) -> Vec<String> {
        self.among(&STORE)
    }

    /// Those of the apiservers.
    #[must_use]
    pub fn apiserver(&self) -> Vec<String> {
        self.among(&APISERVER)
    }

    /// The value of a flag, by its name without dashes.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn election_ms(&self) -> u64 {
        self.value("election-timeout").and_then(|it| it.parse().ok()).unwrap_or(ELECTION_MS_DEFAULT)
    }
}

impl std::fmt::Display for Flags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = self.among(&[&STORE[..], &APISERVER, &ELECTION].concat());
        if all.is_empty() { f.write_str("default flags") } else { f.write_str(&all.join(" ")) }
    }
}
