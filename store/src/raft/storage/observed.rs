//! The term and the commit index, recorded as openraft passes them to the log store and the network.
//!
//! Both are recorded before another member can learn of them, which openraft's metrics do not guarantee:
//! - A vote is recorded before it is written, and openraft grants it, or acknowledges an append under it, only after the
//!   write. So a member that reports term T has not helped to elect a leader of a later term.
//! - A commit index is recorded before it is sent to a follower or applied here. So it covers every response to a client.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::raft::base::types::{LogId, Vote, term_of};

/// The recorded values at one instant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The term of the newest vote.
    pub(crate) term: u64,
    /// The elected leader of that term, if known.
    pub(crate) leader: Option<u64>,
    /// The newest entry that is known to be committed.
    pub(crate) committed: Option<LogId>,
    /// The index of the newest membership entry appended under this vote.
    pub(crate) membership_index: Option<u64>,
}

impl Position {
    /// The vote of the term's leader, if that is known.
    pub(crate) fn leader_vote(&self) -> Option<Vote> {
        self.leader.map(|leader| Vote::new_committed(self.term, leader))
    }
}

/// Shared by the log store, the network and the read rounds.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    position: Mutex<Position>,
    changed: Notify,
}

impl Observed {
    /// Starts in the term of the stored vote. Its leader counts only once it has been heard again.
    pub(crate) fn new(stored: Option<Vote>) -> Self {
        let position = Position { term: stored.map_or(0, |vote| vote.leader_id.term), ..Position::default() };
        Self { position: Mutex::new(position), changed: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Position> {
        self.position.lock().expect("no holder panics")
    }

    pub(crate) fn position(&self) -> Position {
        *self.lock()
    }

    /// Call before the vote is written.
    pub(crate) fn saving_vote(&self, vote: &Vote) {
        let mut position = self.lock();
        position.term = vote.leader_id.term;
        position.leader = vote.committed.then_some(vote.leader_id.voted_for);
        position.membership_index = None;
        self.changed.notify_one();
    }

    /// Call before a commit index is sent or applied.
    pub(crate) fn committing(&self, committed: Option<LogId>) {
        let mut position = self.lock();
        if committed <= position.committed {
            return;
        }
        let before = std::mem::replace(&mut position.committed, committed);
        if before.as_ref().map(term_of) != committed.as_ref().map(term_of) {
            self.changed.notify_one();
        }
    }

    /// Call before a membership entry is appended.
    pub(crate) fn appending_membership(&self, index: u64) {
        self.lock().membership_index = Some(index);
    }

    /// Waits for a new vote, or for the first commit of a term. Only one task may wait.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }
}
