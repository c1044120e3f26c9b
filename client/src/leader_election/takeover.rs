//! What leader, apiserver and candidates agree on, so that a dead leader's Lease is taken before it expires.
//!
//! 1. The leader consents with the label [`FENCED_LABEL`]. While the Lease has it, each of the leader's writes accepts only
//!    [`FENCED_MEDIA_TYPE`](crate::rest::FENCED_MEDIA_TYPE), so it is either fenced or rejected. After a rejection the leader
//!    removes the label, and only then writes as usual.
//! 2. The leader holds a watch of its Lease open. When the client's end closes it, the apiserver adds [`DISCONNECTED_LABEL`].
//! 3. A renewal removes that label. A candidate that has seen it for [`GRACE`] takes the Lease, by compare-and-swap.
//!
//! Safety rests on the first step alone. A false mark costs a renewal or a change of leader; a missing one, the lease duration.
//! The value of both labels is the Lease's `leaseTransitions`, so they lapse when a candidate that does not know them takes over.

use std::time::Duration;

use fairlead_api::object::Object;

use super::record::Record;

/// Says that all writes of this term are fenced.
pub const FENCED_LABEL: &str = "fairlead.io/fenced-term";
/// The annotation with the identity that has set [`FENCED_LABEL`]. An edit of the holder alone does not start a new term.
pub(super) const FENCED_HOLDER: &str = "fairlead.io/fenced-holder";
/// Says that the leader of this term has lost its connection since its last renewal.
pub const DISCONNECTED_LABEL: &str = "fairlead.io/disconnected-term";
/// The query parameter with the leader's `leaseTransitions`, in the watch that it holds open.
pub const TERM_PARAMETER: &str = "fairleadTerm";
/// The time in which a live leader can contradict a mark.
pub const GRACE: Duration = Duration::from_millis(500);

/// Adds [`DISCONNECTED_LABEL`] if the leader of `term` holds the Lease and consents. Returns whether the Lease has changed.
pub fn mark_disconnected(lease: &mut Object, term: i64) -> bool {
    let is_due = Record::of(lease).accepts_mark(term);
    if is_due {
        set_label(lease, DISCONNECTED_LABEL, Some(term));
    }
    is_due
}

pub(super) fn has_label(lease: &Object, label: &str, term: i64) -> bool {
    lease.labels().any(|(key, value)| key == label && value.parse() == Ok(term))
}

pub(super) fn set_fenced_holder(lease: &mut Object, holder: Option<&str>) {
    match holder {
        Some(holder) => drop(lease.metadata_mut().map_entry("annotations").insert(FENCED_HOLDER, holder)),
        None if lease.annotations().any(|(key, _)| key == FENCED_HOLDER) => {
            drop(lease.metadata_mut().map_entry("annotations").remove(FENCED_HOLDER))
        }
        None => {}
    }
}

pub(super) fn set_label(lease: &mut Object, label: &'static str, term: Option<i64>) {
    match term {
        Some(term) => drop(lease.metadata_mut().map_entry("labels").insert(label, term.to_string().as_str())),
        None if lease.labels().any(|(key, _)| key == label) => {
            drop(lease.metadata_mut().map_entry("labels").remove(label))
        }
        None => {}
    }
}
