//! `chaos run program`: checks the leader election and the caches of a user's program under faults.
//!
//! ```text
//! replicas ── proxies ──▶ store ◀── the suite's writes
//!     │ report lines        │ one watch of all keys
//!     └──────▶ history ◀────┘ ──▶ check ──▶ report
//! ```
//! Each run has a new store and one [`Fault`]. Safety is checked by revisions, never by the arrival of a line, and a timeout counts
//! only the time in which the program is idle. docs/chaos/testing-a-program.md describes the protocol.
//! Does not: decode the program's requests, or check the store.

mod check;
mod history;
mod keeper;
mod line;
mod processes;
#[cfg(test)]
mod proxies_test;
mod replica;
mod report;
mod run;
mod store;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::Target;

pub use keeper::keep;
pub use report::{Outcome, Report};
pub use run::{Fault, run};

/// What to test, and how.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The shell command of one replica.
    pub subject: String,
    /// At least two.
    pub replicas: usize,
    /// Whether a run without report lines is inconclusive.
    pub expects_report: bool,
    /// How long the program may be idle before it makes progress again, beyond the TTL of its leases.
    pub recovery_timeout: Duration,
    /// The store's program.
    pub target: Target,
    /// A command line that calls [`keep`] with the argument that is added to it.
    pub keeper: Vec<OsString>,
    /// The absolute path of a directory, in which each run replaces a directory of its own.
    pub out: PathBuf,
    /// Where the members' data and logs stay, if they should.
    pub keep: Option<PathBuf>,
    /// The command that repeats a run, without its fault and seed.
    pub replay: String,
}

/// Why a run ended early.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The shell could not find or execute the subject, so no run can work.
    #[error("the subject cannot be started: {0}")]
    Unstartable(String),
    /// The fault had no effect. Another attempt may have one.
    #[error("the fault had no effect: {0}")]
    Missed(String),
    /// The program did not recover. The history has the evidence.
    #[error("the program made no progress")]
    Stalled,
    /// Anything else that leaves the run without a verdict.
    #[error("{0}")]
    Inconclusive(String),
}

/// For `map_err`: the suite could not do `what`.
fn failed<E: std::error::Error>(what: impl std::fmt::Display) -> impl FnOnce(E) -> Error {
    move |error| Error::Inconclusive(format!("cannot {what}: {}", fairlead_errors::chain(&error)))
}
