//! The settings of a run on an external store, and their limits.

use std::path::PathBuf;
use std::time::Duration;

use fairlead_client::etcd::{Credentials, Options};

use super::Faults;

const ENDPOINTS_MAX: usize = 16;
/// Leaves room for the run's keys within [`crate::history::TEXT_BYTES_MAX`].
const PREFIX_BYTES_MAX: usize = 128;
const CLUSTER_PREFIXES: [&str; 3] = ["/registry/", "/fairlead/", "/kubernetes.io/"];
const RATE_MIN: u32 = 20;
const RATE_MAX: u32 = 2_000;
/// Bounds the history, the memory for checking it, and the revisions that the store gains.
const REQUESTS_MAX: u32 = 360_000;
const LENGTH_DEFAULT: Duration = Duration::from_secs(60);
const RECOVERY_MAX: Duration = Duration::from_secs(3_600);

/// What to run, and on which store.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    /// Requests a second at most, of load and probes together.
    pub rate: u32,
    /// How long the load runs. `None` is one round of the faults, or a minute without any.
    pub length: Option<Duration>,
    /// The user's commands.
    pub faults: Faults,
    /// How long all endpoints may take to serve again, after each fault and at the end.
    pub recovery_timeout: Duration,
    /// The seed of the load.
    pub seed: u64,
    /// The directory for the history and the reports.
    pub out: PathBuf,
    /// Shows one line of progress.
    pub show: fn(&str),
}

impl Settings {
    /// The defaults: 200 requests a second below `/fairlead-chaos/`, without faults or output.
    #[must_use]
    pub fn new(endpoints: Vec<String>, client: Options, out: PathBuf) -> Settings {
        Settings {
            endpoints,
            client,
            credentials: None,
            load_timeout: Duration::from_secs(2),
            prefix: "/fairlead-chaos/".to_owned(),
            rate: 200,
            length: None,
            faults: Faults::default(),
            recovery_timeout: Duration::from_secs(60),
            seed: 1,
            out,
            show: |_| {},
        }
    }

    /// Checks the limits.
    ///
    /// # Errors
    /// A message that names the flag to change.
    pub fn validate(&self) -> Result<(), String> {
        let (length, round) = (self.length_max(), self.faults.round());
        Err(if !(1..=ENDPOINTS_MAX).contains(&self.endpoints.len()) {
            format!("--endpoints takes 1 to {ENDPOINTS_MAX} URLs")
        } else if self.endpoints.iter().any(|url| url.contains('@')) {
            "--endpoints must not contain a user or a password; use --user".to_owned()
        } else if !(1..=PREFIX_BYTES_MAX).contains(&self.prefix.len()) || self.prefix.contains(char::is_control) {
            format!("--prefix must have 1 to {PREFIX_BYTES_MAX} bytes, and no control characters")
        } else if let Some(taken) = CLUSTER_PREFIXES.iter().find(|taken| self.prefix.starts_with(**taken)) {
            format!("--prefix must not be below {taken}, where a cluster keeps its objects")
        } else if !(RATE_MIN..=RATE_MAX).contains(&self.rate) {
            format!("--rate must be between {RATE_MIN} and {RATE_MAX}")
        } else if length.is_zero() || length > self.load_max() {
            let most = self.load_max().as_secs();
            format!("--for must be between 1s and {most}s at this --rate: a run sends at most {REQUESTS_MAX} requests")
        } else if round > length {
            format!("one round of the faults takes {round:?}, but --for and --rate allow only {length:?}")
        } else if self.recovery_timeout.is_zero() || self.recovery_timeout > RECOVERY_MAX {
            "--recovery-timeout must be between 1s and 1h".to_owned()
        } else {
            return Ok(());
        })
    }

    /// The time after which no fault starts.
    pub(super) fn length_max(&self) -> Duration {
        self.length.unwrap_or(if self.faults.0.is_empty() { LENGTH_DEFAULT } else { self.load_max() })
    }

    /// The time after which the load stops, even if a command or the recovery is still being waited for.
    pub(super) fn load_max(&self) -> Duration {
        Duration::from_secs((REQUESTS_MAX / self.rate.max(1)).into())
    }

    /// The command line for the history. It is built from the settings, so that no credential can get into it.
    pub(super) fn argv(&self) -> Vec<String> {
        let mut argv = vec!["chaos".to_owned(), "run".to_owned(), format!("--endpoints={}", self.endpoints.join(","))];
        argv.extend(self.length.map(|length| format!("--for={}s", length.as_secs())));
        argv.extend([format!("--rate={}", self.rate), format!("--prefix={}", self.prefix)]);
        argv
    }
}
