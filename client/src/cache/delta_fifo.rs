//! What one reader has yet to be told: a queue of differences, one place a key.
//!
//! A reader that keeps up is told each difference. For one that does not, the differences of a key join into what is different
//! since it was last told, so the queue never holds more keys than there are objects that the reader knows of or that exist.
//! Promises, for each uid: first added, then updated, then deleted, in this order; added and deleted exactly once, or neither;
//! no state that was not the object's; never back to an earlier state. Keys come in the order in which they first differed.
//! Pure: no lock, no clock. Source: client-go `tools/cache/delta_fifo.go`; joining is ours.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_cause::Trigger;

use super::key::Key;
use crate::planted::{self, Bug};

pub(super) const IDLE_CAPACITY: usize = 256;

/// A difference.
#[derive(Clone, Debug, PartialEq)]
pub enum Delta {
    /// An object that the reader did not know of.
    Added(Arc<Object>),
    /// Another state of an object that it knows; the same state twice when all are told again.
    Updated {
        /// What it was told last.
        old: Arc<Object>,
        /// What is now.
        new: Arc<Object>,
    },
    /// An object that it knows is gone.
    Deleted {
        /// The last state that is known.
        last: Arc<Object>,
        /// Whether that is the state in which it ended; otherwise its end was missed, and only its absence seen.
        is_final: bool,
    },
}

impl Delta {
    /// The change as a cause of later writes. `None` for a resync, and for a deletion whose revision is unknown.
    pub fn trigger(&self) -> Option<Trigger> {
        match self {
            Delta::Updated { old, new } if old.resource_version() == new.resource_version() => None,
            Delta::Deleted { is_final: false, .. } => None,
            _ => Trigger::new(self.object().resource_version()),
        }
    }

    /// The object as it is now, or was at last.
    pub fn object(&self) -> &Arc<Object> {
        match self {
            Delta::Added(object) | Delta::Updated { new: object, .. } | Delta::Deleted { last: object, .. } => object,
        }
    }
}

/// What the reader of a key is to be told.
#[derive(Debug)]
struct Pending {
    place: u64,
    /// What it was told last.
    told: Option<Arc<Object>>,
    /// How the life that it was told of ended.
    ended: Option<(Arc<Object>, bool)>,
    /// What is now.
    now: Option<Arc<Object>>,
}

/// The queue.
#[derive(Debug, Default)]
pub(super) struct DeltaFifo {
    pending: HashMap<Key, Pending>,
    order: BTreeMap<u64, Key>,
    next_place: u64,
    /// The second half of what was taken: a new life behind the end of the old one.
    rest: Option<Delta>,
}

fn same_life(one: &Object, other: &Object) -> bool {
    one.uid() == other.uid() || planted::is(Bug::NewUidAsUpdate)
}

impl DeltaFifo {
    /// An object is there, where `old` was before.
    pub(super) fn put(&mut self, key: &Key, old: Option<&Arc<Object>>, new: &Arc<Object>) {
        if let Some(old) = old.filter(|old| !same_life(old, new)) {
            // The name was given to another object, and the end of the first was missed.
            self.gone(key, old, old, false);
            self.pending(key, None).now = Some(Arc::clone(new));
        } else {
            self.pending(key, old).now = Some(Arc::clone(new));
        }
    }

    /// `old` is there no longer; `last` is what it was in the end.
    pub(super) fn gone(&mut self, key: &Key, old: &Arc<Object>, last: &Arc<Object>, is_final: bool) {
        let pending = self.pending(key, Some(old));
        pending.now = None;
        if pending.told.as_ref().is_some_and(|told| same_life(told, old)) && pending.ended.is_none() {
            pending.ended = Some((Arc::clone(last), is_final));
        }
        if pending.told.is_none() {
            // It came and went, and the reader never knew.
            let place = pending.place;
            self.pending.remove(key);
            self.order.remove(&place);
        }
    }

    /// The key's place; a new one when the reader is up to date with `old`.
    fn pending(&mut self, key: &Key, old: Option<&Arc<Object>>) -> &mut Pending {
        self.pending.entry(key.clone()).or_insert_with(|| {
            let place = self.next_place;
            self.next_place += 1;
            self.order.insert(place, key.clone());
            Pending { place, told: old.cloned(), ended: None, now: old.cloned() }
        })
    }

    /// The next difference.
    pub(super) fn pop(&mut self) -> Option<Delta> {
        if let Some(rest) = self.rest.take() {
            return Some(rest);
        }
        let Some((_, key)) = self.order.pop_first() else {
            // The first list made room for every object.
            self.pending.shrink_to(IDLE_CAPACITY);
            return None;
        };
        let Pending { told, ended, now, .. } = self.pending.remove(&key).expect("what has a place is pending");
        match (told, ended, now) {
            (_, Some((last, is_final)), now) => {
                self.rest = now.map(Delta::Added);
                Some(Delta::Deleted { last, is_final })
            }
            (Some(old), None, Some(new)) => Some(Delta::Updated { old, new }),
            (None, None, Some(new)) => Some(Delta::Added(new)),
            (_, None, None) => {
                unreachable!("what the reader knows ends with an end, and what it does not know is not kept")
            }
        }
    }

