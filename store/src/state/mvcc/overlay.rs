//! Overlay: what a group has changed and the engine does not show yet, key by key.
//!
//! A group is one engine batch, and a batch does not read itself. The overlay keeps every version that the group made, so that
//! a later command of the same group reads any of its revisions as if each had been written at once.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::earlier::{Earlier, List};
use super::error::Error;
use super::header_cache::{Head, HeaderCache};
use super::jumps::Jumps;
use super::key_range::KeyRange;
use super::live::{Live, Parts, Row, VisitRow};
use super::record::KeyValue;
use super::revision::Revision;
use super::view::View;
use crate::storage::engine::Direction;

/// One change of a key.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub revision: Revision,
    /// What it made of the key; `None` is a tombstone.
    pub live: Option<(Head, Bytes)>,
    /// Whether the key did not exist before it.
    pub is_creation: bool,
    /// The changes before it.
    pub earlier: Earlier,
}

impl Version {
    fn lease(&self) -> Option<i64> {
        self.live.as_ref().map(|(head, _)| head.lease).filter(|lease| *lease != 0)
    }
}

/// Key → its changes, oldest first; never empty.
#[derive(Default)]
pub(crate) struct Overlay {
    keys: BTreeMap<Bytes, Vec<Version>>,
    /// The keys that were put with each lease, with repeats. A revoke must not walk over all that a large delete has changed.
    leased: BTreeMap<i64, Vec<Bytes>>,
}

impl Overlay {
    pub(crate) fn push(&mut self, key: Bytes, version: Version) {
        if let Some(lease) = version.lease() {
            self.leased.entry(lease).or_default().push(key.clone());
        }
        self.keys.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(version);
    }

    /// The newest change of `key`, if the group has one.
    pub(crate) fn last(&self, key: &[u8]) -> Option<&Version> {
        self.keys.get(key)?.last()
    }

    /// The changed keys that are now attached to `lease`, in no order, and perhaps more than once.
    pub(crate) fn attached_to(&self, lease: i64) -> impl Iterator<Item = &Bytes> {
        let candidates = self.leased.get(&lease).into_iter().flatten();
        candidates.filter(move |key| self.last(key).and_then(Version::lease) == Some(lease))
    }

    /// Keys of `range` that the group had changed by `at`, with the newest change up to then.
    fn at(&self, range: &KeyRange, at: i64, direction: Direction) -> Changed<'_> {
        Changed { keys: self.within(range), at, direction, next: None }
    }

    fn within(&self, range: &KeyRange) -> Range<'_, Bytes, Vec<Version>> {
        let bounds: (Bound<&[u8]>, Bound<&[u8]>) = match range {
            KeyRange::One(key) => (Bound::Included(key), Bound::Included(key)),
            KeyRange::Span(from, to) => {
                (Bound::Included(from), to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(&to[..])))
            }
        };
        self.keys.range::<[u8], _>(bounds)
    }

    /// By how much the group had changed the number of keys of `range` by `at`.
    fn count_change(&self, range: &KeyRange, at: i64) -> i64 {
        let versions = self.within(range).flat_map(|(_, versions)| versions).filter(|it| it.revision.main <= at);
        versions.map(|version| i64::from(version.is_creation) - i64::from(version.live.is_none())).sum()
    }
}

/// A walk over changed keys that can be looked ahead by one.
struct Changed<'a> {
    keys: Range<'a, Bytes, Vec<Version>>,
    at: i64,
    direction: Direction,
    next: Option<(&'a Bytes, &'a Version)>,
}

impl<'a> Changed<'a> {
    fn peek(&mut self) -> Option<(&'a Bytes, &'a Version)> {
        while self.next.is_none() {
            let (key, versions) = match self.direction {
                Direction::Ascending => self.keys.next(),
                Direction::Descending => self.keys.next_back(),
            }?;
            let newest = versions.iter().rev().find(|version| version.revision.main <= self.at);
            self.next = newest.map(|version| (key, version));
        }
        self.next
    }

