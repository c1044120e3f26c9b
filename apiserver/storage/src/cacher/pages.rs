//! Lists out of the cache: its state as it is, and later pages of a state as it was, while the history reaches back that far.
//!
//! So who pages through a resource costs the store no more after the first page, and finds what readers have made of the objects
//! before. Promises: the cache is locked only while objects are found, and not while they are looked at.
//! Does not: wait, or ask the store, which is [`super::Cacher`]'s part.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::counts::Counts;
use super::watch_cache::WatchCache;
use crate::storage::{At, ContinueToken, Decoded, Error, List, ListOptions, Revision};

/// A part of a state.
pub(super) struct Range {
    revision: Revision,
    /// In key order; no more than the answer can need.
    objects: Vec<Decoded>,
    /// How many there are, those that are not needed included.
    count: usize,
    /// How many the answer may have.
    limit: usize,
}

/// States of keys that have changed since; `None` for one that was not there.
type Before<'c> = BTreeMap<&'c str, Option<&'c Decoded>>;

impl WatchCache {
    /// What a list without a token is about.
    pub(super) fn page(&self, options: &ListOptions) -> Range {
        // Where any state will do, all of it comes at once, as from upstream's.
        let limit = options.limit.filter(|_| options.at != At::Any).map_or(usize::MAX, Into::into);
        self.range(options, options.scope.as_str(), self.revision(), &Before::new(), limit)
    }

    /// What a token's page is about; `None` if that is not known here any more.
    pub(super) fn later_page(&self, options: &ListOptions, token: &ContinueToken) -> Option<Range> {
        let revision = token.revision?;
        let mut before = Before::new();
        for change in self.since(revision)?.filter(|change| options.scope.contains(change.key.as_str())) {
            // What the first change has replaced is what there was.
            before.entry(change.key.as_str()).or_insert(change.previous.as_ref());
        }
        let limit = options.limit.map_or(usize::MAX, Into::into);
        Some(self.range(options, &token.start, revision, &before, limit))
    }

    fn range(
        &self,
        options: &ListOptions,
        start: &str,
        revision: Revision,
        before: &Before<'_>,
        limit: usize,
    ) -> Range {
        let end = options.scope.end();
        // A client may have made up a token that begins behind the only object that is meant.
        let bounds = (Bound::Included(start.min(&end)), Bound::Excluded(end.as_str()));
        // A selector may pass over any number of objects before it has found enough.
        let needed = if options.predicate.is_everything() { limit } else { usize::MAX };
        let mut current = self.objects(bounds, options.predicate.node_name());
        let unchanged = current.by_ref().filter(|(key, _)| !before.contains_key(key));
        let changed = before.range::<str, _>(bounds).filter_map(|(key, object)| Some((*key, (*object)?)));
        let mut all: Vec<(&str, &Decoded)> = unchanged.take(needed).collect();
        // The rest is counted without reading its keys.
        let mut beyond = current.count();
        if let Some((last, _)) = all.last().filter(|_| beyond > 0) {
            let later = before.range::<str, _>((Bound::Excluded(*last), bounds.1));
            beyond -= later.filter(|(key, _)| self.contains(key)).count();
        }
        all.extend(changed);
        if !before.is_empty() {
            all.sort_by_key(|(key, _)| *key);
        }
        let objects = all.iter().take(needed).map(|(_, object)| Decoded::clone(object)).collect();
        Range { revision, objects, count: all.len() + beyond, limit }
    }
}

impl Range {
    /// The selected ones among them.
    pub(super) fn into_list(self, options: &ListOptions, counts: &Counts) -> Result<List, Error> {
        let Range { revision, objects, count, limit } = self;
        let (mut examined, mut selected) = (0, Vec::with_capacity(objects.len().min(limit)));
        for object in objects {
            if selected.len() == limit {
                break;
            }
            examined += 1;
            let object = object.map_err(Error::Undecodable)?;
            if options.predicate.matches(&object.attributes) {
                selected.push(object);
            }
        }
        counts.lists.add(1);
        counts.examined.add(examined);
        counts.returned.add(selected.len());
        if let Some(meter) = &counts.meter {
            meter.listed_from_cache(options.predicate.node_name().is_some(), examined, selected.len());
        }
        let left = count - examined;
        let last = selected.last().filter(|_| left > 0);
        let token = last.map(|last| ContinueToken::after(last.key.as_str(), Some(revision)).encode(&options.scope));
        let remaining = (left > 0 && options.predicate.is_everything()).then_some(left);
        Ok(List { objects: selected, revision, continue_token: token, remaining })
    }
}
