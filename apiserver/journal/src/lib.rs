//! The apiserver's change journal, and its OpenTelemetry traces.
//!
//! ```text
//! registry ─▶ Journal ─▶ Log ─▶ segments in memory ─▶ files
//!                         ▲
//! client ─▶ Service ──────┴──▶ the other apiservers
//! ```
//!
//! Guarantees: a write is recorded before it is acknowledged, and never waits for a disk or a query's scan. A recorded write is
//! returned once, or lies in a reported gap. Non-goal: an audit log. Rejected requests and reads are not recorded.

mod access;
mod files;
mod journal;
#[cfg(test)]
mod journal_test;
mod log;
mod peers;
mod segment;
mod service;
mod summary;
mod traces;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use journal::{Journal, Options, timeline};
pub use peers::Peers;
pub use service::Service;
pub use traces::{Sampled, Tracer};

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Microseconds since 1970.
fn now() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Reads `bytes` with every parser of the journal.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let mut query = fairlead_journal::Query::parse(&text).unwrap_or_default();
    assert_eq!(fairlead_journal::Query::parse(&query.encode()).as_ref(), Ok(&query));
    query.steps = true;
    let _ = (fairlead_journal::Cause::parse(&text, 7), traces::parent(&text), files::unframe(bytes));
    segment::Decoded::new(bytes.to_vec()).entries(&query, "").for_each(drop);
}
