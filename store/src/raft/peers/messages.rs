//! The JSON messages of surveys and of fail-over.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::vitals::Vitals;

/// A term and its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Term {
    pub(crate) number: u64,
    pub(crate) leader: u64,
}

/// What a leader and a follower tell each other in a survey.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Bulletin {
    pub(crate) vitals: Vitals,
    /// The sender leads, and hears a quorum.
    pub(crate) leads: bool,
    /// The sender's term, if it knows no leader of it. The process that led that term would know.
    pub(crate) leaderless_term: Option<u64>,
    /// The sender is shutting down, and must not become the leader.
    pub(crate) stopping: bool,
    /// The sender has yet to find out whether its cluster has lost revisions.
    pub(crate) is_settling: bool,
    /// The sender has an archive, and reaches it. Releases up to 0.6.0 do not say.
    pub(crate) can_archive: Option<bool>,
    /// `--leader-priority`.
    pub(crate) priority: u32,
    pub(crate) uptime: Duration,
    pub(crate) full_voters: Option<Vec<u64>>,
    /// The members that did not respond to the sender's last probe. Releases up to 0.4.0 name none.
    pub(crate) unreachable: BTreeSet<u64>,
}

/// What a voter believes of the leader of a term.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Suspicion {
    pub(crate) term: Term,
    pub(crate) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Cause {
    Death,
    Silence,
}

/// A voter that has lost the leader.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LeaderLossReport {
    /// Term and index. It votes only for a log that reaches this.
    pub(crate) last_log_id: Option<(u64, u64)>,
    pub(crate) may_campaign: bool,
    pub(crate) is_fit: bool,
    pub(crate) priority: u32,
}
