//! Answers worth keeping for a short while: of webhooks, and of who holds a token.
//!
//! Promises: nothing is given after its time, and no more is kept than the bound says: when it is reached and nothing has expired,
//! everything is forgotten. Keys are digests, so that no token lies in memory for its sake.

use std::collections::HashMap;
use std::time::Duration;

use fairlead_sync::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

/// A digest of several texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Key([u8; 32]);

impl Key {
    /// Lengths are part of it: `ab`, `c` is not `a`, `bc`.
    pub fn of<T: AsRef<[u8]>>(texts: impl IntoIterator<Item = T>) -> Key {
        let mut digest = Sha256::new();
        for text in texts {
            let text = text.as_ref();
            digest.update((text.len() as u64).to_le_bytes());
            digest.update(text);
        }
        Key(digest.finalize().into())
    }
}

/// Values with an end.
#[derive(Debug)]
pub struct Expiring<V> {
    entries: Mutex<HashMap<Key, (Instant, V)>>,
    entries_max: usize,
}

impl<V: Clone> Expiring<V> {
    /// An empty cache of at most this many entries.
    pub fn new(entries_max: usize) -> Expiring<V> {
        Expiring { entries: Mutex::default(), entries_max }
    }

    /// The value, unless it has expired.
    pub fn get(&self, key: &Key) -> Option<V> {
        let entries = self.entries.lock();
        entries.get(key).filter(|(end, _)| Instant::now() < *end).map(|(_, value)| value.clone())
    }

    /// Forgets all entries.
    pub fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Stores a value that expires after `lives`.
    pub fn put(&self, key: Key, value: V, lives: Duration) {
        let (now, mut entries) = (Instant::now(), self.entries.lock());
        // Also before the map grows, so that its size follows the live entries.
        if entries.len() >= self.entries_max.min(entries.capacity()) {
            entries.retain(|_, (end, _)| now < *end);
            if entries.len() >= self.entries_max {
                entries.clear();
            }
            let until_next_sweep = entries.len().min(self.entries_max - entries.len());
            entries.reserve(until_next_sweep);
        }
        entries.insert(key, (now + lives, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn values_end_and_their_number_is_bounded() {
        let (kept, second) = (Expiring::new(2), Duration::from_secs(1));
        let keys = ["a", "b", "c"].map(|text| Key::of([text]));
        kept.put(keys[0], 0, second);
        kept.put(keys[1], 1, second * 3);
        assert_eq!(keys.map(|key| kept.get(&key)), [Some(0), Some(1), None]);
        tokio::time::advance(second).await;
        assert_eq!(keys.map(|key| kept.get(&key)), [None, Some(1), None]);
        kept.put(keys[2], 2, second);
        assert_eq!(keys.map(|key| kept.get(&key)), [None, Some(1), Some(2)]);
        kept.put(keys[0], 0, second);
        assert_eq!(keys.map(|key| kept.get(&key)), [Some(0), None, None]);
    }

    #[tokio::test(start_paused = true)]
    async fn expired_values_do_not_pile_up() {
        let (cache, second) = (Expiring::new(10_000), Duration::from_secs(1));
        for number in 0..1_000 {
            cache.put(Key::of([number.to_string()]), number, second);
            tokio::time::advance(second).await;
        }
        assert!(cache.entries.lock().len() < 10);
    }

    #[test]
    fn texts_do_not_run_into_each_other() {
        assert_ne!(Key::of(["ab", "c"]), Key::of(["a", "bc"]));
    }
}
