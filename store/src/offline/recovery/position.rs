//! How far a member's log reaches, for comparing the survivors of a lost quorum.
//!
//! A running member serves it as JSON without a login, which would need a quorum. `Maintenance.Status` has only the commit index,
//! and that lags behind the writes that a follower has acknowledged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The page of the client port that has a member's [`Position`].
pub const POSITION_PATH: &str = "/fairlead/position";

/// One member's place in its cluster and in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: u64,
    /// The member's name.
    pub name: String,
    /// The term of its last log entry.
    pub term: u64,
    /// The index of that entry, counted from 1 as in etcd's API.
    pub index: u64,
    /// The ids of the voting members as of that entry.
    pub voters: Vec<u64>,
    /// Whether it has just confirmed that its cluster has a quorum.
    pub has_quorum: bool,
    /// The random number of each member's data directory as far as this member knows it, and that of its own.
    #[serde(default)]
    pub incarnations: BTreeMap<u64, u64>,
}

impl Position {
    /// Whether its log has more than the first entry, which a founder on an empty disk writes by itself.
    #[must_use]
    pub fn has_data(&self) -> bool {
        (self.term, self.index) > (0, 1)
    }

    /// Whether `other` has data that does not descend from the same beginning: they have no data directory on record in common.
    /// Records that conflict show the same. Without those, a member that knows no peer's directory cannot tell.
    #[must_use]
    pub fn has_other_history_than(&self, other: &Position) -> bool {
        let is_shared = |(member, incarnation)| other.incarnations.get(member) == Some(incarnation);
        let conflicts = |(member, incarnation)| other.incarnations.get(member).is_some_and(|it| it != incarnation);
        let is_unrelated = self.incarnations.len() > 1 && !self.incarnations.iter().any(is_shared);
        self.has_data() && other.has_data() && (is_unrelated || self.incarnations.iter().any(conflicts))
    }
}
