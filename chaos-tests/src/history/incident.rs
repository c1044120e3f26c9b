//! How incidents are recorded, on the registers of [`super::admin`].
//!
//! A script records what is due and sends requests. Whether the cluster met the deadline is left to the checkers.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The prefix of the store's keys that incidents write. Each is written once and never deleted.
pub(crate) const KEYS: &str = "incident/";
/// The end of the range of [`KEYS`].
pub(crate) const KEYS_END: &str = "incident0";
/// By fault: the store's key that is watched across a restart.
pub(crate) const WATCHED_KEY: &str = "watched/";
/// By lease: the store's key of a lease that one client renews in turn with many others.
pub(crate) const RENEWED_KEYS: &str = "renewed/";
/// The end of the range of [`RENEWED_KEYS`].
pub(crate) const RENEWED_KEYS_END: &str = "renewed0";
/// The TTL of the leases of [`RENEWED_KEYS`].
pub(crate) const RENEWED_TTL: Duration = Duration::from_secs(10);

/// By fault: a [`Deadline`] as JSON.
pub(crate) const DEADLINE: &str = "deadline/";
/// By fault: a [`KeptLease`] as JSON.
pub(crate) const KEPT_LEASE: &str = "kept-lease/";
/// By member: set when its data directory was replaced by an old copy.
pub(crate) const ROLLED_BACK: &str = "rolled-back/";
/// The [`Promoted`] standby, or why it was not promoted or did not serve.
pub(crate) const PROMOTED: &str = "standby/promoted";
/// The id of the standby after its promotion. It is among those of restored members.
pub(crate) const PROMOTED_MEMBER: u64 = 1_999;
/// Read by clients that have all endpoints, and choose one themselves.
pub(crate) const ANY_ENDPOINT: &str = "any-endpoint";

/// From the moment of its record, `needed` of `members` each have to serve a write and a linearizable read in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deadline {
    pub(crate) members: Vec<u64>,
    pub(crate) needed: usize,
    pub(crate) within_ms: u64,
    /// Whether a member may exit instead.
    pub(crate) may_exit: bool,
    /// A lease that each member also has to renew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lease: Option<i64>,
    /// The circumstances, as the end of a sentence.
    pub(crate) when: String,
}

/// A lease that its client tries to renew until it revokes it, and the lock that the client holds with it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeptLease {
    pub(crate) lease: i64,
    pub(crate) ttl_ms: u64,
    /// The owner key of the lock.
    pub(crate) key: String,
    /// Where the client renews and what the fault is, as the end of a sentence.
    pub(crate) when: String,
}

/// The revisions of a standby's promotion.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Promoted {
    /// What it served as a learner, before it was killed.
    pub(crate) served: i64,
    /// What the command says that it had.
    pub(crate) kept: i64,
    /// What this became at its first start.
    pub(crate) bumped: i64,
}
