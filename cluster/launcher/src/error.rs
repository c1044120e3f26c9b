//! The crate's error, and retrying until an error goes away.

use std::convert::Infallible;
use std::fmt::Display;
use std::time::Duration;

use fairlead_errors::chain;
use tokio::time::{Instant, sleep};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A failure is logged once it has lasted this long, and then at this interval.
const LOG_AFTER: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Why a server or an agent cannot go on.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Transient,
    Permanent,
    /// Permanent: the Node of this name belongs to another machine.
    ForeignNode,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// An error that only the operator can resolve.
    pub(crate) fn permanent(message: impl Display) -> Error {
        Error { message: message.to_string(), kind: Kind::Permanent }
    }

    /// An error that [`retry`] waits out.
    pub(crate) fn transient(message: impl Display) -> Error {
        Error { message: message.to_string(), kind: Kind::Transient }
    }

    pub(crate) fn foreign_node(message: impl Display) -> Error {
        Error { message: message.to_string(), kind: Kind::ForeignNode }
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.kind == Kind::Transient
    }

    pub(crate) fn is_foreign_node(&self) -> bool {
        self.kind == Kind::ForeignNode
    }
}

impl From<fairlead_pki::Error> for Error {
    fn from(error: fairlead_pki::Error) -> Error {
        Error::permanent(error)
    }
}

pub(crate) trait During<T> {
    /// Names the operation that failed. The error is transient.
    fn during(self, operation: impl Display) -> Result<T>;
}

impl<T, E: std::error::Error> During<T> for std::result::Result<T, E> {
    fn during(self, operation: impl Display) -> Result<T> {
        self.map_err(|cause| Error::transient(format_args!("cannot {operation}: {}", chain(&cause))))
    }
}

/// Repeats `attempt` until it succeeds, fails permanently, or fails after `limit` has passed. `goal` completes "waiting for".
pub(crate) async fn retry<T>(goal: &str, limit: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let (begun, mut pause, mut next_log) = (Instant::now(), PAUSE_MIN, LOG_AFTER);
    loop {
        let error = match attempt().await {
            Err(error) if error.kind == Kind::Transient => error,
            result => return result,
        };
        if begun.elapsed() >= limit {
            return Err(Error::permanent(format_args!("gave up waiting for {goal} after {limit:?}: {error}")));
        }
        if begun.elapsed() >= next_log {
            tracing::warn!(%error, "waiting for {goal}");
            next_log = begun.elapsed() + LOG_INTERVAL;
        }
        sleep(pause).await;
        pause = (pause * 3 / 2).min(PAUSE_MAX);
    }
}

/// Runs `step` at an interval. Failures in a row are logged from the second on. `operation` completes "cannot".
pub(crate) async fn repeat(
    operation: &str,
    interval: Duration,
    mut step: impl AsyncFnMut() -> Result<()>,
) -> Infallible {
    let mut next_log = None;
    loop {
        match (step().await, next_log) {
            (Ok(()), _) => next_log = None,
            (Err(_), None) => next_log = Some(Instant::now()),
            (Err(error), Some(due)) if due <= Instant::now() => {
                tracing::warn!(%error, "cannot {operation}; retrying");
                next_log = Some(Instant::now() + LOG_INTERVAL);
            }
            (Err(_), Some(_)) => {}
        }
        sleep(interval).await;
    }
}
