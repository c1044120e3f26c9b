//! What a cache holds, and what each subscriber has not seen of it. No I/O.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;

use crate::error::Error;
use crate::mvccpb::event::EventType;
use crate::mvccpb::{Event, KeyValue};
use crate::planted::{self, Bug};

type Keys = BTreeMap<Bytes, KeyValue>;

/// The keys under a prefix at one revision. It never changes, and is cheap to clone.
///
/// While one is held, the cache's next change copies the index of all keys, though not their values.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    revision: i64,
    keys: Arc<Keys>,
}

impl Snapshot {
    /// The store's revision at which the prefix held exactly these keys.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// One key, by its full name.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&KeyValue> {
        self.keys.get(key.as_ref())
    }

    /// All keys, in the order of their bytes.
    pub fn iter(&self) -> impl Iterator<Item = &KeyValue> {
        self.keys.values()
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there is no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

/// The difference between two states of a cache.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Batch {
    /// The revision of the later state.
    pub revision: i64,
    /// One for each key that differs, in the order of the keys.
    pub changes: Vec<Change>,
}

/// A key that was created, updated or deleted.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Change {
    /// The key's full name.
    pub key: Bytes,
    /// What the earlier batches reported last; `None` if the key is new.
    pub previous: Option<KeyValue>,
    /// `None` if the key was deleted.
    pub current: Option<KeyValue>,
}

/// The keys that have changed since a subscriber's last batch, each as that subscriber knows it.
type Unseen = Mutex<BTreeMap<Bytes, Option<KeyValue>>>;

#[derive(Debug)]
pub(super) struct Subscription(Arc<Unseen>);

#[derive(Debug, Default)]
pub(super) struct State {
    /// Its revision is 0 until the first list is complete.
    current: Snapshot,
    /// Why the cache has stopped.
    pub(super) failure: Option<Arc<Error>>,
    subscribers: Mutex<Vec<Weak<Unseen>>>,
}

impl State {
    pub(super) fn snapshot(&self) -> Option<&Snapshot> {
        (self.current.revision > 0).then_some(&self.current)
    }

    pub(super) fn revision(&self) -> i64 {
        self.current.revision
    }

    /// Takes a complete list, in the order of the keys, in place of all that the cache had.
    pub(super) fn replace(&mut self, revision: i64, listed: Vec<KeyValue>) {
        let is_gone = |key: &&Bytes| listed.binary_search_by(|kv| kv.key.cmp(key)).is_err();
        let gone: Vec<Bytes> = self.current.keys.keys().filter(is_gone).cloned().collect();
        for key in gone.iter().filter(|_| !planted::is(Bug::RelistKeepsDeleted)) {
            if planted::is(Bug::RelistHidesDeletions) {
                Arc::make_mut(&mut self.current.keys).remove(key);
            } else {
                self.delete(key);
            }
        }
        for kv in listed {
            if self.current.get(&kv.key) != Some(&kv) {
                self.put(kv);
            }
        }
        self.current.revision = revision;
    }

    /// Applies the events of whole revisions, except those that the cache already has.
    pub(super) fn apply(&mut self, events: Vec<Event>) {
        let known = self.current.revision;
        for event in events {
            let Some(kv) = event.kv.filter(|kv| kv.mod_revision > known) else { continue };
            self.current.revision = kv.mod_revision;
            if event.r#type == EventType::Delete as i32 { self.delete(&kv.key) } else { self.put(kv) }
        }
    }

    /// Records that nothing has changed up to `revision`. A member that is behind reports an older one.
    pub(super) fn advance(&mut self, revision: i64) {
        self.current.revision = self.current.revision.max(revision);
    }

