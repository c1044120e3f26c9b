//! When a batch may be sent, sent again and appended. No I/O and no clock.
//!
//! Each attempt is bound to a term, whose leader appends the batch at most once. So within a term, a call whose outcome is
//! unknown is simply repeated. The terms in a log never decrease: once a member has applied an entry of a later term without
//! meeting its batch, no attempt of the earlier term can commit, and the batch goes to the new leader.
//!
//! A batch enters a term only after the batches before it have, or have ended. Each attempt names the last of those that is still
//! in flight, and the leader keeps that order. So a term commits a prefix of them, and the rest move on in order.
//!
//! Apply skips a repeated batch if it is tracked (`apply::batches`). For the others, exactly-once rests on these rules alone.

use std::collections::BTreeMap;

use crate::base::planted::{self, Bug};
use crate::raft::peers::{Binding, Forwarded, NotProposed};
use crate::state::member::version;

/// The bugs that tracking would hide. With one of them, batches go as in a cluster of mixed versions.
pub(super) const HIDDEN_BY_TRACKING: [Bug; 7] = [
    Bug::RefusalMeansUnsent,
    Bug::ResendUnproven,
    Bug::ResendUnbound,
    Bug::ResendOverSnapshot,
    Bug::ResendOutOfOrder,
    Bug::AppendOutOfOrder,
    Bug::OnlyLastBatchRemembered,
];

/// Whether new batches are tracked.
pub(super) fn tracks(cluster_version: u32) -> bool {
    cluster_version >= version::TRACKED_BATCHES && !HIDDEN_BY_TRACKING.into_iter().any(planted::is)
}

/// The batches of one member that are in flight.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct InFlight {
    /// The last term that each batch was sent in, by its number; 0 before its first attempt. Bounded by `window`.
    pub(super) terms: BTreeMap<u64, u64>,
    /// A term whose leader has responded that it cannot bind an attempt.
    pub(super) unbound_term: Option<u64>,
}

/// How a batch is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Bound(Binding),
    Unbound,
}

impl InFlight {
    /// How `batch` may be sent in `term`; `None` while it has to wait for an earlier one.
    pub(super) fn turn(&self, batch: u64, term: u64) -> Option<Turn> {
        let before = self.terms.range(..batch).next_back();
        if self.unbound_term == Some(term) {
            return before.is_none().then_some(Turn::Unbound);
        }
        match before {
            Some((after, sent_in)) if *sent_in >= term => Some(Turn::Bound(Binding { term, after: *after })),
            Some(_) if !planted::is(Bug::ResendOutOfOrder) => None,
            _ => Some(Turn::Bound(Binding { term, after: 0 })),
        }
    }
}

/// What became of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Submitted {
    /// Applied here, or no client waits for it any more.
    Resolved,
    Unknown,
    /// Committed, but a snapshot came in place of the entry.
    Covered,
    Dead,
}

/// What the sender does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Sends the batch again, when its turn comes.
    Send,
    /// Likewise, but without a binding in this term.
    SendUnbound,
    /// Waits until the entry at this index is applied.
    Await(u64),
    End(Submitted),
}

/// The attempts of one batch in one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
pub(super) struct Attempts {
    /// One of them may be in the log.
    is_in_doubt: bool,
}

impl Attempts {
    /// Takes in the result of an attempt.
    pub(super) fn respond(&mut self, turn: Turn, result: &Result<Forwarded, NotProposed>) -> Next {
        let is_bound = matches!(turn, Turn::Bound(_));
        match result {
            Ok(Forwarded::Committed(index)) => Next::Await(*index),
            Ok(Forwarded::NotAppended) => Next::Send,
            Ok(Forwarded::Unknown) if is_bound => {
                self.is_in_doubt = true;
                Next::Send
            }
            Err(NotProposed::Unsupported) if is_bound && !self.is_in_doubt => Next::SendUnbound,
            Err(NotProposed::Dead) => Next::End(Submitted::Dead),
            Ok(Forwarded::Unknown) | Err(_) => Next::End(Submitted::Unknown),
        }
    }

    /// Whether the sender must apply an entry of a later term before the batch may go to another leader.
    pub(super) fn need_proof(self) -> bool {
        self.is_in_doubt && !planted::is(Bug::ResendUnproven)
    }
}

/// Whether a batch goes on that the sender has not met up to an entry of a later term. A snapshot may have contained it.
pub(super) fn resends(has_installed_snapshot: bool, is_tracked: bool) -> bool {
    !has_installed_snapshot || is_tracked || planted::is(Bug::ResendOverSnapshot)
}

/// The term in which a leader of `current` tries to append an attempt that is `bound` to a term.
pub(super) fn term_to_append_in(bound: u64, current: u64) -> u64 {
    if planted::is(Bug::ResendUnbound) { current } else { bound }
}

/// What a leader does with an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It is in the log already, or its sender has given it up.
    Passed,
    Due,
    /// The batch before it has not come yet.
    Early,
}

/// `last` is the sender's last batch that was appended in this term, or 0.
pub(super) fn arrival(batch: u64, after: u64, last: u64) -> Arrival {
    if batch == last || (batch < last && !planted::is(Bug::OnlyLastBatchRemembered)) {
        Arrival::Passed
    } else if after <= last || planted::is(Bug::AppendOutOfOrder) {
        Arrival::Due
    } else {
        Arrival::Early
    }
}
