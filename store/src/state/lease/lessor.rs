//! The lessor: which leases there are, and, on the leader, when each of them ends.
//!
//! ```text
//!   replicated, the same on every member:  id → granted TTL, remaining TTL at the last checkpoint
//!   the leader's own, from promote to demote:  when it expires, when it is checkpointed, whether its end is proposed
//! ```
//! Promises: a lease does not expire before its TTL has passed since the last renewal that was answered, on any leader: a
//! new one starts every lease anew (or with the checkpointed rest, which a renewal clears first) and adds the time of an
//! election. A lease whose end was reached is never renewed again within the term; it waits for its end to be applied.
//! Leases age by a [`Clock`] that stops while they cannot be renewed, and start anew when they can again.
//! Does not: know keys (`mvcc` does), prove leadership, propose. Pure: time is an argument; the one signal that leaves is
//! [`Lessor::sooner`]. Source: etcd `server/lease/lessor.go`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, RwLock};
use tokio::time::Instant;

use super::clock::Clock;
use super::idle::{self, Idle};
use super::record::Record;
use crate::base::planted::{self, Bug};

/// Leases with more than this left are checkpointed this often. Source: etcd `server/lease/lessor.go`.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Clone, Debug, Default)]
struct Lease {
    granted: i64,
    /// At the last checkpoint; 0 none.
    remaining: i64,
    idle: Idle,
    /// Leader only. Before promotion: when the last renewal runs out.
    expiry: Option<Instant>,
    /// Leader only: when its last renewal here runs out.
    renewed_until: Option<Instant>,
    /// Leader only, while it is written as idle: its expiry without the extension.
    idle_until: Option<Instant>,
    /// Leader only: when it is checkpointed next.
    checkpoint: Option<Instant>,
    /// Leader only: a checkpoint of it was proposed, and no cleared one has been applied since.
    checkpoint_proposed: bool,
    /// Leader only: where it stands in the queue of expiries.
    queued: Option<Instant>,
    /// Leader only: its end was reached, and is being proposed.
    ending: bool,
}

/// All leases.
#[derive(Debug, Default)]
pub struct Lessor {
    leases: HashMap<i64, Lease>,
    leading: bool,
    /// Every lease by when its end is to be proposed. Empty unless leading.
    expiries: BTreeSet<(Instant, i64)>,
    checkpoints: BTreeSet<(Instant, i64)>,
    /// The renewed leases whose note is still to be removed.
    outdated_notes: BTreeSet<i64>,
    sooner: Arc<Notify>,
    settled: Arc<Notify>,
    /// All instants here and in the leases are its readings.
    clock: Clock,
    /// When the leases last started anew, and with which extension.
    restarted: Option<(Instant, Duration)>,
    /// For how long leases had aged without interruption before that.
    previous_period: Option<Duration>,
    checkpointing: Arc<RwLock<()>>,
}

/// A lease renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewed {
    /// Its TTL, seconds.
    pub ttl: i64,
    /// A checkpoint of less than that is, or may become, part of the state: it must be cleared by an entry, applied, before
    /// the renewal is answered, or the next leader may not honour it.
    pub clears_checkpoint: bool,
}

impl Lessor {
    /// No leases.
    #[must_use]
    pub fn new() -> Lessor {
        Lessor::default()
    }

    /// Notified when there may be something to do sooner than was expected.
    #[must_use]
    pub(crate) fn sooner(&self) -> Arc<Notify> {
        Arc::clone(&self.sooner)
    }

    /// Notified when a lease whose end was reached may be gone, or may live on: whoever waits has to look.
    #[must_use]
    pub(crate) fn settled(&self) -> Arc<Notify> {
        Arc::clone(&self.settled)
    }

    /// Locked for writing from [`Lessor::due_checkpoints`] until these are applied or never will be.
    pub(crate) fn checkpointing(&self) -> Arc<RwLock<()>> {
        Arc::clone(&self.checkpointing)
    }

    /// Leases age for `time` from now, and then stop.
    pub(crate) fn age_for(&mut self, now: Instant, time: Duration) {
        if !self.is_ageing(now) {
            self.sooner.notify_one();
        }
        self.clock.run_for(now, time);
    }

