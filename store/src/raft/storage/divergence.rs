//! Ends a member whose committed entries the leader lacks.
//!
//! That happens only if other members have lost entries that they acknowledged. openraft takes any entry up to the commit
//! index to match, so this member would go on and serve other data than its peers. Terms alone do not show every such
//! case; `lineage` shows the others.

use openraft::async_runtime::watch::WatchReceiver;

use super::Replica;
use crate::raft::base::types::{AppendRequest, LogId, term_of};

impl Replica {
    /// Returns whether the request must not reach openraft. The member then ends, unless the sender `is_outdated`.
    pub(crate) fn end_if_diverged(&self, request: &AppendRequest, is_outdated: bool) -> bool {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let position = self.observed.position();
        let Some(committed) = position.committed.max(applied) else { return false };
        let mut ids = request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id));
        // A deposed leader may lack what its successor has committed.
        if request.vote.leader_id.term < position.term || !ids.any(|id| contradicts(id, &committed)) {
            return false;
        }
        if !is_outdated {
            self.end_as_diverged(term_of(&committed));
        }
        true
    }

    /// Ends the member, whose history differs from the leader's in `term`.
    pub(crate) fn end_as_diverged(&self, term: u64) {
        self.end(format!(
            "the leader lacks entries that this member has committed: {}. This data directory may hold their only copy; see \
             docs/recovery.md",
            cause(term)
        ));
    }
}

/// How two histories come to differ in `term`.
pub(crate) fn cause(term: u64) -> String {
    if term == 0 {
        return "the members were not all restored, or not from the same backup with the same --bump-revision"
            .to_owned();
    }
    format!(
        "acknowledged writes were lost around term {term}, probably by members that started from old copies of their disks"
    )
}

/// Whether no log can hold both entries.
fn contradicts(one: &LogId, other: &LogId) -> bool {
    let terms = term_of(one).cmp(&term_of(other));
    terms.is_ne() && terms != one.index().cmp(&other.index())
}
