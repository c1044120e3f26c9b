//! Stretches of a resource's history that were read back from the store, bounded in bytes.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use super::super::dispatch::Queued;
use crate::storage::{Change, Revision, Scope, WatchOptions};

/// What a segment takes without changes.
const EMPTY_BYTES: usize = 256;

/// All changes after one revision and up to another.
#[derive(Debug)]
struct Segment {
    upto: Revision,
    changes: Vec<Arc<Change>>,
    /// Positions in `changes` by key and by node, so that thousands of narrow watchers do not each scan them. `None` if an object
    /// cannot be decoded, and so may be on any node.
    index: Option<HashMap<Box<str>, Vec<usize>>>,
    bytes: usize,
}

fn index(changes: &[Arc<Change>]) -> Option<HashMap<Box<str>, Vec<usize>>> {
    let mut index: HashMap<Box<str>, Vec<usize>> = HashMap::new();
    for (position, change) in changes.iter().enumerate() {
        if let Some(Err(_)) = change.current {
            return None;
        }
        let objects = [&change.previous, &change.current].into_iter().flatten().flatten();
        for name in objects.filter_map(|object| object.attributes.node_name()).chain([change.key.as_str()]) {
            let positions = index.entry(name.into()).or_default();
            if positions.last() != Some(&position) {
                positions.push(position);
            }
        }
    }
    Some(index)
}

/// What a watcher reads next.
pub(in crate::cacher) struct Batch {
    pub(in crate::cacher) changes: VecDeque<Queued>,
    /// The watcher's position after them.
    pub(in crate::cacher) upto: Revision,
}

/// Segments that do not overlap, by the revision after which they begin.
#[derive(Debug, Default)]
pub(super) struct Segments {
    by_start: BTreeMap<Revision, Segment>,
    /// Their starts, in the order in which they were read.
    order: VecDeque<Revision>,
    bytes: usize,
}

impl Segments {
    fn after(&self, position: Revision) -> Option<&Segment> {
        let (_, segment) = self.by_start.range(..=position).next_back()?;
        (position < segment.upto).then_some(segment)
    }

    pub(super) fn covers(&self, position: Revision) -> bool {
        self.after(position).is_some()
    }

    /// The changes after `position` that may concern a watcher, as far as one segment goes.
    pub(super) fn read(&self, position: Revision, options: &WatchOptions) -> Option<Batch> {
        let segment = self.after(position)?;
        let name = match &options.scope {
            Scope::Object(key) => Some(key.as_str()),
            _ => options.predicate.node_name(),
        };
        let is_due = |change: &&Arc<Change>| change.revision > position && options.scope.contains(change.key.as_str());
        let changes = match name.zip(segment.index.as_ref()) {
            Some((name, index)) => {
                let changes = index.get(name).into_iter().flatten().map(|position| &segment.changes[*position]);
                changes.filter(is_due).map(Queued::of).collect()
            }
            None => segment.changes.iter().filter(is_due).map(Queued::of).collect(),
        };
        Some(Batch { changes, upto: segment.upto })
    }

    /// Adds the changes after `start`, which is not covered, as far as the next segment. Returns the revision that they reach.
    pub(super) fn insert(&mut self, start: Revision, upto: Revision, mut changes: Vec<Arc<Change>>) -> Revision {
        let next = self.by_start.range((Bound::Excluded(start), Bound::Unbounded)).next();
        let upto = next.map_or(upto, |(next, _)| upto.min(*next));
        changes.retain(|change| change.revision <= upto);
        let bytes = EMPTY_BYTES + changes.iter().map(|change| change.bytes()).sum::<usize>();
        self.by_start.insert(start, Segment { upto, index: index(&changes), changes, bytes });
        self.order.push_back(start);
        self.bytes += bytes;
        upto
    }

    /// Drops the segments that were read first, but never the last one.
    pub(super) fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && self.order.len() > 1 {
            let oldest = self.order.pop_front().and_then(|start| self.by_start.remove(&start));
            self.bytes -= oldest.map_or(0, |segment| segment.bytes);
        }
    }
}
