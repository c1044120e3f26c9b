//! Cluster logs: retained on each node after the pod is gone, searched, and shipped.
//!
//! ```text
//! runtime's files ─▶ archive: one stream per run of a container ─┬─▶ search ─▶ apiserver ─▶ fairlead logs
//! components, Events ─┘                                          └─▶ ship: one task and one ledger per destination
//! ```
//!
//! A line has a number in its stream, and reading the same file again gives the same numbers. Checkpoints and ledgers may
//! therefore lag: after a crash the work is repeated, and the bulk API rejects the IDs that it has seen. Collection never waits
//! for a reader or a destination.

mod archive;
mod cluster;
mod component_log;
mod destination;
mod files;
mod report;
mod search;
mod ship;
mod worker;

pub use archive::{Archive, Settings, Shortage};
pub use cluster::control;
pub use component_log::ComponentLog;
pub use report::SetMetric;
pub use search::search;
pub use ship::{ship, ship_to};

/// Nanoseconds since 1970.
fn nanos(time: std::time::SystemTime) -> i64 {
    time.duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_nanos().try_into().unwrap_or(i64::MAX))
}

fn now() -> i64 {
    nanos(std::time::SystemTime::now())
}

const SECOND: i64 = 1_000_000_000;

/// Runs disk or CPU work off the async threads. It never returns if the runtime is shutting down.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match fairlead_task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod testing;
