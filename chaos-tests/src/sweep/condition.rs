//! What a sweep raises, in which steps, and which harms it looks for.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Milliseconds. Each step is at most one and a half times the one before it.
const TIMES: [u64; 15] =
    [100, 150, 220, 330, 470, 700, 1_000, 1_500, 2_200, 3_300, 4_700, 7_000, 10_000, 15_000, 22_000];
/// With fewer, an apiserver that needs a stream for each cache does not start.
const STREAMS: [u64; 6] = [470, 330, 220, 150, 100, 70];

/// What a sweep runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// Three members of the store.
    Store,
    /// Apiservers and a controller manager, on one member.
    Plane,
}

/// What gets worse from one level to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "`describe` has each")]
pub enum Condition {
    RoundTrip,
    FollowerSync,
    LeaderSync,
    AllSyncs,
    LeaderPause,
    StoreDelay,
    HaproxySync,
    StorePause,
    StoreStreams,
}

/// What a trial can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "`describe` has each")]
pub enum Harm {
    NoLeader,
    FailedRequests,
    LeaseEnds,
    NeedlessElection,
    /// Any election, also one that is no harm: a hand-over to a fitter member, or one after a pause beyond the election timeout.
    AnyElection,
    TermEnds,
    WatchEnds,
    Relist,
}

impl Harm {
    /// Its row in the table.
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Harm::NoLeader => "no leader after a kill",
            Harm::FailedRequests => "failed requests",
            Harm::LeaseEnds => "a renewed lease ends",
            Harm::NeedlessElection => "a needless election",
            Harm::AnyElection => "a new leader (no harm)",
            Harm::TermEnds => "the leader's term ends",
            Harm::WatchEnds => "a watch ends",
            Harm::Relist => "an informer lists again",
        }
    }
}

impl Condition {
    /// In the order of the table.
    pub const ALL: &[Condition] = &[
        Condition::RoundTrip,
        Condition::FollowerSync,
        Condition::LeaderSync,
        Condition::AllSyncs,
        Condition::LeaderPause,
        Condition::StoreDelay,
        Condition::HaproxySync,
        Condition::StorePause,
        Condition::StoreStreams,
    ];

    /// Its name on the command line, and what it is.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Condition::RoundTrip => ("round-trip", "the round trip between members"),
            Condition::FollowerSync => ("follower-sync", "the time of a sync at one follower"),
            Condition::LeaderSync => ("leader-sync", "the time of a sync at the leader"),
            Condition::AllSyncs => ("all-syncs", "the time of a sync at every member"),
            Condition::LeaderPause => ("leader-pause", "a pause of the leader"),
            Condition::StoreDelay => ("store-delay", "the store's response time"),
            Condition::HaproxySync => ("haproxy-sync", "the store's sync time, with three apiservers behind haproxy"),
            Condition::StorePause => ("store-pause", "a pause of the store"),
            Condition::StoreStreams => {
                ("store-streams", "a limit on the store's streams, while 50 clients watch Events")
            }
        }
    }

    /// What it is, in a few words.
    #[must_use]
    pub fn describe(self) -> &'static str {
        self.texts().1
    }

    /// What it runs on.
    #[must_use]
    pub fn layer(self) -> Layer {
        match self {
            Condition::StoreDelay | Condition::HaproxySync | Condition::StorePause | Condition::StoreStreams => {
                Layer::Plane
            }
            _ => Layer::Store,
        }
    }

    /// Whether it needs strace.
    #[must_use]
    pub fn delays_syncs(self) -> bool {
        matches!(self, Condition::FollowerSync | Condition::LeaderSync | Condition::AllSyncs | Condition::HaproxySync)
    }

    /// From the mildest level to the worst.
    pub(super) fn ladder(self) -> &'static [u64] {
        match self {
            Condition::RoundTrip => &TIMES[..11],
            Condition::FollowerSync | Condition::LeaderSync | Condition::AllSyncs => &TIMES[..12],
            Condition::LeaderPause => &TIMES[..13],
            Condition::StoreDelay => &TIMES[6..13],
            Condition::HaproxySync => &TIMES[4..11],
            Condition::StorePause => &TIMES[8..],
            Condition::StoreStreams => &STREAMS,
        }
    }

    /// A kill of the leader ends the conditions of the leader, so they have no such trial.
    pub(super) fn harms(self) -> &'static [Harm] {
        use Harm::{AnyElection, FailedRequests, LeaseEnds, NeedlessElection, NoLeader, Relist, TermEnds, WatchEnds};
        match self {
            _ if self.layer() == Layer::Plane => &[TermEnds, FailedRequests, WatchEnds, Relist],
            Condition::LeaderSync | Condition::LeaderPause => {
                &[FailedRequests, LeaseEnds, NeedlessElection, AnyElection]
            }
            _ => &[NoLeader, FailedRequests, LeaseEnds, NeedlessElection],
        }
    }

    /// A level with its unit.
    pub(super) fn level(self, level: u64) -> String {
        match level {
            _ if self == Condition::StoreStreams => format!("{level} streams"),
            ..1_000 => format!("{level} ms"),
            _ => format!("{} s", (level as f64 / 10.0).round() / 100.0),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.texts().0)
    }
}

impl FromStr for Condition {
    type Err = ();

    fn from_str(name: &str) -> Result<Condition, ()> {
        Condition::ALL.iter().copied().find(|it| it.texts().0 == name).ok_or(())
    }
}
