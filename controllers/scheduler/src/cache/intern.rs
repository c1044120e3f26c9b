//! One shared copy of values that many pods have in common.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_api::json;
use fairlead_typed::{Entries, Struct};

/// Bytes that are equal only for equal values.
#[derive(Debug, Default)]
pub(super) struct Fingerprint(Vec<u8>);

impl Fingerprint {
    pub(super) fn text(&mut self, text: &str) {
        self.0.extend(text.len().to_le_bytes());
        self.0.extend(text.as_bytes());
    }

    pub(super) fn entries(&mut self, entries: Entries<'_, String>) {
        self.0.extend(entries.len().to_le_bytes());
        for (key, value) in entries.iter() {
            self.text(key);
            self.text(value);
        }
    }

    pub(super) fn structs<'a, T: Struct>(&mut self, structs: impl IntoIterator<Item = &'a T>) {
        for each in structs {
            self.0.push(b'{');
            for (name, value) in each.as_map().iter() {
                self.0.push(b',');
                self.text(name);
                json::encode_value(&mut self.0, value);
            }
        }
        self.0.push(b';');
    }
}

/// Values by fingerprint. Those that are no longer used are dropped whenever the pool has doubled.
#[derive(Debug)]
pub(super) struct Pool<T> {
    values: HashMap<Box<[u8]>, Arc<T>>,
    sweep_at: usize,
    scratch: Fingerprint,
}

impl<T> Default for Pool<T> {
    fn default() -> Pool<T> {
        Pool { values: HashMap::new(), sweep_at: 0, scratch: Fingerprint::default() }
    }
}

impl<T> Pool<T> {
    pub(super) fn get(&mut self, describe: impl FnOnce(&mut Fingerprint), create: impl FnOnce() -> T) -> Arc<T> {
        self.scratch.0.clear();
        describe(&mut self.scratch);
        if let Some(value) = self.values.get(self.scratch.0.as_slice()) {
            return Arc::clone(value);
        }
        if self.values.len() >= self.sweep_at {
            self.values.retain(|_, value| Arc::strong_count(value) > 1);
            self.sweep_at = 2 * self.values.len() + 64;
        }
        let value = Arc::new(create());
        self.values.insert(self.scratch.0.as_slice().into(), Arc::clone(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_use_stay_shared_and_others_are_dropped() {
        let mut pool = Pool::default();
        let kept = pool.get(|print| print.text("kept"), || 0);
        for number in 1..1000 {
            pool.get(|print| print.text(&number.to_string()), || number);
        }
        assert!(pool.values.len() < 100);
        assert!(Arc::ptr_eq(&kept, &pool.get(|print| print.text("kept"), || -1)));
    }
}
