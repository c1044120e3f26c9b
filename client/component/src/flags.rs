//! The syntax of upstream's command lines, and the flags that kube-controller-manager and kube-scheduler have in common.
//!
//! Source: spf13/pflag `flag.go` for the rules (`--a=b`, `--a b`, switches alone) and the words of errors.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use fairlead_client::rest;
use fairlead_gocompat::flag::{self, Args, Syntax};
use thiserror::Error;

use crate::{LeaderElection, ListenerLimits, Serving};

/// A command line that cannot be followed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FlagError {
    /// No such flag.
    #[error("unknown flag: --{0}")]
    Unknown(String),
    /// A word that is no flag.
    #[error("unknown command {0:?}")]
    Word(String),
    /// The flag has a value, and the line ends.
    #[error("flag needs an argument: --{0}")]
    NoValue(String),
    /// The value is not of its kind.
    #[error("invalid argument {value:?} for \"--{flag}\" flag: {why}")]
    Invalid {
        /// Which flag.
        flag: String,
        /// Its value.
        value: String,
        /// What is wrong.
        why: String,
    },
}

/// One flag of a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Flag {
    /// The name without dashes in front.
    pub name: String,
    /// The value; `true` for a switch that stands alone.
    pub value: String,
    /// Whether the flag has occurred before.
    pub is_repeated: bool,
}

impl Flag {
    /// The error for a value that cannot be used.
    pub fn invalid(&self, why: String) -> FlagError {
        FlagError::Invalid { flag: self.name.clone(), value: self.value.clone(), why }
    }
}

const SWITCHES: [&str; 5] = ["help", "h", "version", "leader-elect", "disable-http2-serving"];

/// Splits arguments into flags. `is_switch` names the component's own flags that need no value; `is_known` decides
/// which error a flag without a value at the end of the line gets.
pub fn split(
    words: impl IntoIterator<Item = OsString>,
    is_switch: impl Fn(&str) -> bool,
    is_known: impl Fn(&str) -> bool,
) -> impl Iterator<Item = Result<Flag, FlagError>> {
    let (mut args, mut seen) = (Args::new(Syntax::Pflag, words), BTreeSet::new());
    let mut next = move || -> Result<Option<Flag>, flag::Error> {
        let Some(found) = args.next_flag()? else { return Ok(None) };
        let value = args.value(&found, SWITCHES.contains(&found.name.as_str()) || is_switch(&found.name))?;
        Ok(Some(Flag { is_repeated: !seen.insert(found.name.clone()), name: found.name, value }))
    };
    std::iter::from_fn(move || {
        let explain = |error| match error {
            flag::Error::MissingValue(name) if is_known(&name) => FlagError::NoValue(name),
            flag::Error::MissingValue(name) => FlagError::Unknown(name),
            flag::Error::Positional(word) | flag::Error::Malformed(word) => FlagError::Word(word),
            flag::Error::NotUtf8(word) => FlagError::Word(word.to_string_lossy().into_owned()),
        };
        next().map_err(explain).transpose()
    })
}

