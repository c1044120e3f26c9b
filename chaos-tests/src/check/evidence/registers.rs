//! What the registers of [`crate::history::admin`] may have held, given the changes that were sent and acknowledged.
//!
//! A change with an unknown outcome may take effect at any later time, or never.

use std::collections::{BTreeMap, BTreeSet};

use super::{Mark, Op};
use crate::history::admin::{self, FIRST_URL, PEER_URL, ROLE, VOTER, register};
use crate::history::{Answer, Line, Request};

/// One value that a register was given; `None` is absent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write<'h> {
    pub(crate) value: Option<&'h str>,
    pub(crate) invoked: Mark,
    pub(crate) acknowledged: Option<Mark>,
}

const START: Mark = Mark { at: 0, line: 0 };

/// A listing that succeeded.
pub(crate) struct Listing<'h> {
    pub(crate) op: Op<'h>,
    pub(crate) returned: Mark,
    pub(crate) shown: BTreeMap<&'h str, &'h str>,
    /// A register that it shows twice.
    pub(crate) repeated: Option<&'h str>,
}

/// The operations on registers.
#[derive(Debug)]
pub(crate) struct Registers<'h> {
    /// In the order of their invocations, with the ids of the members that were called.
    pub(crate) ops: Vec<Op<'h>>,
    /// In the order of their invocations; each list begins with the initial value.
    writes: BTreeMap<String, Vec<Write<'h>>>,
}

fn initially(value: Option<&str>) -> Vec<Write<'_>> {
    vec![Write { value, invoked: START, acknowledged: Some(START) }]
}

impl<'h> Registers<'h> {
    pub(super) fn new(ops: Vec<Op<'h>>, members: &[u64]) -> Self {
        let mut writes = BTreeMap::new();
        for member in members {
            writes.insert(register(ROLE, member), initially(Some(VOTER)));
            writes.insert(register(PEER_URL, member), initially(Some(FIRST_URL)));
        }
        for op in ops.iter().filter(|op| op.refused().is_none()) {
            for (key, value) in admin::writes(op.request) {
                let write = Write { value, invoked: op.invoked, acknowledged: op.ok().map(|(mark, _)| mark) };
                writes.entry(key.to_owned()).or_insert_with(|| initially(None)).push(write);
            }
        }
        Registers { ops, writes }
    }

    /// The registers under a prefix, without the prefix, with their writes.
    pub(crate) fn under<'r>(&'r self, prefix: &'r str) -> impl Iterator<Item = (&'r str, &'r [Write<'h>])> {
        self.writes.iter().filter_map(move |(key, writes)| Some((key.strip_prefix(prefix)?, writes.as_slice())))
    }

    /// Whether a change of a register under the prefix was sent.
    pub(crate) fn were_changed(&self, prefix: &str) -> bool {
        self.under(prefix).any(|(_, writes)| writes.len() > 1)
    }

    /// Every value that a register may have held at some moment of an operation.
    pub(crate) fn possible(&self, key: &str, op: &Op<'_>) -> BTreeSet<Option<&'h str>> {
        let Some(writes) = self.writes.get(key) else { return BTreeSet::from([None]) };
        let settled = writes.iter().filter(|write| write.acknowledged.is_some_and(|mark| mark < op.invoked));
        let newest = settled.map(|write| write.invoked).max().unwrap_or(START);
        let is_overwritten = |write: &Write<'_>| write.acknowledged.is_some_and(|mark| mark < newest);
        let candidates = writes.iter().filter(|write| write.invoked < op.shown_at() && !is_overwritten(write));
        candidates.map(|write| write.value).collect()
    }

    /// The lines of the changes of these registers, for a counter-example.
    pub(crate) fn lines<'k>(&self, keys: impl IntoIterator<Item = &'k str>, op: &Op<'_>) -> Vec<Line> {
        let writes = keys.into_iter().filter_map(|key| self.writes.get(key));
        let recent = writes.flat_map(|all| all[1..].iter().rev().filter(|write| write.invoked < op.shown_at()).take(2));
        let marks = recent.flat_map(|write| [Some(write.invoked), write.acknowledged]).flatten();
        [op.invoked.line].into_iter().chain(marks.map(|mark| mark.line)).collect()
    }

    /// The listings of a prefix that succeeded.
    pub(crate) fn listings(&self, prefix: &str) -> Vec<Listing<'h>> {
        let listing = |op: &Op<'h>| {
            let (returned, answered) = op.ok()?;
            let (Request::Range(range), Answer::Range(ranged)) = (op.request, &answered.answer) else { return None };
            let shown = ranged.kvs.iter().map(|kv| (kv.key.as_str(), kv.value.as_str())).collect();
            let repeated = ranged.kvs.windows(2).find(|pair| pair[0].key == pair[1].key).map(|pair| &*pair[0].key);
            (range.key == prefix).then_some(Listing { op: *op, returned, shown, repeated })
        };
        self.ops.iter().filter_map(listing).collect()
    }

    /// The members that the harness has added and not removed, whatever came of its calls.
    pub(crate) fn final_members(&self) -> Vec<u64> {
        let present = self.under(ROLE).filter(|(_, writes)| writes.last().is_some_and(|write| write.value.is_some()));
        let mut members: Vec<u64> = present.filter_map(|(member, _)| member.parse().ok()).collect();
        members.sort_unstable();
        members
    }
}
