//! The lease service's bounds.

use std::time::Duration;

/// Bounds and times. Source of those for checkpoints: etcd `server/lease/lessor.go`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Expired leases that are ended after one proof of leadership.
    pub revokes_per_proof_max: usize,
    /// The keys of the leases whose ends are proposed together. Nothing else is applied while they are deleted.
    pub revoked_keys_max: usize,
    /// Checkpoints in one entry. Default 1,000, as etcd.
    pub checkpoints_per_entry_max: usize,
    /// Added to every lease when leadership is gained: an election's time, in which nobody could renew.
    pub extension: Duration,
    /// How long to wait after a proposal or a proof of leadership has failed.
    pub retry_after: Duration,
}

impl Config {
    /// The defaults, at that election timeout.
    #[must_use]
    pub fn new(election_timeout: Duration) -> Config {
        Config {
            revokes_per_proof_max: 1024,
            revoked_keys_max: 2048,
            checkpoints_per_entry_max: 1000,
            extension: election_timeout,
            retry_after: election_timeout,
        }
    }
}
