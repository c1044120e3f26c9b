//! A model of one lease under any number of elections, restarts and outages, with the product's lessor and an abstract log.
//!
//! Time passes in seconds. Entries commit at any later time, and a new leader keeps any part of the uncommitted ones, and applies
//! them after it has begun. A renewal that has to wait may end without a response. States are compared by their times relative
//! to the present, so the search ends although the time has no bound.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use tokio::time::Instant;

use super::Lessor;
use crate::base::model_check::{Machine, assert_finds, assert_holds};
use crate::base::planted::Bug;
use crate::state::lease::ageing::{Periods, Service};
use crate::state::lease::{Record, expiry_counts};

const NOT_EARLY: &str = "a lease ends only after a TTL of service without an acknowledged renewal";
const NO_WAIT: &str = "a renewal that is on time does not wait for the log";
const EXPIRES: &str = "an abandoned lease expires";
const GONE: &str = "the lease expires after a checkpoint";
const WAITED: &str = "a late renewal waits for the log";

const ID: i64 = 1;
const TTL: u8 = 3;
const SECOND: Duration = Duration::from_secs(1);
/// An abandoned lease needs its TTL for the notes and again for the checkpoints, each with a second that is not written. Before
/// that, up to a TTL goes unnoted in the term of its last renewal, and in the first short term.
const ABANDONED_MAX: u8 = 4 * TTL + 2;
/// Longer times are all alike.
const SECONDS_MAX: u64 = TTL as u64 + 2;

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Entry {
    /// Of the leader's own task.
    Checkpoint(i64),
    /// Of a renewal that has waited for so many seconds of service.
    Clear(u8),
    Expiry,
    /// A checkpoint of an earlier term.
    Inherited(i64),
    /// An expiry of an earlier term, in the log under that term or sent again under this one.
    OldExpiry {
        is_resent: bool,
    },
}

/// What the properties are about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Facts {
    /// Seconds of service since the last acknowledged renewal arrived.
    served: u8,
    /// Seconds without a renewal in which each entry was committed before the next second or interruption.
    abandoned: u8,
    /// The client was late, or a leader was lost with the entry that removed a note.
    may_wait: bool,
    is_gone: bool,
    violated: Option<&'static str>,
}

#[derive(Debug)]
struct World {
    now: Instant,
    lessor: Lessor,
    periods: Periods,
    /// The remaining TTL in the lease's record.
    stored: i64,
    uncommitted: VecDeque<Entry>,
    facts: Facts,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Second,
    Renew,
    Commit,
    /// The leader has no quorum for longer than the TTL.
    Outage,
    Elect {
        keeps: usize,
        has_restarted: bool,
    },
}

impl Clone for World {
    fn clone(&self) -> World {
        let it = &self.lessor;
        let lessor = Lessor {
            leases: it.leases.clone(),
            expiries: it.expiries.clone(),
            checkpoints: it.checkpoints.clone(),
            outdated_notes: it.outdated_notes.clone(),
            clock: it.clock.clone(),
            leading: it.leading,
            restarted: it.restarted,
            previous_period: it.previous_period,
            ..Lessor::default()
        };
        World { lessor, periods: self.periods.clone(), uncommitted: self.uncommitted.clone(), ..*self }
    }
}