    /// While this is false, no lease reaches its end.
    pub(crate) fn is_ageing(&self, now: Instant) -> bool {
        self.clock.is_running(now)
    }

    /// Renewals are possible again, so the leases start anew, as at a promotion. Those that could not have run out within
    /// `previous_period`, the last time of service, are written early (`idle`): further interruptions must not keep them for ever.
    pub(crate) fn resume(&mut self, now: Instant, previous_period: Duration) {
        self.previous_period = Some(previous_period);
        if let Some((_, extension)) = self.restarted {
            self.restart(self.clock.read(now), extension);
        }
    }

    /// Replaces all leases by those of the state. Nothing expires until the next promotion.
    pub fn load(&mut self, records: impl IntoIterator<Item = Record>) {
        self.demote();
        self.leases = records.into_iter().map(|r| (r.id, Lease::new(r.granted, r.remaining))).collect();
    }

    /// Adds a lease. `false`: the id is taken.
    pub fn grant(&mut self, id: i64, ttl: i64, now: Instant) -> bool {
        if self.leases.contains_key(&id) {
            return false;
        }
        self.leases.insert(id, Lease::new(ttl, 0));
        if self.leading {
            let now = self.clock.read(now);
            self.schedule(id, now + seconds(ttl), now);
            self.sooner.notify_one();
        }
        true
    }

    /// Removes a lease. `false`: there is none.
    pub fn revoke(&mut self, id: i64) -> bool {
        self.unschedule(id);
        self.outdated_notes.remove(&id);
        let removed = self.leases.remove(&id).is_some();
        self.settled.notify_waiters();
        removed
    }

