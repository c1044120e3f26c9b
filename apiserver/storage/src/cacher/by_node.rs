//! The keys of a cache by `spec.nodeName`, so that a node's list does not read every pod.

use std::collections::{BTreeSet, HashMap};

use crate::storage::{Decoded, Key};

/// Stands for the node of an object that cannot be decoded.
const UNKNOWN: &str = "";

#[derive(Debug, Default)]
pub(super) struct ByNode(HashMap<Box<str>, BTreeSet<Key>>);

fn node_of(object: &Decoded) -> Option<&str> {
    object.as_ref().map_or(Some(UNKNOWN), |object| object.attributes.node_name())
}

impl ByNode {
    pub(super) fn update(&mut self, key: &Key, previous: Option<&Decoded>, current: Option<&Decoded>) {
        let (from, to) = (previous.and_then(node_of), current.and_then(node_of));
        if from == to {
            return;
        }
        if let Some(node) = from
            && let Some(keys) = self.0.get_mut(node)
            && keys.remove(key)
            && keys.is_empty()
        {
            self.0.remove(node);
        }
        if let Some(node) = to {
            self.0.entry(node.into()).or_default().insert(key.clone());
        }
    }

    /// In order, the keys of the node's objects and of those that cannot be decoded.
    pub(super) fn keys(&self, node: &str) -> BTreeSet<&Key> {
        [node, UNKNOWN].into_iter().filter_map(|node| self.0.get(node)).flatten().collect()
    }
}