impl PartialEq for World {
    fn eq(&self, other: &World) -> bool {
        self.key() == other.key()
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl World {
    fn new() -> World {
        let (lessor, periods, uncommitted, facts) = Default::default();
        let mut world = World { now: Instant::now(), lessor, periods, stored: 0, uncommitted, facts };
        world.elect(0, true);
        world
    }

    fn key(&self) -> impl Hash + PartialEq + use<> {
        let (lessor, reading) = (&self.lessor, self.lessor.clock.read(self.now));
        let seconds = |time: Duration| time.as_secs().min(SECONDS_MAX);
        let relative = |at: Option<Instant>| at.map(|at| (seconds(at - reading), seconds(reading - at)));
        let lease = lessor.leases.get(&ID).map(|it| {
            let times = [it.expiry, it.renewed_until, it.idle_until, it.checkpoint, it.queued].map(relative);
            (it.remaining, it.idle, it.checkpoint_proposed, it.ending, times)
        });
        let period = self.periods.current.map(|(_, began)| seconds(self.now - began));
        let terms = (relative(lessor.restarted.map(|(at, _)| at)), period, lessor.previous_period.map(seconds));
        (lease, terms, lessor.outdated_notes.len(), self.stored, self.uncommitted.clone(), self.facts)
    }

    fn sample(&mut self, service: Service) {
        self.periods.sample(&mut self.lessor, service, self.now);
    }

    fn serve(&mut self) {
        self.sample(Service::Here { me: 1, valid_for: 2 * SECOND, may_note: true });
    }

    /// A leader proves that it leads, and has applied the earlier terms, before it renews or proposes.
    fn has_caught_up(&self) -> bool {
        !self.uncommitted.iter().any(|it| matches!(it, Entry::Inherited(_) | Entry::OldExpiry { is_resent: false }))
    }

    fn is_checkpointing(&self) -> bool {
        self.uncommitted.iter().any(|it| matches!(it, Entry::Checkpoint(_)))
    }

    /// What the leader's task proposes.
    fn work(&mut self) {
        if !self.has_caught_up() || self.facts.is_gone {
            return;
        }
        if !self.is_checkpointing() {
            let due = self.lessor.due_checkpoints(self.now, 1);
            self.uncommitted.extend(due.into_iter().map(|(_, remaining)| Entry::Checkpoint(remaining)));
        }
        self.uncommitted.extend(self.lessor.expired(self.now, 1).into_iter().map(|_| Entry::Expiry));
    }

    fn renew(&mut self) -> Option<()> {
        (self.has_caught_up() && !self.uncommitted.iter().any(|it| matches!(it, Entry::Clear(_)))).then_some(())?;
        let renewed = self.lessor.renew(ID, self.now)?;
        self.facts.abandoned = 0;
        if renewed.clears_checkpoint {
            self.facts.violated = (!self.facts.may_wait).then_some(NO_WAIT);
            self.uncommitted.push_back(Entry::Clear(0));
        } else {
            self.facts.served = 0;
        }
        Some(())
    }

    fn commit(&mut self) -> Option<()> {
        let checkpointing = self.lessor.checkpointing();
        let _in_flight = self.is_checkpointing().then(|| checkpointing.try_write());
        let remaining = match self.uncommitted.pop_front()? {
            Entry::Checkpoint(remaining) | Entry::Inherited(remaining) => remaining,
            Entry::Clear(waited) => {
                self.facts.served = waited;
                0
            }
            Entry::OldExpiry { is_resent: true } if !expiry_counts(1, 2) => return Some(()),
            Entry::Expiry | Entry::OldExpiry { .. } => {
                self.facts.violated = (self.facts.served < TTL).then_some(NOT_EARLY);
                self.facts.is_gone = true;
                return Some(());
            }
        };
        self.lessor.checkpointed(ID, remaining);
        self.stored = remaining;
        Some(())
    }

    fn elect(&mut self, keeps: usize, has_restarted: bool) {
        if !self.uncommitted.is_empty() {
            self.facts.abandoned = 0;
        }
        let lost = self.uncommitted.split_off(keeps);
        self.facts.may_wait |= lost.contains(&Entry::Checkpoint(0)) || lost.contains(&Entry::Inherited(0));
        self.facts.may_wait |= !self.lessor.outdated_notes.is_empty();
        for entry in &mut self.uncommitted {
            *entry = match *entry {
                Entry::Checkpoint(remaining) => Entry::Inherited(remaining),
                Entry::Clear(_) => Entry::Inherited(0),
                Entry::Expiry => Entry::OldExpiry { is_resent: false },
                old => old,
            };
        }
        let resent = Entry::OldExpiry { is_resent: true };
        if lost.contains(&Entry::Expiry) && !self.uncommitted.contains(&resent) {
            self.uncommitted.push_back(resent);
        }
        self.sample(Service::Interrupted);
        if has_restarted {
            self.periods = Periods::default();
        }
        self.lessor = Lessor::default();
        self.lessor.load([Record { id: ID, granted: TTL.into(), remaining: self.stored }]);
        self.lessor.promote(self.now, SECOND);
        self.serve();
    }

    fn pass_second(&mut self) {
        self.now += SECOND;
        self.serve();
        let facts = &mut self.facts;
        facts.served = TTL.min(facts.served + 1);
        facts.may_wait |= facts.served == TTL;
        facts.abandoned = if self.uncommitted.is_empty() { facts.abandoned + 1 } else { 0 };
        facts.violated = (facts.abandoned > ABANDONED_MAX).then_some(EXPIRES);
        for entry in &mut self.uncommitted {
            if let Entry::Clear(waited) = entry {
                *waited = TTL.min(*waited + 1);
            }
        }
    }
}

impl Machine for World {
    type Action = Action;

    const ALWAYS: &[&'static str] = &[NOT_EARLY, NO_WAIT, EXPIRES];
    const SOMETIMES: &[&'static str] = &[GONE, WAITED];

    fn actions(&self) -> Vec<Action> {
        if self.facts.is_gone || self.facts.violated.is_some() {
            return Vec::new();
        }
        let elect = |keeps| [false, true].map(|has_restarted| Action::Elect { keeps, has_restarted });
        let elections = (0..=self.uncommitted.len()).flat_map(elect);
        [Action::Second, Action::Renew, Action::Commit, Action::Outage].into_iter().chain(elections).collect()
    }

    fn after(mut self, action: Action) -> Option<World> {
        match action {
            Action::Second => self.pass_second(),
            Action::Renew => self.renew()?,
            Action::Commit => self.commit()?,
            Action::Outage => {
                if !self.uncommitted.is_empty() {
                    self.facts.abandoned = 0;
                }
                self.sample(Service::Interrupted);
                self.now += SECOND * (u32::from(TTL) + 2);
                self.serve();
            }
            Action::Elect { keeps, has_restarted } => self.elect(keeps, has_restarted),
        }
        self.work();
        Some(self)
    }

    fn violated(&self) -> Option<&'static str> {
        self.facts.violated
    }

    fn shows(&self, sometimes: &str) -> bool {
        match sometimes {
            GONE => self.facts.is_gone && self.stored > 0,
            _ => self.uncommitted.contains(&Entry::Clear(0)),
        }
    }
}

#[test]
fn a_lease_never_ends_early_is_renewed_without_the_disk_and_expires_if_abandoned() {
    assert_holds(World::new());
}

#[test]
fn each_planted_bug_is_found() {
    assert_finds(World::new(), Bug::RestartCheckpointsLeases, NO_WAIT);
    assert_finds(World::new(), Bug::RenewalKeepsCheckpoint, NOT_EARLY);
    assert_finds(World::new(), Bug::LeasesAgeUnserved, NOT_EARLY);
    assert_finds(World::new(), Bug::ExpiryUnconfirmed, NOT_EARLY);
}
