//! The settings that runs on any external subject share, and their limits.

use std::path::PathBuf;
use std::time::Duration;

use super::Faults;
use super::probes::RATE_SHARE;

const RATE_MIN: u32 = 20;
const RATE_MAX: u32 = 2_000;
/// Bounds the history, the memory for checking it, and the revisions that the store gains.
const REQUESTS_MAX: u32 = 360_000;
const LENGTH_DEFAULT: Duration = Duration::from_secs(60);
const RECOVERY_MAX: Duration = Duration::from_secs(3_600);

/// How fast and how long a run is, its faults, and where its output goes.
#[derive(Clone, Debug)]
pub struct Schedule {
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

impl Schedule {
    /// A minute without faults or output.
    #[must_use]
    pub fn new(rate: u32, out: PathBuf) -> Schedule {
        Schedule {
            rate,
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
        Err(if !(RATE_MIN..=RATE_MAX).contains(&self.rate) {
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
    #[must_use]
    pub fn load_max(&self) -> Duration {
        Duration::from_secs((REQUESTS_MAX / self.rate.max(1)).into())
    }

    /// The requests a second that the probes leave for the load.
    #[must_use]
    pub fn load_rate(&self) -> u32 {
        self.rate - self.rate.div_ceil(RATE_SHARE)
    }

    /// `--for` and `--rate`, for the history's command line.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let length = self.length.map(|length| format!("--for={}s", length.as_secs()));
        length.into_iter().chain([format!("--rate={}", self.rate)]).collect()
    }
}