    /// Whether there is such a lease.
    #[must_use]
    pub fn exists(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Every lease, by expiry where it is known, then by what is left, then by id.
    #[must_use]
    pub(crate) fn ids_by_expiry(&self) -> Vec<i64> {
        let mut all: Vec<_> = self.leases.iter().map(|(id, l)| (l.expiry.is_none(), l.expiry, l.left(), *id)).collect();
        all.sort_unstable();
        all.into_iter().map(|(.., id)| id).collect()
    }

    /// A checkpoint was applied: seconds left, 0 clears. The granted TTL, or `None`: no such lease.
    pub(crate) fn checkpointed(&mut self, id: i64, remaining: i64) -> Option<i64> {
        let lease = self.leases.get_mut(&id)?;
        lease.remaining = remaining.clamp(0, lease.granted);
        lease.idle.applied(remaining);
        let granted = lease.granted;
        if remaining == 0 {
            lease.checkpoint_proposed &= self.checkpointing.try_read().is_err();
            // An earlier leader's renewal, which was not applied here when the lease started from its checkpoint.
            if let Some((at, extension)) = self.restarted.filter(|_| lease.renewed_until.is_none() && !lease.ending) {
                let given = at + seconds(granted) + extension;
                let expiry = lease.expiry.map_or(given, |expiry| expiry.max(given));
                lease.idle_until = None;
                self.schedule(id, expiry, at);
            }
        }
        Some(granted)
    }

    /// Leadership was gained: every lease gets its full TTL, or what a checkpoint has left of it, and `extension`.
    pub fn promote(&mut self, now: Instant, extension: Duration) {
        // What was renewed here after the election and before this call keeps that.
        let renewed: Vec<Option<Instant>> = self.leases.values().map(|lease| lease.renewed_until).collect();
        let outdated_notes = std::mem::take(&mut self.outdated_notes);
        self.demote();
        self.outdated_notes = outdated_notes;
        self.leases.values_mut().zip(renewed).for_each(|(lease, until)| lease.renewed_until = until);
        self.leading = true;
        self.restart(self.clock.read(now), extension);
    }

    /// A lease whose end is proposed stays as it is: within the term, that entry can still be applied.
    fn restart(&mut self, now: Instant, extension: Duration) {
        self.restarted = Some((now, extension));
        let mut expiries = Vec::with_capacity(self.leases.len());
        for (id, lease) in self.leases.iter_mut().filter(|(_, lease)| !lease.ending) {
            let (left, renewed) = (seconds(lease.left()), lease.renewed_until.unwrap_or(now));
            // No checkpoint is lower than this one, so it has to run out within one short term.
            let given = if lease.remaining == 1 { left.max(extension) } else { left + extension };
            let is_hurried = self.previous_period.is_some_and(|period| period <= given);
            lease.idle_until = is_hurried.then(|| renewed.max(now + left));
            lease.idle.restart();
            expiries.push((*id, renewed.max(now + given)));
        }
        for (id, expiry) in expiries {
            self.schedule(id, expiry, now);
        }
        self.settled.notify_waiters();
        self.sooner.notify_one();
    }

    /// Leadership was lost: nothing expires here.
    pub(crate) fn demote(&mut self) {
        self.leading = false;
        self.restarted = None;
        self.expiries.clear();
        self.checkpoints.clear();
        self.outdated_notes.clear();
        for lease in self.leases.values_mut() {
            *lease = Lease { idle: lease.idle.replicated(), ..Lease::new(lease.granted, lease.remaining) };
        }
        self.settled.notify_waiters();
    }

    /// Whether there is such a lease and its end was reached. It is not gone before that is applied: another leader lets it live.
    #[must_use]
    pub(crate) fn is_ending(&self, id: i64, now: Instant) -> bool {
        let past = |expiry| self.leading && self.is_ageing(now) && expiry <= self.clock.read(now);
        self.leases.get(&id).is_some_and(|lease| lease.ending || lease.expiry.is_some_and(past))
    }

    /// Extends a lease by its TTL, after leadership was proved. `None`: there is none, or its end was reached.
    pub fn renew(&mut self, id: i64, now: Instant) -> Option<Renewed> {
        if self.is_ending(id, now) {
            return None;
        }
        let (leading, now) = (self.leading, self.clock.read(now));
        let lease = self.leases.get_mut(&id)?;
        let ttl = lease.granted;
        let has_checkpoint = lease.remaining != 0 || lease.checkpoint_proposed;
        let clears_checkpoint = has_checkpoint && !planted::is(Bug::RenewalKeepsCheckpoint);
        if lease.idle.renewed() && !has_checkpoint {
            self.outdated_notes.insert(id);
            self.sooner.notify_one();
        }
        // A new leader's extension is not taken back.
        let expiry = lease.expiry.map_or(now + seconds(ttl), |expiry| expiry.max(now + seconds(ttl)));
        (lease.renewed_until, lease.idle_until) = (Some(now + seconds(ttl)), None);
        if leading {
            self.schedule(id, expiry, now);
        } else {
            lease.expiry = Some(expiry);
        }
        Some(Renewed { ttl, clears_checkpoint })
    }

    /// Seconds left and granted; 0 left while its end is being applied. `None`: there is no such lease.
    #[must_use]
    pub fn remaining(&self, id: i64, now: Instant) -> Option<(i64, i64)> {
        let lease = self.leases.get(&id)?;
        let left = match lease.expiry {
            _ if lease.ending => 0,
            Some(expiry) => whole_seconds(expiry.saturating_duration_since(self.clock.read(now))),
            None => lease.left(),
        };
        Some((left, lease.granted))
    }

    /// Up to `max` leases whose end is reached, those first that reached it first. They are not given again, and not
    /// renewed, unless [`Lessor::not_ended`] puts them back.
    pub(crate) fn expired(&mut self, now: Instant, max: usize) -> Vec<i64> {
        let (max, now) = (if self.is_ageing(now) { max } else { 0 }, self.clock.read(now));
        let ids: Vec<i64> = self.expiries.range(..=(now, i64::MAX)).take(max).map(|(_, id)| *id).collect();
        for id in &ids {
            self.unschedule(*id);
            self.leases.get_mut(id).expect("a queued lease exists").ending = true;
        }
        ids
    }

    /// The end of a lease could not be proposed, or nobody knows: it is given again at `retry`.
    pub(crate) fn not_ended(&mut self, id: i64, retry: Instant) {
        let retry = self.clock.read(retry);
        if let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.ending && lease.queued.is_none()) {
            lease.queued = Some(retry);
            self.expiries.insert((retry, id));
        }
    }

