//! How a neighbour and the quiet client beside it are recorded.
//!
//! The quiet client's requests are ordinary operations on the keys below. The neighbour's requests are only counted, in the
//! figures of its fault, so a history has holes between its revisions and shows no key below [`RECORDED_FROM`].
//! A time in which the suite itself got no CPU is a [gap](super::external::GAPS).

use std::time::Duration;

/// The id of the fault.
pub(crate) const NEIGHBOUR: &str = "F-101";

/// The prefix of the neighbour's keys. As in Kubernetes, it shares its first segment with the quiet client's keys.
pub(crate) const LOAD_KEYS: &str = "/registry/events/";
/// The end of the range of [`LOAD_KEYS`]. All other keys of a run follow it.
pub(crate) const RECORDED_FROM: &str = "/registry/events0";

/// The key that is renewed by Txn, like a Lease of Kubernetes.
pub(crate) const LEASE_KEY: &str = "/registry/leases/quiet";
/// A leader of Kubernetes exits if a renewal takes longer, retries included (`--leader-elect-renew-deadline`).
pub(crate) const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// The prefix of the ten keys that are put and listed.
pub(crate) const SMALL_KEYS: &str = "/registry/quiet/";
/// The prefix of the locks whose holders die. Each lock is requested first by its holder, and then by one waiter.
pub(crate) const DEAD_LOCKS: &str = "/registry/locks/";

/// The figures that count the neighbour's requests: those that succeeded, failed, and got no response.
pub(crate) const COUNTS: [&str; 3] = ["succeeded", "failed", "unanswered"];
/// The figures of their latency, in microseconds.
pub(crate) const DELAYS: [&str; 3] = ["median_us", "p99_us", "slowest_us"];
