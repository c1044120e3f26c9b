//! Compares a copy of an object, as a response, an event or a cache has it, with the stored version.

use fairlead_plane_history::{Digest, Item};

use super::{Epoch, Run, Version};

/// An object as somebody was given it.
#[derive(Clone, Copy)]
pub(crate) struct ObservedObject<'h> {
    pub(crate) item: &'h Item,
    pub(crate) pos: usize,
    /// Its place among the objects of its record.
    pub(crate) index: usize,
}

impl<'h> ObservedObject<'h> {
    pub(crate) fn one(item: &'h Item, pos: usize) -> ObservedObject<'h> {
        ObservedObject { item, pos, index: 0 }
    }

    pub(crate) fn all(items: &'h [Item], pos: usize) -> impl Iterator<Item = ObservedObject<'h>> {
        items.iter().enumerate().map(move |(index, item)| ObservedObject { item, pos, index })
    }
}

impl Run<'_> {
    fn digest(&self, pos: usize, index: usize) -> Option<&Digest> {
        self.contents.get(&pos)?.objects.get(index)
    }

    /// Whether a copy contains something else than a version. False if the history has no digests of them.
    pub(crate) fn differs(&self, seen: ObservedObject<'_>, version: &Version<'_>) -> bool {
        let both = self.digest(seen.pos, seen.index).zip(self.digest(version.pos, 0));
        both.is_some_and(|(copy, stored)| copy.metadata_differs(stored)) || self.body_differs(seen, version)
    }

    /// The same, apart from the metadata.
    pub(crate) fn body_differs(&self, seen: ObservedObject<'_>, version: &Version<'_>) -> bool {
        let both = self.digest(seen.pos, seen.index).zip(self.digest(version.pos, 0));
        let has_one_group = version.object.key.resource != "events";
        both.is_some_and(|(copy, stored)| copy.body_differs(stored) || has_one_group && copy.group_differs(stored))
    }

    /// What is wrong with a copy that claims to be a stored version, and the version if there is one. A copy that reports
    /// that an object `has_left` has the revision of that change and the content from before it.
    pub(crate) fn flaw(
        &self,
        epoch: &Epoch<'_>,
        resource: &str,
        seen: ObservedObject<'_>,
        has_left: bool,
    ) -> Option<(Option<usize>, &'static str)> {
        let Some(version) = epoch.find(resource, seen.item).filter(|version| has_left || !version.deleted) else {
            return epoch.covers(seen.item.rv, seen.pos).then_some((None, "which the store does not have"));
        };
        let state = if has_left { epoch.prev(version).unwrap_or(version) } else { version };
        match () {
            () if version.not_before > seen.pos => Some((Some(version.pos), "which was only written later")),
            () if self.differs(seen, state) => Some((Some(state.pos), "whose content differs from the stored one")),
            () => None,
        }
    }
}
