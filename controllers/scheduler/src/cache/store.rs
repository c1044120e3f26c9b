//! The objects of one kind that plugins look up: volumes, claims, Services and the like.

use std::collections::BTreeMap;

use fairlead_client::cache::Change;
use fairlead_client::rest::Event;
use fairlead_typed::Kind;

/// Objects by namespace and name.
#[derive(Debug, Default)]
pub(crate) struct Store<K>(BTreeMap<String, BTreeMap<String, K>>);

impl<K: Kind> Store<K> {
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<&K> {
        self.0.get(namespace)?.get(name)
    }

    pub(crate) fn within(&self, namespace: &str) -> impl Iterator<Item = &K> + use<'_, K> {
        self.0.get(namespace).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &K> {
        self.0.values().flat_map(BTreeMap::values)
    }

    /// Applies a change, keeping of each object what `trim` returns. Returns whether what is kept may have changed.
    pub(crate) fn apply(&mut self, change: Change, trim: fn(K) -> K) -> bool {
        match change {
            Change::Replaced(objects) => {
                self.0.clear();
                for object in objects {
                    self.put(trim(K::from_object(object)));
                }
                true
            }
            Change::Event(Event::Added(object) | Event::Modified(object)) => self.put(trim(K::from_object(object))),
            Change::Event(Event::Deleted(object)) => {
                let Some(objects) = self.0.get_mut(object.namespace()) else { return false };
                objects.remove(object.name());
                if objects.is_empty() {
                    self.0.remove(object.namespace());
                }
                true
            }
            Change::Event(Event::Bookmark { .. }) => false,
        }
    }

    fn put(&mut self, mut object: K) -> bool {
        object.meta_mut().clear_managed_fields();
        if self.get(object.namespace(), object.name()) == Some(&object) {
            return false;
        }
        self.0.entry(object.namespace().to_owned()).or_default().insert(object.name().to_owned(), object);
        true
    }
}
