//! A map that keeps its latest entries and forgets the others.
//!
//! Promises: never more entries than its bound. Pure.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// The entries that were touched last.
#[derive(Debug)]
pub struct Recent<K, V> {
    entries_max: usize,
    values: HashMap<K, (u64, V)>,
    order: BTreeMap<u64, K>,
    next: u64,
    /// The value of `next` at the last sweep.
    swept: u64,
}

impl<K: Clone + Eq + Hash, V> Recent<K, V> {
    /// An empty one.
    ///
    /// # Panics
    /// When it may hold nothing.
    pub fn new(entries_max: usize) -> Self {
        assert!(entries_max > 0, "a map that may hold nothing");
        Recent { entries_max, values: HashMap::new(), order: BTreeMap::new(), next: 0, swept: 0 }
    }

    /// The value of a key, made if there is none; now the latest.
    pub fn entry(&mut self, key: K, make: impl FnOnce() -> V) -> &mut V {
        let place = self.next;
        self.next += 1;
        if let Some((old, _)) = self.values.get(&key) {
            self.order.remove(old);
        } else if self.values.len() == self.entries_max
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.values.remove(&oldest);
        }
        self.order.insert(place, key.clone());
        let entry = self.values.entry(key).or_insert_with(|| (place, make()));
        entry.0 = place;
        &mut entry.1
    }

    /// Forgets the entries that have not been touched since the last sweep.
    pub(crate) fn sweep(&mut self) {
        let swept = std::mem::replace(&mut self.swept, self.next);
        self.order = self.order.split_off(&swept);
        self.values.retain(|_, (place, _)| *place >= swept);
    }

    /// The value of a key, if it is remembered; that does not make it the latest.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.values.get(key).map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_are_remembered() {
        let mut recent = Recent::new(10);
        for key in 1..100 {
            recent.entry(0, || 0);
            recent.entry(key, || key);
        }
        assert_eq!((recent.values.len(), recent.order.len()), (10, 10));
        assert_eq!((recent.get(&0), recent.get(&99), recent.get(&50)), (Some(&0), Some(&99), None));
    }

    #[test]
    fn an_entry_survives_one_sweep_after_each_touch() {
        let mut recent = Recent::new(10);
        for touched in [1, 2, 2] {
            recent.entry(touched, || ());
            recent.sweep();
            assert_eq!((recent.get(&touched), recent.values.len(), recent.order.len()), (Some(&()), 1, 1));
        }
    }
}
