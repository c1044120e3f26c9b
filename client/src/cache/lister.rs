//! Reads what an informer keeps.

use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_sync::RwLock;

use super::indexer::Indexer;
use super::key::Key;

/// The objects that an informer keeps; cheap to clone.
///
/// Promises: each answer is one consistent state, no older than what any reader of the informer's changes was told before it
/// asked; objects are shared and never change. Does not: promise that the server still has that state, nor that two answers, or
/// two listers, are of the same moment. Empty until the informer has synced.
#[derive(Clone, Debug)]
pub struct Lister(Arc<RwLock<Indexer>>);

impl Lister {
    pub(super) fn new(objects: Arc<RwLock<Indexer>>) -> Lister {
        Lister(objects)
    }

    /// The object of that key.
    pub fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.0.read().get(key).cloned()
    }

    /// All objects, by key.
    pub fn list(&self) -> Vec<Arc<Object>> {
        self.0.read().iter().map(|(_, object)| Arc::clone(object)).collect()
    }

    /// Those of a namespace, by name.
    pub fn within(&self, namespace: &str) -> Vec<Arc<Object>> {
        self.0.read().within(namespace).cloned().collect()
    }

    /// Those that stand under a value of an index, by key.
    pub fn indexed(&self, index: &str, value: &str) -> Vec<Arc<Object>> {
        self.0.read().indexed(index, value).cloned().collect()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.read().iter().len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
