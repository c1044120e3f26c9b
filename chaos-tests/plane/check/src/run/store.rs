//! The store's timeline: every version of every object, and the call that wrote it.
//!
//! A restore starts a new epoch, which inherits the versions up to the backup. The observer reports a change some time
//! after it happened, so each version has two bounds: it was committed after `not_before` and before `known`.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Change, Event, History, Item, Key, Object, Verb};

use super::{Call, CalmPeriods, Selector, ms, pod_facts};

/// Resource, namespace and name.
pub(crate) type KeyRef<'a> = (&'a str, &'a str, &'a str);

pub(crate) fn key_ref(key: &Key) -> KeyRef<'_> {
    (&key.resource, &key.namespace, &key.name)
}

pub(crate) fn item_key<'a>(resource: &'a str, item: &'a Item) -> KeyRef<'a> {
    (resource, &item.namespace, &item.name)
}

#[derive(Clone)]
pub(crate) struct Version<'h> {
    pub(crate) revision: u64,
    pub(crate) pos: usize,
    pub(crate) at: u64,
    pub(crate) deleted: bool,
    /// The new state, or the last state of a deleted object.
    pub(crate) object: &'h Object,
    /// The state that it replaces.
    pub(crate) old: Option<&'h Object>,
    prev: Option<usize>,
    next: Option<usize>,
    pub(super) writer: Option<usize>,
    /// A position after which this revision was certainly committed.
    pub(crate) known: usize,
    /// A position before which this revision was certainly not committed.
    pub(crate) not_before: usize,
    /// False if it is inherited, or made while the cluster recovers from a restore.
    pub(crate) is_checked: bool,
}

impl Version<'_> {
    pub(crate) fn is_create(&self) -> bool {
        self.old.is_none() && !self.deleted
    }

    /// Whether it removes an object that was not terminating, or makes it terminate.
    pub(crate) fn begins_deletion(&self) -> bool {
        self.old.is_some_and(|old| old.deleted_at.is_none()) && (self.deleted || self.object.deleted_at.is_some())
    }

    /// Whether it assigns a pod to a node.
    pub(crate) fn is_binding(&self) -> bool {
        let is_bound = |object| pod_facts(object).map(|pod| !pod.node.is_empty());
        self.old.and_then(is_bound) == Some(false) && is_bound(self.object) == Some(true)
    }

    pub(crate) fn is_selected(&self, selector: &Selector<'_>) -> bool {
        !self.deleted && selector.matches(self.object)
    }

    /// Whether a watch with this selector has an event for it.
    pub(crate) fn concerns(&self, selector: &Selector<'_>) -> bool {
        self.is_selected(selector) || self.old.is_some_and(|old| selector.matches(old))
    }
}

#[derive(Default)]
pub(crate) struct Epoch<'h> {
    /// Its positions are `start..end`.
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) start_at: u64,
    pub(crate) end_at: u64,
    /// When the time to recover from the restore is over.
    pub(crate) stable_at: u64,
    /// The revision of the backup that it starts from.
    pub(crate) backup: u64,
    /// Every change that was committed before this position is in `versions`.
    pub(crate) complete_before: usize,
    pub(crate) versions: Vec<Version<'h>>,
    by_key: HashMap<KeyRef<'h>, Vec<usize>>,
    by_resource: HashMap<&'h str, Vec<usize>>,
}

impl<'h> Epoch<'h> {
    fn push(&mut self, mut version: Version<'h>) {
        let index = self.versions.len();
        let key = &version.object.key;
        let of_key = self.by_key.entry(key_ref(key)).or_default();
        (version.prev, version.next) = (of_key.last().copied(), None);
        of_key.push(index);
        self.by_resource.entry(&key.resource).or_default().push(index);
        if let Some(prev) = version.prev.map(|prev| &mut self.versions[prev]) {
            prev.next = Some(index);
            version.old = (!prev.deleted).then_some(prev.object);
        }
        if version.deleted {
            version.object = version.old.unwrap_or(version.object);
        }
        self.versions.push(version);
    }

