//! The settings of a run on an external store, and their limits.

use std::time::Duration;

use fairlead_etcd_client::{Credentials, Options};

use super::Schedule;

const ENDPOINTS_MAX: usize = 16;
/// Leaves room for the run's keys within [`crate::history::TEXT_BYTES_MAX`].
const PREFIX_BYTES_MAX: usize = 128;
const CLUSTER_PREFIXES: [&str; 3] = ["/registry/", "/fairlead/", "/kubernetes.io/"];

/// What to run, and on which store.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Client URLs, each with a scheme.
    pub endpoints: Vec<String>,
    /// TLS and time limits.
    pub client: Options,
    /// The user to log in as.
    pub credentials: Option<Credentials>,
    /// The time limit of a request of the load. A short one keeps the load going during a fault.
    pub load_timeout: Duration,
    /// The run's keys start with this and a random ID.
    pub prefix: String,
    /// The rate, the length, the faults and the output.
    pub schedule: Schedule,
}

impl Settings {
    /// The defaults: keys below `/fairlead-chaos/`, and no user.
    #[must_use]
    pub fn new(endpoints: Vec<String>, client: Options, schedule: Schedule) -> Settings {
        Settings {
            endpoints,
            client,
            credentials: None,
            load_timeout: Duration::from_secs(2),
            prefix: "/fairlead-chaos/".to_owned(),
            schedule,
        }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// A message that names the flag to change.
    pub fn validate(&self) -> Result<(), String> {
        Err(if !(1..=ENDPOINTS_MAX).contains(&self.endpoints.len()) {
            format!("--endpoints takes 1 to {ENDPOINTS_MAX} URLs")
        } else if self.endpoints.iter().any(|url| url.contains('@')) {
            "--endpoints must not contain a user or a password; use --user".to_owned()
        } else if !(1..=PREFIX_BYTES_MAX).contains(&self.prefix.len()) || self.prefix.contains(char::is_control) {
            format!("--prefix must have 1 to {PREFIX_BYTES_MAX} bytes, and no control characters")
        } else if let Some(taken) = CLUSTER_PREFIXES.iter().find(|taken| self.prefix.starts_with(**taken)) {
            format!("--prefix must not be below {taken}, where a cluster keeps its objects")
        } else {
            return self.schedule.validate();
        })
    }

    /// The command line for the history. It is built from the settings, so that no credential can get into it.
    pub(super) fn argv(&self) -> Vec<String> {
        let mut argv = vec!["chaos".to_owned(), "run".to_owned(), format!("--endpoints={}", self.endpoints.join(","))];
        argv.extend(self.schedule.flags());
        argv.push(format!("--prefix={}", self.prefix));
        argv
    }
}
