//! The pods that wait for a node, in the active, back-off and unschedulable queues.
//!
//! A pod is in exactly one [`Place`]. It is not tried again while the report of its last attempt is being written, and a wake-up
//! during that time takes effect afterwards. The queue holds one entry for each pending pod and nothing else.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_cause::{self as cause, Cause, Triggers};
use fairlead_client::cache::Key;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::bind::Abort;
use crate::cache::PendingPod;
use crate::plugin::Trigger;
use crate::profile::Profile;
use crate::report::Status;

/// A time, and a number that makes it unique.
type Ticket = (Instant, u64);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timings {
    pub(crate) backoff_first: Duration,
    pub(crate) backoff_max: Duration,
    /// How long a pod waits without any relevant event before it is tried again.
    pub(crate) waiting_max: Duration,
}

#[derive(Debug)]
pub(crate) enum Place {
    Active(Reverse<i64>, u64),
    /// Was unschedulable and has been woken. It may leave early when no pod is active.
    Backoff(Ticket),
    /// Failed with an error, and waits out its back-off in any case.
    Penalty(Ticket),
    /// Waits for one of the triggers.
    Waiting {
        triggers: u8,
        ticket: Ticket,
        is_gated: bool,
    },
    /// In a cycle, or due again as soon as its report is written.
    InFlight,
    /// Counts on its node. Only its own event or a binding known to have failed ends that.
    Assumed {
        abort: Abort,
        is_acknowledged: bool,
    },
}

pub(crate) struct Entry {
    pub(crate) pod: PendingPod,
    pub(crate) profile: Arc<Profile>,
    pub(crate) rank: i64,
    pub(crate) place: Place,
    pub(crate) attempts: u32,
    pub(crate) first_attempt: Option<Instant>,
    /// The set of plugins that rejected it last.
    pub(crate) rejected_by: u64,
    /// What was last written to its status. The watch may not show that yet.
    pub(crate) reported: Option<Status>,
    pub(crate) is_reporting: bool,
    backoff_until: Instant,
    had_error: bool,
    added: Instant,
    /// The revisions that added and woke the pod.
    causes: Triggers,
}

impl Entry {
    /// The cause of the writes after an attempt that began at `started` and has just come to its `decision`.
    pub(crate) fn cause(&self, started: Instant, decision: &str) -> Cause {
        let cause = Cause::new("scheduler", self.causes.clone());
        cause.step("queue", if self.attempts > 1 { "after a failed attempt" } else { "" }, self.added, Some(started));
        cause.step("decision", decision, started, Some(Instant::now()));
        cause
    }
}

pub(crate) struct Queue {
    timings: Timings,
    entries: FxHashMap<Key, Entry>,
    active: BTreeMap<(Reverse<i64>, u64), Key>,
    backoff: BTreeMap<Ticket, Key>,
    penalty: BTreeMap<Ticket, Key>,
    /// By trigger bits, so that an event visits only pods that it may concern.
    waiting: BTreeMap<u8, BTreeMap<Ticket, Key>>,
    gated: usize,
    assumed: usize,
    sequence: u64,
}