    fn put(&mut self, kv: KeyValue) {
        // These are slices of a response, and would keep all of it in memory.
        let (key, value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
        let kv = KeyValue { key: key.clone(), value, ..kv };
        let previous = Arc::make_mut(&mut self.current.keys).insert(key.clone(), kv);
        self.record(&key, previous.as_ref(), true);
    }

    fn delete(&mut self, key: &[u8]) {
        if let Some(previous) = Arc::make_mut(&mut self.current.keys).remove(key) {
            self.record(&previous.key, Some(&previous), false);
        }
    }

    fn record(&self, key: &Bytes, previous: Option<&KeyValue>, exists: bool) {
        for unseen in lock(&self.subscribers).iter().filter_map(Weak::upgrade) {
            match lock(&unseen).entry(key.clone()) {
                Entry::Vacant(entry) => _ = entry.insert(previous.cloned()),
                Entry::Occupied(entry) if entry.get().is_none() && !exists => _ = entry.remove(),
                Entry::Occupied(_) => {}
            }
        }
    }

    /// A new subscription and its first batch; `None` before the first list.
    pub(super) fn subscribe(&self) -> Option<(Subscription, Batch)> {
        let first = self.batch(self.snapshot()?.keys.keys().map(|key| (key.clone(), None)));
        let (unseen, mut subscribers) = (Arc::<Unseen>::default(), lock(&self.subscribers));
        subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        subscribers.push(Arc::downgrade(&unseen));
        Some((Subscription(unseen), first))
    }

    /// What a subscriber has not seen, if anything.
    pub(super) fn take(&self, subscription: &Subscription) -> Option<Batch> {
        let unseen = std::mem::take(&mut *lock(&subscription.0));
        (!unseen.is_empty()).then(|| self.batch(unseen.into_iter()))
    }

    fn batch(&self, known: impl Iterator<Item = (Bytes, Option<KeyValue>)>) -> Batch {
        let changes = known.map(|(key, previous)| Change { current: self.current.get(&key).cloned(), key, previous });
        Batch { revision: self.current.revision, changes: changes.collect() }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &str, revision: i64) -> KeyValue {
        KeyValue { key: key.to_owned().into(), mod_revision: revision, ..Default::default() }
    }

    fn event(kind: EventType, key: &str, revision: i64) -> Event {
        Event { r#type: kind as i32, kv: Some(kv(key, revision)), prev_kv: None }
    }

    /// Each change as its key, and the revisions of its two values or 0.
    fn describe(batch: &Batch) -> Vec<(&[u8], i64, i64)> {
        let revision = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.mod_revision);
        batch.changes.iter().map(|it| (&it.key[..], revision(&it.previous), revision(&it.current))).collect()
    }

    #[test]
    fn slow_subscriber_holds_one_change_for_each_key() {
        let mut state = State::default();
        assert!(state.subscribe().is_none());
        state.replace(3, vec![kv("a", 2), kv("b", 3)]);
        let (subscription, first) = state.subscribe().unwrap();
        assert_eq!(describe(&first), [(&b"a"[..], 0, 2), (b"b", 0, 3)]);
        state.apply(vec![event(EventType::Delete, "b", 4)]);
        for revision in (5..3_005).step_by(3) {
            let passing = format!("passing-{revision}");
            state.apply(vec![
                event(EventType::Put, "a", revision),
                event(EventType::Put, &passing, revision + 1),
                event(EventType::Delete, &passing, revision + 2),
            ]);
            assert_eq!(lock(&subscription.0).len(), 2);
        }
        let batch = state.take(&subscription).unwrap();
        assert_eq!((batch.revision, describe(&batch)), (3_004, vec![(&b"a"[..], 2, 3_002), (b"b", 3, 0)]));
        assert_eq!(state.take(&subscription), None);
    }

    #[test]
    fn new_list_reports_only_the_difference_and_leaves_held_snapshots_alone() {
        let mut state = State::default();
        state.replace(4, vec![kv("a", 2), kv("b", 3), kv("c", 4)]);
        let (subscription, _) = state.subscribe().unwrap();
        let held = state.snapshot().unwrap().clone();
        state.replace(9, vec![kv("b", 3), kv("c", 7), kv("d", 8)]);
        assert_eq!(describe(&state.take(&subscription).unwrap()), [(&b"a"[..], 2, 0), (b"c", 4, 7), (b"d", 0, 8)]);
        assert_eq!((held.revision(), held.get("a"), held.len()), (4, Some(&kv("a", 2)), 3));
    }

    #[test]
    fn known_events_and_old_progress_change_nothing() {
        let mut state = State::default();
        state.replace(5, vec![kv("a", 5)]);
        let (subscription, _) = state.subscribe().unwrap();
        state.apply(vec![event(EventType::Put, "a", 5)]);
        state.advance(4);
        assert_eq!((state.revision(), state.take(&subscription)), (5, None));
    }
}
