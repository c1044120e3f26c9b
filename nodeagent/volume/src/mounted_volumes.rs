//! The mounted volumes of a pod, by name.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use crate::Mounted;

/// A sorted list: most pods have one volume, and the smallest `BTreeMap` has room for eleven.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MountedVolumes {
    sorted: Vec<(String, Mounted)>,
    as_map: OnceLock<BTreeMap<String, Mounted>>,
}

impl PartialEq for MountedVolumes {
    fn eq(&self, other: &MountedVolumes) -> bool {
        self.sorted == other.sorted
    }
}

impl MountedVolumes {
    /// The volume of this name.
    pub fn get(&self, name: &str) -> Option<&Mounted> {
        self.find(name).ok().map(|at| &self.sorted[at].1)
    }

    /// Names and volumes, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Mounted)> {
        self.sorted.iter().map(|(name, volume)| (name, volume))
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(each, _)| each.as_str().cmp(name))
    }

    pub(crate) fn insert(&mut self, name: &str, volume: Mounted) {
        self.as_map.take();
        match self.find(name) {
            Ok(at) => self.sorted[at].1 = volume,
            Err(at) => {
                self.sorted.reserve_exact(1);
                self.sorted.insert(at, (name.to_owned(), volume));
            }
        }
    }

    pub(crate) fn as_map(&self) -> &BTreeMap<String, Mounted> {
        self.as_map.get_or_init(|| self.sorted.iter().cloned().collect())
    }
}
