//! A model of request IDs: clients' attempts reach an abstract log late, often or never, while slots are evicted.
//!
//! A client may go on to its next request at any time, as after an error that came whether or not the request took effect.

use super::{Attempt, Kept, RequestId, Requests, Skipped};
use crate::base::model_check::{Machine, assert_finds, assert_holds};
use crate::base::planted::Bug;
use crate::storage::engine::Batch;

const ONCE: &str = "a request is applied at most once, and not after a later one of its slot";
const REPEATED_IS_TRUE: &str = "a repeated request gets the result of the attempt that was applied";
const REPEATED: &str = "an attempt is recognized as repeated";
const EXPIRED: &str = "an attempt has expired after an eviction";

const SLOTS: u128 = 2;
const REQUESTS_PER_SLOT: u64 = 2;
const ENTRIES: u64 = 6;

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct Clients {
    table: Requests,
    /// The index of the log's last entry.
    index: u64,
    /// Each request that was sent, by slot and sequence number, with the revision at which it was applied.
    sent: Vec<(RequestId, Option<i64>)>,
    violated: Option<&'static str>,
    shown: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// With a ticket that is so many entries old.
    Begin {
        slot: u128,
        age: u64,
    },
    Append(usize),
    Evict,
}

impl Clients {
    fn append(&mut self, request: usize) {
        let (id, applied) = self.sent[request];
        let (attempt, revision) = (Attempt::new(id, None, self.index), self.index.cast_signed());
        match self.table.skip(attempt) {
            None => {
                let is_overtaken = |(it, at): &(RequestId, Option<i64>)| {
                    it.slot == id.slot && it.sequence >= id.sequence && at.is_some()
                };
                self.violated = self.sent.iter().any(is_overtaken).then_some(ONCE);
                self.sent[request].1 = Some(revision);
                self.table.record(attempt, revision, Kept::Nothing, &mut Batch::default());
            }
            Some(Skipped::Repeated { revision, .. }) if applied == Some(revision) => self.shown = Some(REPEATED),
            Some(Skipped::Repeated { .. }) => self.violated = Some(REPEATED_IS_TRUE),
            Some(Skipped::Expired) => self.shown = (self.table.horizon > 0).then_some(EXPIRED),
        }
    }
}

impl Machine for Clients {
    type Action = Action;

    const ALWAYS: &[&'static str] = &[ONCE, REPEATED_IS_TRUE];
    const SOMETIMES: &[&'static str] = &[REPEATED, EXPIRED];

    fn actions(&self) -> Vec<Action> {
        let begin = (0..SLOTS).flat_map(|slot| [0, 1].map(|age| Action::Begin { slot, age }));
        begin.chain((0..self.sent.len()).map(Action::Append)).chain([Action::Evict]).collect()
    }

    fn after(mut self, action: Action) -> Option<Clients> {
        self.shown = None;
        match action {
            Action::Begin { slot, age } => {
                let last = self.sent.iter().map(|(id, _)| *id).rfind(|id| id.slot == slot);
                let (sequence, since) = (last.map_or(1, |id| id.sequence + 1), self.index.checked_sub(age)? + 1);
                // A client's ticket never goes back.
                (sequence <= REQUESTS_PER_SLOT && last.is_none_or(|id| id.since <= since)).then_some(())?;
                self.sent.push((RequestId { slot, sequence, since }, None));
                self.sent.sort_by_key(|(id, _)| (id.slot, id.sequence));
            }
            Action::Append(request) => {
                self.index = Some(self.index + 1).filter(|index| *index <= ENTRIES)?;
                self.append(request);
            }
            Action::Evict => {
                self.table.slots.first_key_value()?;
                self.table.evict(0, &mut Batch::default());
            }
        }
        Some(self)
    }

    fn violated(&self) -> Option<&'static str> {
        self.violated
    }

    fn shows(&self, sometimes: &str) -> bool {
        self.shown == Some(sometimes)
    }
}

#[test]
fn a_request_is_applied_at_most_once() {
    assert_holds(Clients::default());
}

#[test]
fn the_planted_bug_is_found() {
    assert_finds(Clients::default(), Bug::RequestIdForgotten, ONCE);
}