/// The values of the common flags.
#[derive(Clone, Debug)]
pub struct Common {
    /// `--kubeconfig`.
    pub kubeconfig: Option<PathBuf>,
    /// `--master`.
    pub master: Option<String>,
    /// `--v`.
    pub verbosity: u32,
    /// `--logging-format=json`.
    pub logs_json: bool,
    /// `--leader-elect` and its relatives.
    pub leader_election: LeaderElection,
    /// The port and its access control.
    pub serving: Serving,
    /// Restrictions on the port's protocols.
    pub limits: ListenerLimits,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl Common {
    /// Starts from a component's defaults.
    pub fn new(leader_election: LeaderElection, serving: Serving) -> Common {
        Common {
            kubeconfig: None,
            master: None,
            verbosity: 0,
            logs_json: false,
            leader_election,
            serving,
            limits: ListenerLimits::default(),
            certificate: None,
            key: None,
        }
    }

    /// The API server that the flags name, and the credentials for it.
    ///
    /// # Errors
    /// When the kubeconfig cannot be used.
    pub fn api(&self) -> Result<rest::Config, crate::Error> {
        Ok(rest::Config::of_component(self.kubeconfig.as_deref(), self.master.as_deref())?)
    }

    /// Applies a flag. `Ok(false)` when it is not a common one.
    ///
    /// # Errors
    /// When its value cannot be used.
    pub fn set(&mut self, flag: &Flag) -> Result<bool, FlagError> {
        let (value, invalid) = (flag.value.as_str(), |why| flag.invalid(why));
        let (election, serving, limits) = (&mut self.leader_election, &mut self.serving, &mut self.limits);
        match flag.name.as_str() {
            "tls-sni-cert-key" => return Err(invalid("SNI certificates are not supported".to_owned())),
            "tls-cert-file" => self.certificate = path(value),
            "tls-private-key-file" => self.key = path(value),
            "client-ca-file" => limits.client_ca = path(value),
            "tls-cipher-suites" => limits.cipher_suites.extend(list(value)),
            "tls-curve-preferences" => limits.curves.extend(list(value)),
            "disable-http2-serving" => limits.http1_only = switch(value).map_err(invalid)?,
            "http2-max-streams-per-connection" => limits.streams_max = parsed(value).map_err(invalid)?,
            // A list's first value replaces the default, and further ones are appended.
            "authorization-always-allow-paths" if flag.is_repeated => serving.open_paths.extend(list(value)),
            "kubeconfig" => self.kubeconfig = path(value),
            "master" => self.master = Some(value.to_owned()).filter(|master| !master.is_empty()),
            "v" => self.verbosity = parsed(value).map_err(invalid)?,
            "logging-format" => self.logs_json = value == "json",
            "leader-elect" => election.enabled = switch(value).map_err(invalid)?,
            "leader-elect-lease-duration" => election.lease_duration = duration(value).map_err(invalid)?,
            "leader-elect-renew-deadline" => election.renew_deadline = duration(value).map_err(invalid)?,
            "leader-elect-retry-period" => election.retry_period = duration(value).map_err(invalid)?,
            "leader-elect-resource-namespace" => value.clone_into(&mut election.namespace),
            "leader-elect-resource-name" => value.clone_into(&mut election.name),
            "leader-elect-resource-lock" if value == "leases" => {}
            "leader-elect-resource-lock" => return Err(invalid("only \"leases\" is supported".to_owned())),
            "bind-address" => serving.address = parsed(value).map_err(invalid)?,
            "secure-port" => serving.port = parsed(value).map_err(invalid)?,
            "tls-min-version" => serving.only_tls13 = only_tls13(value).map_err(invalid)?,
            "authorization-always-allow-paths" => serving.open_paths = list(value),
            "authentication-kubeconfig" => serving.authentication = path(value),
            "authorization-kubeconfig" => serving.authorization = path(value),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Combines flags that work only together, and returns notices about those that take no effect.
    pub fn finish(&mut self) -> Vec<String> {
        let mut notices = Vec::new();
        if self.certificate.is_some() != self.key.is_some() {
            notices.push(
                "--tls-cert-file and --tls-private-key-file must be set together; serving a self-signed certificate"
                    .to_owned(),
            );
        }
        self.serving.certificate = self.certificate.take().zip(self.key.take());
        notices.extend(self.limits.notices());
        notices
    }
}

/// Whether a list of names, separated by white space, has this one.
pub fn has(names: &str, name: &str) -> bool {
    names.split_ascii_whitespace().any(|each| each == name)
}

/// The notice for a flag that is accepted and ignored.
pub fn without_effect(name: &str) -> String {
    format!("--{name} has no effect in this version")
}

/// A path; `None` for an empty value.
pub fn path(value: &str) -> Option<PathBuf> {
    Some(value).filter(|value| !value.is_empty()).map(Into::into)
}

/// A number or an address.
///
/// # Errors
/// When the value is not one.
pub fn parsed<T: FromStr<Err: Display>>(value: &str) -> Result<T, String> {
    value.parse().map_err(|error: T::Err| error.to_string())
}

/// Go's `strconv.ParseBool`.
///
/// # Errors
/// When the value is not one.
pub fn switch(value: &str) -> Result<bool, String> {
    fairlead_gocompat::parse_bool(value).ok_or_else(|| format!("strconv.ParseBool: parsing {value:?}: invalid syntax"))
}

/// A duration in Go's syntax.
///
/// # Errors
/// When the value is not one.
pub fn duration(value: &str) -> Result<Duration, String> {
    fairlead_gocompat::parse_duration(value)
}

/// A comma-separated list.
pub fn list(value: &str) -> Vec<String> {
    value.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

fn only_tls13(value: &str) -> Result<bool, String> {
    match value {
        "VersionTLS13" => Ok(true),
        "" | "VersionTLS10" | "VersionTLS11" | "VersionTLS12" => Ok(false),
        _ => Err(format!("unknown tls version {value:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_flag_that_is_not_ascii_is_unknown() {
        let first = split([OsString::from("-é")], |_| false, |_| false).next();
        assert_eq!(first, Some(Err(FlagError::Unknown("é".to_owned()))));
    }
}
