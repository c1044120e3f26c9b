//! The replicated state of the cluster itself: the applied membership, the step that is pending, the removed ids.

use std::collections::{BTreeMap, BTreeSet};

/// A member as raft's membership has it, whether it has published itself or not.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Seat {
    #[prost(string, repeated, tag = "1")]
    pub(crate) peer_urls: Vec<String>,
    #[prost(bool, tag = "2")]
    pub(crate) learner: bool,
}

/// A membership, by member id.
pub(crate) type Seats = BTreeMap<u64, Seat>;

/// A change of one member: add, promote, update or remove.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Step {
    /// With `index`, the log id of the membership that the step was validated against. It is void under any other.
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) member: u64,
    /// The member afterwards; `None` removes it.
    #[prost(message, optional, tag = "4")]
    pub(crate) seat: Option<Seat>,
}

impl Step {
    pub(crate) fn base(&self) -> Option<(u64, u64)> {
        Some((self.term, self.index))
    }

    /// The membership that this step makes of `seats`.
    pub(crate) fn applied_to(&self, seats: &Seats) -> Seats {
        let mut seats = seats.clone();
        match &self.seat {
            Some(seat) => seats.insert(self.member, seat.clone()),
            None => seats.remove(&self.member),
        };
        seats
    }
}

/// What this member has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    /// Term and index of the entry that set `seats`; `None` before the first.
    pub(crate) log_id: Option<(u64, u64)>,
    pub(crate) seats: Seats,
    /// Decided, and not yet in `seats`.
    pub(crate) pending: Option<Step>,
    /// These ids never take part again.
    pub(crate) removed: BTreeSet<u64>,
    /// The target of the downgrade that is enabled, such as `3.6.0`.
    pub(crate) downgrade: Option<String>,
}

impl Roster {
    /// The membership with the pending step.
    pub(crate) fn decided(&self) -> Seats {
        self.pending.as_ref().map_or_else(|| self.seats.clone(), |step| step.applied_to(&self.seats))
    }

    /// A step from the current membership.
    pub(crate) fn step(&self, member: u64, seat: Option<Seat>) -> Step {
        let (term, index) = self.log_id.unwrap_or_default();
        Step { term, index, member, seat }
    }
}
