//! A semaphore for each key. Only the keys that somebody holds or waits for use memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each gate, and how many hold it or wait for it.
type Open<K> = Arc<Mutex<HashMap<K, (Arc<Semaphore>, usize)>>>;

pub(super) struct Gates<K> {
    places: usize,
    open: Open<K>,
}

/// A place behind a gate, or in the line before it.
pub(super) struct Pass<K: Eq + Hash> {
    key: K,
    open: Open<K>,
    permit: Option<OwnedSemaphorePermit>,
}

impl<K: Clone + Eq + Hash> Gates<K> {
    /// Each gate lets `places` in at once.
    pub(super) fn new(places: usize) -> Gates<K> {
        Gates { places, open: Arc::default() }
    }

    /// How many hold the gate of `key` or wait for it.
    pub(super) fn users(&self, key: &K) -> usize {
        self.open.lock().expect("no holder panics").get(key).map_or(0, |(_, users)| *users)
    }

    /// Waits for a place, in the order of arrival.
    pub(super) async fn enter(&self, key: K) -> Pass<K> {
        self.enter_many(key, 1).await
    }

    /// Waits for several places, which must be no more than a gate has.
    pub(super) async fn enter_many(&self, key: K, places: u32) -> Pass<K> {
        let (gate, mut pass) = self.line_up(key);
        pass.permit = Some(gate.acquire_many_owned(places).await.expect("a gate is never closed"));
        pass
    }

    /// Takes `places` if they are free now.
    pub(super) fn try_enter(&self, key: K, places: u32) -> Option<Pass<K>> {
        let (gate, mut pass) = self.line_up(key);
        pass.permit = Some(gate.try_acquire_many_owned(places).ok()?);
        Some(pass)
    }

    fn line_up(&self, key: K) -> (Arc<Semaphore>, Pass<K>) {
        let mut open = self.open.lock().expect("no holder panics");
        let (gate, users) = open.entry(key.clone()).or_insert_with(|| (Arc::new(Semaphore::new(self.places)), 0));
        *users += 1;
        (Arc::clone(gate), Pass { key, open: Arc::clone(&self.open), permit: None })
    }
}

impl<K: Eq + Hash> Drop for Pass<K> {
    fn drop(&mut self) {
        drop(self.permit.take());
        let mut open = self.open.lock().expect("no holder panics");
        match open.get_mut(&self.key) {
            Some((_, users)) if *users > 1 => *users -= 1,
            _ => drop(open.remove(&self.key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_full_gate_stops_only_its_own_key_and_a_waiter_that_gives_up_leaves_nothing() {
        let gates = Gates::new(1);
        let first = gates.enter(1).await;
        assert!(gates.enter(1).now_or_never().is_none());
        assert!(gates.enter(2).now_or_never().is_some());
        assert_eq!((gates.users(&1), gates.users(&2)), (1, 0));
        drop(first);
        assert!(gates.open.lock().unwrap().is_empty());
    }
}
