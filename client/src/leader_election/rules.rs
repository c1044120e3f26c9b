//! The decisions of a candidate and of a leader, without I/O or clocks.
//!
//! [`Elector`](super::Elector) and [`Term`](super::Term) send the requests and read the clocks. The model in `model_test.rs`
//! calls the same rules. `now` and `asked` are from the monotonic clock; `time_of_day` is only written into the Lease.

use std::time::Duration;

use fairlead_api::time::Instant as TimeOfDay;
use tokio::time::Instant;

use super::Election;
use super::record::Record;
use super::takeover::GRACE;
use super::watch::Notice;
use crate::planted::{self, Bug};

/// Decides when a candidate claims the Lease, and with which record.
#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub(super) struct Candidate {
    pub(super) allows_takeover: bool,
    /// The record that was read last, and when it was first read.
    pub(super) seen: Option<(Record, Instant)>,
}

impl Candidate {
    /// Notes a record that was just read. Returns when the Lease becomes free, or `None` if it may be claimed now.
    pub(super) fn observe(&mut self, record: &Record, election: &Election, now: Instant) -> Option<Instant> {
        let since = match &self.seen {
            // Only that it changes counts, and not the times in it: they are from another clock.
            Some((seen, since)) if seen == record => *since,
            _ => self.seen.insert((record.clone(), now)).1,
        };
        // The holder's duration counts, not the candidate's.
        let until = since + record.wait();
        is_held(record, election, until, now).then_some(until)
    }

    /// The record that replaces `last`. It consents only in a new epoch: in an old one, unfenced writes may be in flight.
    pub(super) fn claim(&self, last: &Record, election: &Election, time_of_day: TimeOfDay) -> Record {
        let mut record = last.claimed(election, time_of_day);
        record.is_fenced = self.allows_takeover && (record.is_fenced || last.holder != election.identity);
        record
    }
}

/// Whether another candidate holds the Lease and `until` is still to come.
pub(super) fn is_held(record: &Record, election: &Election, until: Instant, now: Instant) -> bool {
    !record.holder.is_empty() && record.holder != election.identity && now < until
}

/// Decides how long a leader may write, whether its writes must be fenced, and how it renews.
#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub(super) struct Leader {
    /// When the term expires, unless it is renewed.
    pub(super) until: Instant,
    /// The Lease's transitions when the term began.
    pub(super) transitions: i64,
    /// Whether renewals consent to a takeover. It never becomes true again.
    consents: bool,
    /// Whether the stored Lease may still have that consent.
    is_fenced: bool,
}

impl Leader {
    /// Begins a term with the `stored` claim, from an attempt that began at `asked`.
    pub(super) fn new(stored: &Record, election: &Election, asked: Instant) -> Leader {
        let Record { transitions, is_fenced, .. } = *stored;
        Leader { until: asked + election.renew_deadline, transitions, consents: is_fenced, is_fenced }
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        now < self.until
    }

    /// Whether a server that would not fence this leader's writes must reject them.
    pub(super) fn requires_fence(&self) -> bool {
        self.is_fenced && !planted::is(Bug::FenceNotRequired)
    }

    /// Leaves the consent out of all later renewals. Returns whether the leader consented until now.
    pub(super) fn withdraw_consent(&mut self) -> bool {
        std::mem::take(&mut self.consents)
    }

    /// Whether `record` is of a later term. Compares what the server's fence compares.
    pub(super) fn is_replaced(&self, record: &Record, election: &Election) -> bool {
        record.holder != election.identity || election.fenced && record.transitions != self.transitions
    }

    /// How soon a notice from the leader's watch calls for a renewal, if it does.
    pub(super) fn early_renewal(&self, notice: &Notice, election: &Election) -> Option<Duration> {
        match notice {
            _ if planted::is(Bug::MarkUnanswered) => None,
            Notice::Changed(record) => {
                let is_ours = record.transitions == self.transitions && record.holder == election.identity;
                (record.is_disconnected || !is_ours).then_some(Duration::ZERO)
            }
            // The next watch may come too late to show the mark.
            Notice::Broken => Some(GRACE / 2),
            Notice::Unsupported => None,
        }
    }

    /// The record that renews `last`.
    pub(super) fn renewal(&self, last: &Record, election: &Election, time_of_day: TimeOfDay) -> Record {
        let mut record = last.claimed(election, time_of_day);
        record.is_fenced = self.consents;
        record
    }

    /// Notes that the renewal that began at `asked` has left the Lease as `stored`.
    pub(super) fn renewal_succeeded(&mut self, stored: &Record, election: &Election, asked: Instant) {
        self.until = asked + election.renew_deadline;
        if !self.consents && !stored.is_fenced {
            self.is_fenced = false;
        }
    }

    /// Notes that the renewal that began at `asked` has failed. It may have taken effect, but does not extend the term.
    pub(super) fn renewal_failed(&mut self, election: &Election, asked: Instant) {
        if planted::is(Bug::FailedRenewalIgnored) {
            self.until = asked + election.renew_deadline;
        }
    }
}