    fn observe(&mut self, pos: usize, at: u64, change: &'h Change) {
        let Change { revision, deleted, ref object } = *change;
        // Coverage reports revisions out of order.
        if revision >= self.last_revision() {
            let old = None;
            let prev = None;
            let next = None;
            let writer = None;
            let is_checked = at >= self.stable_at;
            let known = pos;
            let not_before = 0;
            self.push(Version {
                revision,
                pos,
                at,
                deleted,
                object,
                old,
                prev,
                next,
                writer,
                known,
                not_before,
                is_checked,
            });
        }
    }

    pub(crate) fn last_revision(&self) -> u64 {
        self.versions.last().map_or(0, |version| version.revision)
    }

    /// Whether the timeline can refute a record at `pos` that mentions a revision.
    pub(crate) fn covers(&self, revision: u64, pos: usize) -> bool {
        revision <= self.last_revision() || pos < self.complete_before
    }

    /// Whether any object of a resource was ever stored.
    pub(crate) fn stores(&self, resource: &str) -> bool {
        self.by_resource.contains_key(resource)
    }

    pub(crate) fn prev(&self, version: &Version<'_>) -> Option<&Version<'h>> {
        version.prev.map(|index| &self.versions[index])
    }

    pub(crate) fn next(&self, version: &Version<'_>) -> Option<&Version<'h>> {
        version.next.map(|index| &self.versions[index])
    }

    /// A version and the earlier ones of the same object, newest first.
    pub(crate) fn back_from<'a>(&'a self, version: &'a Version<'h>) -> impl Iterator<Item = &'a Version<'h>> {
        std::iter::successors(Some(version), |it| it.old.and(self.prev(it)))
    }

    /// The later versions of the same key, oldest first.
    pub(crate) fn after<'a>(&'a self, version: &Version<'_>) -> impl Iterator<Item = &'a Version<'h>> + use<'a, 'h> {
        std::iter::successors(self.next(version), |it| self.next(it))
    }

