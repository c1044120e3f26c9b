//! Lets leases age while this member can renew them, and restarts them when it begins to. No I/O and no clock.

use std::time::Duration;

use tokio::time::Instant;

use super::Lessor;
use crate::base::planted::{self, Bug};

/// Whether leases can be renewed, as one member sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Service {
    Interrupted,
    /// This other member leads.
    Elsewhere(u64),
    /// This member leads, and is sampled again within that time. It writes no notes if a member may misread them.
    Here {
        me: u64,
        valid_for: Duration,
        may_note: bool,
    },
}

/// The periods in which one leader served without interruption, as this member has seen them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Periods {
    pub(super) current: Option<(u64, Instant)>,
    pub(super) previous: Duration,
}

impl Periods {
    /// Takes in a sample.
    pub(crate) fn sample(&mut self, lessor: &mut Lessor, service: Service, now: Instant) {
        if planted::is(Bug::LeasesAgeUnserved) || planted::is(Bug::ExpiryUnconfirmed) {
            return;
        }
        let leader = match service {
            Service::Interrupted => None,
            Service::Elsewhere(leader) | Service::Here { me: leader, .. } => Some(leader),
        };
        let is_new = self.enter(leader, now);
        match service {
            Service::Here { valid_for, may_note, .. } => {
                if is_new {
                    lessor.resume(now, if may_note { self.previous } else { Duration::MAX });
                }
                lessor.age_for(now, valid_for);
            }
            // The clock also runs from the start of the process until its first limit.
            _ if is_new || lessor.is_ageing(now) => lessor.age_for(now, Duration::ZERO),
            _ => {}
        }
    }

    /// The process was paused after the sample at `last`.
    pub(crate) fn paused(&mut self, last: Instant) {
        self.enter(None, last);
    }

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
