//! Which nodes have which container images.

use std::sync::Arc;

use fairlead_typed::core_v1::Node;
use rustc_hash::{FxHashMap, FxHashSet};

/// An image under one of its names.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) bytes: i64,
    pub(crate) slots: FxHashSet<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct Images {
    by_name: FxHashMap<Arc<str>, Image>,
    by_slot: FxHashMap<u32, Vec<Arc<str>>>,
}

impl Images {
    pub(crate) fn get(&self, name: &str) -> Option<&Image> {
        self.by_name.get(name)
    }

    pub(super) fn set(&mut self, slot: usize, node: &Node) {
        let images = node.status().images().iter();
        let images = images.flat_map(|image| image.names().iter().map(move |name| (name, image.size_bytes())));
        let known = self.by_slot.get(&(slot as u32)).into_iter().flatten();
        if known.map(|name| &**name).eq(images.clone().map(|(name, _)| name)) {
            return;
        }
        self.clear(slot);
        for (name, bytes) in images {
            let name = self.by_name.get_key_value(name).map_or_else(|| name.into(), |(name, _)| Arc::clone(name));
            self.by_slot.entry(slot as u32).or_default().push(Arc::clone(&name));
            self.by_name.entry(name).or_insert(Image { bytes, slots: FxHashSet::default() }).slots.insert(slot as u32);
        }
    }

    pub(super) fn clear(&mut self, slot: usize) {
        for name in self.by_slot.remove(&(slot as u32)).unwrap_or_default() {
            let Some(image) = self.by_name.get_mut(&name) else { continue };
            image.slots.remove(&(slot as u32));
            if image.slots.is_empty() {
                self.by_name.remove(&name);
            }
        }
    }
}
