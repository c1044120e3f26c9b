//! How an abandoned lease comes to expire although leaders change more often than its TTL. No I/O and no clock.
//!
//! A checkpoint binds the next leader, so a renewal has to wait until its checkpoint is cleared. A leader therefore first only
//! *notes* in the log for how long a lease has been idle. A note ends no lease, and a renewal does not wait for its removal.
//! Once the notes add up to the TTL, the lease is overdue, and is checkpointed.
//!
//! A note is a checkpoint of minus the idle seconds. Releases up to 0.4.0 end no lease for it, but may make its renewal wait.

use std::time::Duration;

use crate::base::planted::{self, Bug};

/// The shortest time between two notes or checkpoints of a lease.
pub(super) const STEP_MIN: Duration = Duration::from_secs(1);
/// A step is at most the TTL divided by this. A term that ends loses no more of a lease's idle time.
const STEPS_PER_TTL: i64 = 10;

/// The seconds of service for which a lease has not been renewed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Idle {
    /// By the last note that was applied.
    noted: i64,
    /// Leader only: when the leases last started anew.
    at_restart: i64,
    /// Leader only: it has proposed a note since the last renewal.
    is_proposed: bool,
}

impl Idle {
    /// From the remaining TTL of a lease's record.
    pub(super) fn stored(remaining: i64) -> Idle {
        Idle { noted: remaining.min(0).saturating_neg(), ..Idle::default() }
    }

    /// Without what only a leader knows.
    pub(super) fn replicated(self) -> Idle {
        Idle { noted: self.noted, ..Idle::default() }
    }

    /// A note or a checkpoint was applied.
    pub(super) fn applied(&mut self, remaining: i64) {
        self.noted = Idle::stored(remaining).noted;
        // An earlier leader's entry can be applied after the restart.
        if !self.is_proposed {
            self.at_restart = self.noted;
        }
    }

    pub(super) fn restart(&mut self) {
        self.at_restart = self.noted;
    }

    /// Returns whether the log has, or may get, a note that must be removed.
    pub(super) fn renewed(&mut self) -> bool {
        let Idle { noted, is_proposed, .. } = std::mem::take(self);
        noted > 0 || is_proposed
    }

    /// The note to propose at `age` after the restart. `None`: the lease is overdue.
    pub(super) fn note(&mut self, age: Duration, ttl: i64) -> Option<i64> {
        let idle = self.at_restart.saturating_add_unsigned(age.as_secs());
        let is_on_time = idle < ttl && !planted::is(Bug::RestartCheckpointsLeases);
        self.is_proposed |= is_on_time;
        is_on_time.then_some(-idle)
    }
}

/// The time until an idle lease is written again, at `age` after the restart. The last period of service took `previous`.
pub(super) fn step(age: Duration, previous: Duration, ttl: i64) -> Duration {
    let most = u64::try_from(ttl / STEPS_PER_TTL).unwrap_or(0);
    Duration::from_secs(age.as_secs().max(previous.as_secs() / 2).min(most)).max(STEP_MIN)
}
