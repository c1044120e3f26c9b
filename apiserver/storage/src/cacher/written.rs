//! Objects that were written through this cache and have yet to come back from the store's watch.
//!
//! Whoever has written one has made of its bytes what readers get; when its change arrives, that is taken and not made again.
//! Does not: promise anything. What is not here any more is decoded as any other change is.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_sync::Mutex;

use crate::storage::{Key, Object, Revision};

/// Objects that are waited for: more than are under way at a time, unless the watch is cut off.
const WAITING_MAX: usize = 1_024;

/// See above.
#[derive(Debug, Default)]
pub(super) struct Written(Mutex<HashMap<Key, Arc<Object>>>);

impl Written {
    /// This one will come back.
    pub(super) fn expect(&self, object: &Arc<Object>) {
        let mut waiting = self.0.lock();
        if waiting.len() >= WAITING_MAX {
            waiting.clear();
        }
        waiting.insert(object.key.clone(), Arc::clone(object));
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.0.lock().get(key).cloned()
    }

    /// Forgets all objects: after a restore their revisions belong to other changes.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// The object that a key has become at this revision, if it is here. Older ones will not come any more.
    pub(super) fn take(&self, key: &Key, revision: Revision) -> Option<Arc<Object>> {
        let mut waiting = self.0.lock();
        let has_come = waiting.get(key).is_some_and(|object| object.revision <= revision);
        let object = if has_come { waiting.remove(key) } else { None };
        object.filter(|object| object.revision == revision)
    }
}