    /// The next one, where it comes before `key` or is `key`.
    fn next_up_to(&mut self, key: Option<&[u8]>) -> Option<(&'a Bytes, &'a Version)> {
        let (changed, _) = self.peek()?;
        let due = match (key, self.direction) {
            (None, _) => true,
            (Some(key), Direction::Ascending) => changed <= key,
            (Some(key), Direction::Descending) => changed >= key,
        };
        if due { self.next.take() } else { None }
    }
}

fn visit_version(key: &[u8], version: &Version, visit: &mut VisitRow<'_>) -> Result<ControlFlow<()>, Error> {
    match &version.live {
        Some((_, kv)) => visit(Row { key, kv, revision: version.revision, parts: Parts::All, earlier: List::UNKNOWN }),
        None => Ok(ControlFlow::Continue(())),
    }
}

/// The store as a command of a group sees it: a view of what was committed, under the group's changes.
pub(crate) struct Overlaid<'a> {
    /// What was committed before the group.
    pub below: View<'a>,
    pub overlay: &'a Overlay,
    pub headers: &'a HeaderCache,
    /// Set if the group has made a jump.
    pub jumps: Option<&'a Jumps>,
    /// The current revision, a transaction's own included once it has changed something.
    pub revision: i64,
}

impl Live for Overlaid<'_> {
    fn revision(&self) -> i64 {
        self.revision
    }

    fn compact_revision(&self) -> i64 {
        self.below.compact_revision()
    }

    fn jumps(&self) -> Result<Jumps, Error> {
        self.jumps.cloned().map_or_else(|| self.below.jumps(), Ok)
    }

    fn visit(&self, range: &KeyRange, at: i64, direction: Direction, visit: &mut VisitRow<'_>) -> Result<(), Error> {
        if range.is_empty() {
            return Ok(());
        }
        if at < self.below.revision() {
            return self.below.visit(range, at, direction, visit);
        }
        let mut changed = self.overlay.at(range, at, direction);
        let mut stopped = false;
        self.below.visit(range, self.below.revision(), direction, &mut |row| {
            let mut flow = ControlFlow::Continue(());
            let mut replaced = false;
            while flow.is_continue()
                && !replaced
                && let Some((key, version)) = changed.next_up_to(Some(row.key))
            {
                replaced = key == row.key;
                flow = visit_version(key, version, visit)?;
            }
            if flow.is_continue() && !replaced {
                flow = visit(row)?;
            }
            stopped = flow.is_break();
            Ok(flow)
        })?;
        while !stopped && let Some((key, version)) = changed.next_up_to(None) {
            stopped = visit_version(key, version, visit)?.is_break();
        }
        Ok(())
    }

    fn count(&self, range: &KeyRange, at: i64) -> Result<i64, Error> {
        if range.is_empty() {
            return Ok(0);
        }
        Ok(self.below.count(range, at.min(self.below.revision()))? + self.overlay.count_change(range, at))
    }

    fn current(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        match self.overlay.last(key) {
            Some(version) => Ok(version.live.as_ref().map(|(_, kv)| kv.clone())),
            None => self.below.current(key),
        }
    }

    fn header(&self, key: &[u8]) -> Result<Option<KeyValue<'static>>, Error> {
        let head = match (self.overlay.last(key), self.headers.peek(key)) {
            (Some(version), _) => version.live.as_ref().map(|(head, _)| head),
            (None, Some(head)) => Some(head),
            (None, None) => return self.below.header(key),
        };
        Ok(head.map(|&Head { revision, create_revision, version, lease, .. }| KeyValue {
            create_revision,
            mod_revision: revision.main,
            version,
            lease,
            ..KeyValue::default()
        }))
    }

    fn record(&self, revision: Revision) -> Result<Bytes, Error> {
        self.below.record(revision)
    }

    fn records(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        self.below.records(revisions)
    }
}