    /// When the next lease expires.
    #[must_use]
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.expiries.first().map(|(expiry, _)| self.clock.real(*expiry))
    }

    /// When the next lease is to be checkpointed.
    #[must_use]
    pub(crate) fn next_checkpoint(&self) -> Option<Instant> {
        let restarted = self.restarted.filter(|_| !self.outdated_notes.is_empty()).map(|(at, _)| at);
        restarted.or(self.checkpoints.first().map(|(due, _)| *due)).map(|due| self.clock.real(due))
    }

    /// When there is next something to do.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.next_expiry().into_iter().chain(self.next_checkpoint()).min()
    }

    /// Up to `max` leases to checkpoint now, with the seconds left of them. What a renewal from here on clears has to come
    /// after them in the log.
    pub(crate) fn due_checkpoints(&mut self, now: Instant, max: usize) -> Vec<(i64, i64)> {
        let now = self.clock.read(now);
        let mut due: Vec<_> =
            std::iter::from_fn(|| self.outdated_notes.pop_first()).take(max).map(|id| (id, 0)).collect();
        let ids = self.checkpoints.range(..=(now, i64::MAX)).take(max - due.len());
        let ids: Vec<i64> = ids.map(|(_, id)| *id).collect();
        let age = self.restarted.map_or(Duration::ZERO, |(at, _)| now - at);
        for id in ids {
            let expiry = self.leases[&id].expiry.expect("what is scheduled has an expiry");
            self.schedule(id, expiry, now);
            let lease = self.leases.get_mut(&id).expect("a scheduled lease exists");
            let is_unbound = lease.idle_until.is_some() && lease.remaining == 0 && !lease.checkpoint_proposed;
            if is_unbound
                && age < CHECKPOINT_INTERVAL
                && let Some(note) = lease.idle.note(age, lease.granted)
            {
                due.push((id, note));
                continue;
            }
            let remaining = whole_seconds(lease.idle_until.unwrap_or(expiry).saturating_duration_since(now));
            // A lease that has an extension may still have more than its TTL.
            if remaining > 0 && remaining < lease.granted {
                lease.checkpoint_proposed = true;
                due.push((id, remaining));
            }
        }
        due
    }

    /// Sets when a lease that exists expires, and from it when it is checkpointed.
    fn schedule(&mut self, id: i64, expiry: Instant, now: Instant) {
        self.unschedule(id);
        let lease = self.leases.get_mut(&id).expect("the caller has seen it");
        (lease.expiry, lease.queued) = (Some(expiry), Some(expiry));
        self.expiries.insert((expiry, id));
        let due = match lease.idle_until.zip(self.restarted) {
            Some((until, (at, _))) => {
                let step = idle::step(now - at, self.previous_period.unwrap_or_default(), lease.granted);
                // Counted from the restart, so that delays do not add up.
                let due = at + Duration::from_secs((now - at).as_secs()) + step.min(CHECKPOINT_INTERVAL);
                due.min(until - idle::STEP_MIN)
            }
            None => now + CHECKPOINT_INTERVAL,
        };
        if now < due && due < expiry {
            lease.checkpoint = Some(due);
            self.checkpoints.insert((due, id));
        }
    }

    fn unschedule(&mut self, id: i64) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if let Some(queued) = lease.queued.take() {
            self.expiries.remove(&(queued, id));
        }
        if let Some(due) = lease.checkpoint.take() {
            self.checkpoints.remove(&(due, id));
        }
    }
}

impl Lease {
    fn new(granted: i64, remaining: i64) -> Lease {
        Lease { granted, remaining: remaining.max(0), idle: Idle::stored(remaining), ..Lease::default() }
    }

    /// Seconds that a new leader gives it.
    fn left(&self) -> i64 {
        if self.remaining > 0 { self.remaining } else { self.granted }
    }
}

fn seconds(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// Rounded up: a lease is not said to have nothing left before it has.
fn whole_seconds(left: Duration) -> i64 {
    let whole = left.as_secs() + u64::from(left.subsec_nanos() > 0);
    i64::try_from(whole).unwrap_or(i64::MAX)
}

#[cfg(test)]
#[path = "model_test.rs"]
mod model_test;
