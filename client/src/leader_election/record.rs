//! What a Lease says of a leader.
//!
//! Pure. Promises: fields of the Lease that are not ours stay as they are.

use std::time::Duration;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::time::{Instant, Precision};

use super::Election;
use super::takeover::{
    DISCONNECTED_LABEL, FENCED_HOLDER, FENCED_LABEL, GRACE, has_label, set_fenced_holder, set_label,
};
use crate::planted::{self, Bug};

/// Who leads, since when, and for how long at most without a renewal.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub(super) struct Record {
    /// Empty when nobody does.
    pub(super) holder: String,
    pub(super) duration: Duration,
    /// How often the holder has changed.
    pub(super) transitions: i64,
    /// Whether the holder says that all its writes are fenced.
    pub(super) is_fenced: bool,
    /// Whether an apiserver has seen the holder's connection close.
    pub(super) is_disconnected: bool,
    acquired: String,
    pub(super) renewed: String,
}

impl Record {
    pub(super) fn of(lease: &Object) -> Record {
        let empty = Map::new();
        let spec = lease.fields.get("spec").and_then(Value::as_map).unwrap_or(&empty);
        let text = |field| spec.text(field).unwrap_or_default().to_owned();
        let number = |field| spec.get(field).and_then(Value::as_int).unwrap_or_default();
        let transitions = number("leaseTransitions");
        let holder = text("holderIdentity");
        let holder_consents = lease.annotations().any(|annotation| annotation == (FENCED_HOLDER, holder.as_str()));
        Record {
            holder,
            duration: Duration::from_secs(u64::try_from(number("leaseDurationSeconds")).unwrap_or_default()),
            transitions,
            is_fenced: holder_consents && has_label(lease, FENCED_LABEL, transitions),
            is_disconnected: has_label(lease, DISCONNECTED_LABEL, transitions),
            acquired: text("acquireTime"),
            renewed: text("renewTime"),
        }
    }

    pub(super) fn allows_takeover(&self) -> bool {
        self.is_fenced || planted::is(Bug::TakeoverWithoutConsent)
    }

    /// Whether the disconnection of the leader of `term` is to be marked in this record.
    pub(super) fn accepts_mark(&self, term: i64) -> bool {
        self.transitions == term && self.allows_takeover() && !self.is_disconnected
    }

    /// How long a candidate must see this record unchanged before it replaces it.
    pub(super) fn wait(&self) -> Duration {
        match self.is_disconnected && self.allows_takeover() {
            true if planted::is(Bug::TakeoverWithoutGrace) => Duration::ZERO,
            true => GRACE,
            false => self.duration,
        }
    }

    /// After a renewal, or after we have taken over from whoever this record names.
    pub(super) fn claimed(&self, election: &Election, now: Instant) -> Record {
        let now = now.format(Precision::Micros);
        let ours = self.holder == election.identity;
        Record {
            holder: election.identity.clone(),
            duration: election.lease_duration,
            // The field is a non-negative 32-bit number.
            transitions: if ours { self.transitions } else { (self.transitions + 1) % (1 << 31) },
            is_fenced: ours && self.is_fenced,
            is_disconnected: false,
            acquired: if ours { self.acquired.clone() } else { now.clone() },
            renewed: now,
        }
    }

    /// The first one.
    pub(super) fn first(election: &Election, now: Instant) -> Record {
        let nobody = Record { transitions: -1, ..Record::default() };
        nobody.claimed(election, now)
    }

    /// After we have given it up: anybody may take it in a second.
    pub(super) fn released(&self, now: Instant) -> Record {
        let now = now.format(Precision::Micros);
        Record {
            holder: String::new(),
            duration: Duration::from_secs(1),
            transitions: self.transitions,
            is_fenced: false,
            is_disconnected: false,
            acquired: now.clone(),
            renewed: now,
        }
    }

    pub(super) fn write(&self, lease: &mut Object) {
        let spec = lease.fields.map_entry("spec");
        spec.insert("holderIdentity", self.holder.as_str());
        // The API takes whole seconds, and at least one. Rounded down, the others could begin before the renew deadline.
        let seconds = i32::try_from(self.duration.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i32::MAX);
        spec.insert("leaseDurationSeconds", i64::from(seconds.max(1)));
        spec.insert("leaseTransitions", self.transitions);
        spec.insert("acquireTime", self.acquired.as_str());
        spec.insert("renewTime", self.renewed.as_str());
        set_label(lease, FENCED_LABEL, self.is_fenced.then_some(self.transitions));
        set_fenced_holder(lease, self.is_fenced.then_some(self.holder.as_str()));
        set_label(lease, DISCONNECTED_LABEL, self.is_disconnected.then_some(self.transitions));
    }

    pub(super) fn lease(&self, election: &Election) -> Object {
        let kind = GroupVersionKind::of("coordination.k8s.io", "v1", "Lease");
        let mut lease = Object { kind, fields: Map::new() };
        lease.set_namespace(&election.namespace);
        lease.set_name(&election.name);
        self.write(&mut lease);
        lease
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transitions_count_changes_of_the_holder_and_nothing_else() {
        let now = Instant { seconds: 1_000_000_000, nanos: 5_000 };
        let (a, b) = (Election::new("x", "a"), Election::new("x", "b"));
        let first = Record::first(&a, now);
        let renewed = first.claimed(&a, Instant { seconds: now.seconds + 2, ..now });
        let taken = renewed.released(now).claimed(&b, now);
        assert_eq!((first.transitions, renewed.transitions, taken.transitions), (0, 0, 1));
        assert_eq!((&renewed.acquired, &renewed.renewed[17..]), (&first.acquired, "42.000005Z"));
        assert_eq!(Record::of(&taken.lease(&b)), taken);
    }
}
