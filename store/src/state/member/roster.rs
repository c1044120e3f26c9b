//! The replicated state of the cluster itself: the applied membership, the step that is pending, the removed ids.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use sha1::{Digest, Sha1};

use super::id::front;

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
    /// With `index`, set by apply: the log id of this state's membership. A restore replaces that, which voids the step.
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) member: u64,
    /// The member afterwards; `None` removes it.
    #[prost(message, optional, tag = "4")]
    pub(crate) seat: Option<Seat>,
    /// [`Roster::digest`] of the membership that the step was validated against. Not its log id: members that were imported
    /// from etcd have the same membership under different ones.
    #[prost(fixed64, tag = "5")]
    pub(crate) validated: u64,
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
        Step { term: 0, index: 0, member, seat, validated: self.digest() }
    }

    /// Whether `step` is the one that is pending.
    pub(crate) fn awaits(&self, step: &Step) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| Step { term: step.term, index: step.index, ..pending.clone() } == *step)
    }

    pub(super) fn digest(&self) -> u64 {
        let mut hash = Sha1::new();
        for (id, seat) in &self.seats {
            hash.update(id.to_be_bytes());
            hash.update(seat.encode_length_delimited_to_vec());
        }
        front(hash)
    }
}