impl Queue {
    pub(crate) fn new(timings: Timings) -> Queue {
        Queue {
            timings,
            entries: FxHashMap::default(),
            active: BTreeMap::new(),
            backoff: BTreeMap::new(),
            penalty: BTreeMap::new(),
            waiting: BTreeMap::new(),
            gated: 0,
            assumed: 0,
            sequence: 0,
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Entry> {
        self.entries.get_mut(key)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    /// The pods in each of upstream's queues.
    pub(crate) fn lengths(&self) -> [(&'static str, usize); 4] {
        let waiting: usize = self.waiting.values().map(BTreeMap::len).sum();
        let backoff = self.backoff.len() + self.penalty.len();
        [
            ("active", self.active.len()),
            ("backoff", backoff),
            ("unschedulable", waiting - self.gated),
            ("gated", self.gated),
        ]
    }

    pub(crate) fn assumed(&self) -> usize {
        self.assumed
    }

    pub(crate) fn add(&mut self, pod: PendingPod, profile: Arc<Profile>, rank: i64) {
        let key = pod.info.key.clone();
        let entry = Entry {
            added: Instant::now(),
            causes: cause::Trigger::new(pod.object.resource_version()).into(),
            pod,
            profile,
            rank,
            place: Place::InFlight,
            attempts: 0,
            first_attempt: None,
            rejected_by: 0,
            reported: None,
            is_reporting: false,
            backoff_until: Instant::now(),
            had_error: false,
        };
        self.entries.insert(key.clone(), entry);
        self.enqueue(&key);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        if let Some(Place::Assumed { abort, .. }) = self.relocate(key, Place::InFlight) {
            abort.try_abort();
        }
        self.entries.remove(key);
    }

    /// The next pod to try.
    pub(crate) fn pop(&mut self) -> Option<Key> {
        let key = self.active.values().next().or_else(|| self.backoff.values().next())?.clone();
        self.relocate(&key, Place::InFlight);
        Some(key)
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.active.is_empty() || !self.backoff.is_empty()
    }

    pub(crate) fn assume(&mut self, key: &Key, abort: Abort) {
        self.relocate(key, Place::Assumed { abort, is_acknowledged: false });
    }

    /// Lets a pod wait for a change that concerns the plugins that rejected it.
    pub(crate) fn park(&mut self, key: &Key, rejected_by: u64, is_gated: bool) {
        if !is_gated {
            self.start_backoff(key, false);
        }
        let ticket = self.ticket(Instant::now() + self.timings.waiting_max);
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.rejected_by = rejected_by;
        let triggers = entry.profile.triggers(rejected_by);
        self.relocate(key, Place::Waiting { triggers, ticket, is_gated });
    }

    /// Holds a pod whose attempt failed with an error until [`Queue::reported`].
    pub(crate) fn fail(&mut self, key: &Key) {
        self.start_backoff(key, true);
        self.relocate(key, Place::InFlight);
    }

    /// The report of the last attempt is written, or was not needed.
    pub(crate) fn reported(&mut self, key: &Key) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.is_reporting = false;
        if matches!(entry.place, Place::InFlight) {
            self.enqueue(key);
        }
    }

    /// Ends a pod's wait. Returns whether it was waiting.
    pub(crate) fn wake(&mut self, key: &Key) -> bool {
        let is_waiting = self.get(key).is_some_and(|entry| matches!(entry.place, Place::Waiting { .. }));
        if is_waiting {
            if let Some((entry, trigger)) = self.entries.get_mut(key).zip(cause::Trigger::current()) {
                entry.causes.add(trigger);
            }
            self.enqueue(key);
        }
        is_waiting
    }

    /// Ends a pod's wait, but makes it sit out a whole back-off.
    pub(crate) fn wake_after_backoff(&mut self, key: &Key) {
        if self.get(key).is_some_and(|entry| matches!(entry.place, Place::Waiting { .. })) {
            self.start_backoff(key, true);
            self.enqueue(key);
        }
    }

    pub(crate) fn waiting_for(&self, trigger: Trigger) -> impl Iterator<Item = &Entry> {
        let groups = self.waiting.iter().filter(move |(triggers, _)| **triggers & (1 << trigger as u8) != 0);
        groups.flat_map(|(_, keys)| keys.values()).filter_map(|key| self.entries.get(key))
    }

    /// When [`Queue::flush`] has something to do.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.earliest().map(|(ticket, _)| ticket.0)
    }

    /// Activates the pods whose time has come.
    pub(crate) fn flush(&mut self) {
        let now = Instant::now();
        while let Some(key) = self.earliest().filter(|(ticket, _)| ticket.0 <= now).map(|(_, key)| key.clone()) {
            self.enqueue(&key);
        }
    }

    fn earliest(&self) -> Option<(&Ticket, &Key)> {
        self.waiting.values().chain([&self.backoff, &self.penalty]).filter_map(BTreeMap::first_key_value).min()
    }

    fn start_backoff(&mut self, key: &Key, had_error: bool) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        let factor = 2_u32.saturating_pow(entry.attempts.saturating_sub(1));
        entry.backoff_until =
            Instant::now() + self.timings.backoff_first.saturating_mul(factor).min(self.timings.backoff_max);
        entry.had_error = had_error;
    }

    fn enqueue(&mut self, key: &Key) {
        let Some(&Entry { rank, is_reporting, backoff_until, had_error, .. }) = self.entries.get(key) else { return };
        let ticket = self.ticket(backoff_until);
        let place = match (is_reporting, backoff_until > Instant::now(), had_error) {
            (true, ..) => Place::InFlight,
            (_, false, _) => Place::Active(Reverse(rank), ticket.1),
            (_, _, false) => Place::Backoff(ticket),
            (_, _, true) => Place::Penalty(ticket),
        };
        self.relocate(key, place);
    }

    fn ticket(&mut self, time: Instant) -> Ticket {
        self.sequence += 1;
        (time, self.sequence)
    }

    /// Returns the previous place.
    fn relocate(&mut self, key: &Key, place: Place) -> Option<Place> {
        let entry = self.entries.get_mut(key)?;
        let old = std::mem::replace(&mut entry.place, place);
        match &old {
            Place::Active(rank, sequence) => drop(self.active.remove(&(*rank, *sequence))),
            Place::Backoff(ticket) => drop(self.backoff.remove(ticket)),
            Place::Penalty(ticket) => drop(self.penalty.remove(ticket)),
            Place::Waiting { triggers, ticket, is_gated } => {
                self.waiting.entry(*triggers).or_default().remove(ticket);
                self.gated -= usize::from(*is_gated);
            }
            Place::InFlight => {}
            Place::Assumed { .. } => self.assumed -= 1,
        }
        match &entry.place {
            Place::Active(rank, sequence) => drop(self.active.insert((*rank, *sequence), key.clone())),
            Place::Backoff(ticket) => drop(self.backoff.insert(*ticket, key.clone())),
            Place::Penalty(ticket) => drop(self.penalty.insert(*ticket, key.clone())),
            Place::Waiting { triggers, ticket, is_gated } => {
                self.waiting.entry(*triggers).or_default().insert(*ticket, key.clone());
                self.gated += usize::from(*is_gated);
            }
            Place::InFlight => {}
            Place::Assumed { .. } => self.assumed += 1,
        }
        Some(old)
    }
}
