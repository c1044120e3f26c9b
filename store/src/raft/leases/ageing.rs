//! Lets leases age while this member can renew them, and restarts them when it begins to.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Leases;
use crate::planted::{self, Bug, NamedBug};
use crate::raft::leadership::fitness::monitor::Sample;
use crate::raft::peers::vitals::Problem;

/// The periods in which one leader served without interruption, as this member has seen them.
#[derive(Default)]
pub(crate) struct Periods {
    current: Option<(u64, Instant)>,
    previous: Duration,
}

impl Periods {
    /// Returns whether a period has ended or begun.
    fn enter(&mut self, leader: Option<u64>, now: Instant) -> bool {
        if self.current.map(|(id, _)| id) == leader {
            return false;
        }
        if let Some((_, began)) = std::mem::replace(&mut self.current, leader.map(|id| (id, now))) {
            self.previous = now - began;
        }
        true
    }
}

impl Leases {
    /// Takes in a sample of this member's fitness.
    pub(crate) fn age(&self, periods: &mut Periods, Sample { problem, paused_at, valid_for }: Sample) {
        if planted::is(NamedBug::LeasesAgeUnserved) || planted::is(Bug::ExpiryUnconfirmed) {
            return;
        }
        if let Some(paused_at) = paused_at {
            periods.enter(None, paused_at);
        }
        let me = self.replica.me;
        let can_renew = || self.leadership.leads() && problem < Some(Problem::Apply);
        let serving = self.leadership.live_leader().filter(|id| *id != me || can_renew());
        let is_new = periods.enter(serving, Instant::now());
        if !is_new && serving != Some(me) {
            return;
        }
        let mut lessor = self.replica.tables.lessor.lock().expect("no holder panics");
        if serving != Some(me) {
            return lessor.age_for(Instant::now(), Duration::ZERO);
        }
        if is_new {
            lessor.resume(Instant::now(), periods.previous);
        }
        // Such a renewal also holds up the later ones of its stream. Leases do not restart for it: a slow disk would keep them for ever.
        let is_blocked = problem == Some(Problem::Sync) && Arc::strong_count(&self.waiting_renewals) > 1;
        lessor.age_for(Instant::now(), if is_blocked { Duration::ZERO } else { valid_for });
    }
}