    fn indexes(&self, key: KeyRef<'_>, is_before: impl Fn(&Version<'_>) -> bool) -> (Option<usize>, Option<usize>) {
        let by_key: &HashMap<KeyRef<'_>, Vec<usize>> = &self.by_key;
        let Some(all) = by_key.get(&key) else { return (None, None) };
        let split = all.partition_point(|&index| is_before(&self.versions[index]));
        (all[..split].last().copied(), all.get(split).copied())
    }

    /// The latest version of a key at a revision, which may be its deletion.
    pub(crate) fn version_at(&self, key: KeyRef<'_>, revision: u64) -> Option<&Version<'h>> {
        self.indexes(key, |it| it.revision <= revision).0.map(|index| &self.versions[index])
    }

    /// The version that an item is a copy of.
    pub(crate) fn find(&self, resource: &str, item: &Item) -> Option<&Version<'h>> {
        let version = self.version_at(item_key(resource, item), item.rv)?;
        (version.revision == item.rv && version.object.uid == item.uid).then_some(version)
    }

    /// The versions of a resource after a revision.
    pub(crate) fn since<'a>(
        &'a self,
        resource: &str,
        revision: u64,
    ) -> impl Iterator<Item = &'a Version<'h>> + use<'a, 'h> {
        let all = self.by_resource.get(resource).map_or(&[][..], Vec::as_slice);
        let later = &all[all.partition_point(|&index| self.versions[index].revision <= revision)..];
        later.iter().map(|&index| &self.versions[index])
    }

    /// The highest revision that was certainly committed before a position.
    pub(crate) fn floor(&self, pos: usize) -> u64 {
        self.versions[..self.versions.partition_point(|it| it.known < pos)].last().map_or(0, |it| it.revision)
    }

    /// The states that a key may have had between two positions, oldest first. `None` is a key that was never written.
    pub(crate) fn states(&self, key: KeyRef<'_>, from: usize, to: usize) -> Vec<Option<&Version<'h>>> {
        let (current, next) = self.indexes(key, |it| it.known < from);
        let later = std::iter::successors(next.map(|index| &self.versions[index]), |it| self.next(it));
        let current = current.map(|index| &self.versions[index]);
        [current].into_iter().chain(later.take_while(|it| it.not_before < to).map(Some)).collect()
    }

    /// Whether a revision was certainly not committed before a position.
    pub(crate) fn is_future(&self, revision: u64, pos: usize) -> bool {
        self.versions[..self.versions.partition_point(|it| it.revision <= revision)]
            .last()
            .is_some_and(|it| it.not_before > pos)
    }

    /// Whether a version may have been deleted or deselected before a position.
    pub(crate) fn may_have_left(&self, version: &Version<'_>, selector: &Selector<'_>, pos: usize) -> bool {
        self.after(version).take_while(|it| it.not_before < pos).any(|it| !it.is_selected(selector))
    }

    /// The version that an accepted write may have made, and whether no other write can have made it.
    fn claim(&self, call: &Call<'_>) -> Option<(usize, bool)> {
        let request = call.request;
        let response = call.sent?.response;
        let name = response.object.as_ref().map(|item| &item.name).filter(|name| !name.is_empty());
        let key =
            (request.key.resource.as_str(), request.key.namespace.as_str(), name.unwrap_or(&request.key.name).as_str());
        let first_later = |is_it: &dyn Fn(&Version<'_>) -> bool| {
            let later =
                std::iter::successors(self.indexes(key, |it| it.pos < call.pos).1, |&it| self.versions[it].next);
            let uids = [request.if_uid.as_str(), response.object.as_ref().map_or("", |item| &item.uid)];
            let of_uid = |it: &Version<'_>| uids.iter().all(|uid| uid.is_empty() || *uid == it.object.uid);
            later.take(CLAIM_DISTANCE_MAX).find(|&index| is_it(&self.versions[index]) && of_uid(&self.versions[index]))
        };
        match (request.verb, request.subresource.as_str()) {
            (Verb::Create, "binding") => Some((first_later(&|it| it.is_binding())?, false)),
            (Verb::Delete, _) | (Verb::Create, "eviction") => {
                // The response to a delete that changes nothing has the current version.
                let current = response.object.as_ref().and_then(|item| self.find(key.0, item));
                if current.is_some_and(|it| it.pos < call.pos && it.object.deleted_at.is_some()) && !request.force {
                    return None;
                }
                let is_forced = |it: &Version<'_>| it.deleted && request.force && it.object.finalizers.is_empty();
                Some((first_later(&|it| it.begins_deletion() || is_forced(it))?, false))
            }
            (Verb::Create | Verb::Update | Verb::Patch, _) => {
                let rv = response.object.as_ref()?.rv;
                let index = self.indexes(key, |it| it.revision <= rv).0?;
                let version = &self.versions[index];
                let is_certain = response.code == 201 || request.if_rv.is_some_and(|before| before < rv);
                (version.revision == rv && version.pos > call.pos && request.if_rv != Some(rv))
                    .then_some((index, is_certain))
            }
            _ => None,
        }
    }

    /// Attributes versions to calls, and derives the bounds of each commit from that.
    fn attribute(&mut self, calls: &mut [Call<'h>]) {
        let mut claims = BTreeMap::<usize, Vec<(usize, bool)>>::new();
        let first = calls.partition_point(|call| call.pos < self.start);
        for (number, call) in calls.iter().enumerate().skip(first).take_while(|(_, call)| call.pos < self.end) {
            let is_write = call.request.verb.is_write() && call.is_accepted();
            let is_within = call.sent.is_some_and(|reply| reply.pos < self.end);
            if let Some((index, is_certain)) = (is_write && is_within).then(|| self.claim(call)).flatten() {
                claims.entry(index).or_default().push((number, is_certain));
            }
        }
        for (index, claims) in claims {
            // A write that changes nothing returns the version of another one.
            let certain = claims.iter().find(|(_, is_certain)| *is_certain);
            let Some(&(number, is_certain)) = certain.or(claims.first().filter(|_| claims.len() == 1)) else {
                continue;
            };
            let version = &mut self.versions[index];
            let call = &mut calls[number];
            (version.writer, call.effect) = (Some(number), Some(index));
            if is_certain {
                version.not_before = call.pos;
            }
            let returned =
                call.sent.filter(|it| it.response.object.as_ref().is_some_and(|it| it.rv == version.revision));
            version.known = returned.map_or(version.known, |reply| version.known.min(reply.pos));
        }
        let mut not_before = 0;
        let mut known = usize::MAX;
        for version in &mut self.versions {
            not_before = not_before.max(version.not_before);
            version.not_before = not_before;
        }
        for version in self.versions.iter_mut().rev() {
            known = known.min(version.known);
            version.known = known;
        }
        self.complete_before = self.complete_before.max(not_before);
    }
}

/// How many versions of an object are searched for the effect of a delete or binding.
const CLAIM_DISTANCE_MAX: usize = 64;

pub(super) fn index<'h>(
    history: &'h History,
    calls: &mut [Call<'h>],
    calm: &CalmPeriods,
    complete_before: usize,
) -> Vec<Epoch<'h>> {
    let mut epochs = Vec::new();
    let mut epoch = Epoch::default();
    for (pos, record) in history.records.iter().enumerate() {
        match &record.event {
            Event::Store(change) => epoch.observe(pos, record.at, change),
            Event::Restore(restore) => {
                (epoch.end, epoch.end_at) = (pos, record.at);
                epoch.attribute(calls);
                let recovered = calm.overdue(record.at, u64::MAX, ms(history.header.limits.catch_up_ms));
                let start_at = record.at;
                let stable_at = recovered.unwrap_or(u64::MAX);
                let mut restored =
                    Epoch { start: pos, start_at, stable_at, backup: restore.revision, ..Epoch::default() };
                for version in epoch.versions.iter().take_while(|it| it.revision <= restore.revision) {
                    restored.push(Version { is_checked: false, ..version.clone() });
                }
                epochs.push(std::mem::replace(&mut epoch, restored));
            }
            _ => {}
        }
    }
    (epoch.end, epoch.end_at, epoch.complete_before) = (usize::MAX, u64::MAX, complete_before);
    epoch.attribute(calls);
    epochs.push(epoch);
    epochs
}

