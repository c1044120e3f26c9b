//! Objects by key, and by whatever else is asked for.
//!
//! Promises: an object stands under exactly the values that each index computes of it, at all times; objects are shared, not
//! copied. Pure: no lock, no clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use fairlead_api::object::Object;

use super::key::Key;

/// Computes what an object is found by.
type Values = Box<dyn Fn(&Object) -> Vec<String> + Send + Sync>;

/// Under which values an object is found; none, one or many.
pub struct Index {
    name: &'static str,
    values: Values,
    keys: HashMap<String, BTreeSet<Key>>,
}

impl Index {
    /// An index of that name. The function is called with a lock held: it computes and does nothing else.
    pub fn new(name: &'static str, values: impl Fn(&Object) -> Vec<String> + Send + Sync + 'static) -> Index {
        Index { name, values: Box::new(values), keys: HashMap::new() }
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Index").field("name", &self.name).field("values", &self.keys.len()).finish_non_exhaustive()
    }
}

/// The objects of one resource.
#[derive(Debug, Default)]
pub(super) struct Indexer {
    objects: BTreeMap<Key, Arc<Object>>,
    indices: Vec<Index>,
}

impl Indexer {
    /// Finds the objects by something else too; nothing happens when there is an index of that name.
    pub(super) fn index(&mut self, mut index: Index) {
        if self.indices.iter().any(|each| each.name == index.name) {
            return;
        }
        for (key, object) in &self.objects {
            index.note(key, object);
        }
        self.indices.push(index);
    }

    pub(super) fn has_index(&self, name: &str) -> bool {
        self.indices.iter().any(|each| each.name == name)
    }

    /// Puts an object in and gives the one that was there.
    pub(super) fn put(&mut self, key: Key, object: Arc<Object>) -> Option<Arc<Object>> {
        let old = self.objects.insert(key.clone(), Arc::clone(&object));
        for index in &mut self.indices {
            if let Some(old) = &old {
                if (index.values)(old) == (index.values)(&object) {
                    continue;
                }
                index.forget(&key, old);
            }
            index.note(&key, &object);
        }
        old
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<Arc<Object>> {
        let old = self.objects.remove(key)?;
        for index in &mut self.indices {
            index.forget(key, &old);
        }
        Some(old)
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Arc<Object>> {
        self.objects.get(key)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (&Key, &Arc<Object>)> {
        self.objects.iter()
    }

    /// Those of a namespace, by name.
    pub(super) fn within(&self, namespace: &str) -> impl Iterator<Item = &Arc<Object>> {
        // Between `namespace/` and `namespace0`, since `0` is the character behind `/`, lies nothing else.
        let range = Key::new(namespace, "")..Key::new("", &format!("{namespace}0"));
        self.objects.range(range).map(|(_, object)| object)
    }

    /// Those that stand under a value of an index; none when there is no such index.
    pub(super) fn indexed(&self, name: &str, value: &str) -> impl Iterator<Item = &Arc<Object>> {
        let index = self.indices.iter().find(|index| index.name == name);
        debug_assert!(index.is_some(), "no index {name}");
        let keys = index.and_then(|index| index.keys.get(value));
        keys.into_iter().flatten().filter_map(|key| self.objects.get(key))
    }
}

impl Index {
    fn note(&mut self, key: &Key, object: &Object) {
        for value in (self.values)(object) {
            self.keys.entry(value).or_default().insert(key.clone());
        }
    }

    fn forget(&mut self, key: &Key, object: &Object) {
        for value in (self.values)(object) {
            if let Some(keys) = self.keys.get_mut(&value) {
                keys.remove(key);
                if keys.is_empty() {
                    self.keys.remove(&value);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersionKind;
    use fairlead_api::object::Map;

    use super::*;

    fn pod(namespace: &str, name: &str, node: &str) -> Arc<Object> {
        let mut pod = Object { kind: GroupVersionKind::of("", "v1", "Pod"), fields: Map::new() };
        pod.set_namespace(namespace);
        pod.set_name(name);
        pod.fields.map_entry("spec").insert("nodeName", node);
        Arc::new(pod)
    }

    fn by_node() -> Index {
        Index::new("node", |pod| {
            let node = pod.fields.get("spec").and_then(|spec| spec.as_map()?.text("nodeName"));
            node.map(str::to_owned).into_iter().collect()
        })
    }

    fn names<'o>(objects: impl Iterator<Item = &'o Arc<Object>>) -> Vec<&'o str> {
        objects.map(|object| object.name()).collect()
    }

    #[test]
    fn an_index_follows_its_objects() {
        let mut pods = Indexer::default();
        for (name, node) in [("a", "n1"), ("b", "n1"), ("c", "n2"), ("a", "n2")] {
            let pod = pod("x", name, node);
            pods.put(Key::of(&pod), pod);
            pods.index(by_node());
        }
        assert_eq!(names(pods.indexed("node", "n1")), ["b"]);
        assert_eq!(names(pods.indexed("node", "n2")), ["a", "c"]);
        pods.remove(&Key::new("x", "b"));
        assert_eq!(names(pods.indexed("node", "n1")).len() + pods.indices[0].keys.len(), 1);
    }

    #[test]
    fn a_namespace_holds_its_own_and_no_others() {
        let mut pods = Indexer::default();
        for namespace in ["a", "a-b", "ab", "a0"] {
            let pod = pod(namespace, "p", "");
            pods.put(Key::of(&pod), pod);
        }
        for namespace in ["a", "a-b", "ab", "a0"] {
            assert_eq!(pods.within(namespace).map(|pod| pod.namespace()).collect::<Vec<_>>(), [namespace]);
        }
        assert_eq!(pods.within("b").count(), 0);
    }
}