    /// The place that the next key will get: all that is pending now stands before it.
    pub(super) fn end(&self) -> u64 {
        self.next_place
    }

    /// Whether all before a place has been taken.
    pub(super) fn is_past(&self, place: u64) -> bool {
        self.rest.is_none() && self.order.first_key_value().is_none_or(|(first, _)| *first >= place)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersionKind;
    use fairlead_api::object::Map;

    use super::*;
    use crate::chance::Chance;

    fn object(name: &str, uid: u64, version: u64) -> Arc<Object> {
        let mut object = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
        object.set_name(name);
        object.set_uid(&uid.to_string());
        object.set_resource_version(&version.to_string());
        Arc::new(object)
    }

    fn told(fifo: &mut DeltaFifo) -> Vec<String> {
        std::iter::from_fn(|| fifo.pop())
            .map(|delta| {
                let word = match &delta {
                    Delta::Added(_) => "added",
                    Delta::Updated { .. } => "updated",
                    Delta::Deleted { is_final: true, .. } => "deleted",
                    Delta::Deleted { is_final: false, .. } => "missed",
                };
                format!("{word} {}@{}", delta.object().uid(), delta.object().resource_version())
            })
            .collect()
    }

    #[test]
    fn differences_of_a_key_join_into_what_is_new_to_the_reader() {
        let key = Key::new("", "a");
        let (a1, a2, a3, b4, c5) =
            (object("a", 1, 1), object("a", 1, 2), object("a", 1, 3), object("a", 2, 4), object("a", 3, 5));
        let mut fifo = DeltaFifo::default();
        fifo.put(&key, None, &a1);
        fifo.put(&key, Some(&a1), &a2);
        assert_eq!(told(&mut fifo), ["added 1@2"]);
        fifo.gone(&key, &a2, &a3, true);
        fifo.put(&key, None, &b4);
        fifo.put(&key, Some(&b4), &c5);
        assert_eq!(told(&mut fifo), ["deleted 1@3", "added 3@5"]);
        fifo.put(&key, Some(&c5), &b4);
        assert_eq!(told(&mut fifo), ["missed 3@5", "added 2@4"]);
    }

    #[test]
    fn what_came_and_went_unseen_takes_no_room() {
        let mut fifo = DeltaFifo::default();
        for uid in 0..1_000 {
            let (object, key) = (object("a", uid, uid), Key::new("", &uid.to_string()));
            fifo.put(&key, None, &object);
            fifo.gone(&key, &object, &object, true);
        }
        assert_eq!((fifo.pending.len(), fifo.order.len()), (0, 0));
    }

    /// A reader at a random speed beside a store that changes at random.
    #[test]
    fn every_life_is_told_from_its_beginning_to_its_end() {
        let chance = Chance::seeded(20_260_801);
        let pick = |below: u64| (chance.fraction() * below as f64) as u64;
        for _ in 0..200 {
            let (mut fifo, mut store) = (DeltaFifo::default(), HashMap::<Key, Arc<Object>>::new());
            let (mut known, mut ended) = (HashMap::<String, u64>::new(), std::collections::HashSet::new());
            let mut hear = |delta: Delta| {
                let (uid, version) =
                    (delta.object().uid().to_owned(), delta.object().resource_version().parse().unwrap());
                assert!(!ended.contains(&uid), "news of {uid} after its end");
                match &delta {
                    Delta::Added(_) => assert!(known.insert(uid, version).is_none(), "added twice"),
                    Delta::Updated { old, .. } => {
                        assert_eq!(known.insert(uid, version), old.resource_version().parse().ok());
                    }
                    Delta::Deleted { .. } => {
                        assert!(known.remove(&uid).is_some_and(|told| told <= version), "deleted, not known");
                        ended.insert(uid);
                    }
                }
            };
            for version in 1..200u64 {
                let key = Key::new("", &pick(5).to_string());
                match (store.get(&key).cloned(), pick(4)) {
                    (Some(old), 0) => {
                        let last = object(key.name(), old.uid().parse().unwrap(), version);
                        store.remove(&key);
                        fifo.gone(&key, &old, &last, true);
                    }
                    (Some(old), 1) => {
                        let new = object(key.name(), version, version);
                        store.insert(key.clone(), Arc::clone(&new));
                        fifo.put(&key, Some(&old), &new);
                    }
                    (old, _) => {
                        let uid = old.as_ref().map_or(version, |old| old.uid().parse().unwrap());
                        let new = object(key.name(), uid, version);
                        store.insert(key.clone(), Arc::clone(&new));
                        fifo.put(&key, old.as_ref(), &new);
                    }
                }
                if pick(3) == 0
                    && let Some(delta) = fifo.pop()
                {
                    hear(delta);
                }
            }
            while let Some(delta) = fifo.pop() {
                hear(delta);
            }
            let there =
                store.values().map(|object| (object.uid().to_owned(), object.resource_version().parse().unwrap()));
            assert_eq!(known, there.collect::<HashMap<String, u64>>());
        }
    }
}