/// The objects that exist at a revision. It moves forward only, so that many lists cost one pass.
pub(crate) struct Cursor<'a, 'h> {
    rest: &'a [Version<'h>],
    live: BTreeMap<KeyRef<'a>, &'a Version<'h>>,
}

impl<'a, 'h> Cursor<'a, 'h> {
    pub(crate) fn new(epoch: &'a Epoch<'h>) -> Cursor<'a, 'h> {
        Cursor { rest: &epoch.versions, live: BTreeMap::new() }
    }

    pub(crate) fn advance(&mut self, revision: u64) {
        while let Some((version, rest)) = self.rest.split_first().filter(|(it, _)| it.revision <= revision) {
            match version.deleted {
                true => self.live.remove(&key_ref(&version.object.key)),
                false => self.live.insert(key_ref(&version.object.key), version),
            };
            self.rest = rest;
        }
    }

    pub(crate) fn select(&self, selector: &Selector<'a>) -> Vec<&'a Version<'h>> {
        let resource = selector.resource;
        let namespace = selector.namespace;
        let range = self.live.range((resource, namespace, "")..);
        let range = range.take_while(|(key, _)| key.0 == resource && (namespace.is_empty() || key.1 == namespace));
        range.map(|(_, version)| *version).filter(|version| selector.matches(version.object)).collect()
    }
}
