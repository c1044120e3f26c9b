//! Tells this cluster's nodes from those of another on the same link, such as a restored copy. No I/O.
//!
//! A copy has the original's keys and objects, and higher resource versions. But a restore deletes the EndpointSlice
//! `default/kubernetes`, and the apiserver creates it again, so its UID differs.
//!
//! A node that sees the UID change also accepts the previous one. So a node that reaches no apiserver counts as another cluster's
//! for nodes that joined after the change, and for all after a second change. An agent without a record knows no UID until it has
//! read the API. Meanwhile it obeys any cluster's withdrawal, and ignores requests for its addresses for the first 60 s.

/// Hashes of that slice's UIDs, where 0 stands for none. An older cluster sorts before a younger one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClusterId {
    /// When the oldest slice that this node has seen was created, in seconds since 1970.
    pub(crate) created: u64,
    pub(crate) current: u64,
    /// The one that this node saw before, which a node with a stale cache still has. A copy's nodes never see the original's.
    pub(crate) previous: u64,
}

/// Which cluster a message comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    Own,
    Foreign,
    /// The sender has not seen the slice yet, and this node has.
    Unknown,
}

impl ClusterId {
    /// Takes the identity that the cached slice alone gives. While there is no slice, the identity stays.
    pub(crate) fn observe(&mut self, slice: ClusterId) {
        if !self.is_known() {
            *self = slice;
        } else if slice.is_known() && slice.current != self.current {
            *self = ClusterId { created: self.created.min(slice.created), previous: self.current, ..slice };
        }
    }

    pub(crate) fn is_known(self) -> bool {
        self.current != 0
    }

    /// A node without an identity takes every sender for one of its cluster, so that it gives way.
    pub(crate) fn classify(self, sender: ClusterId) -> Membership {
        let is_shared = |id: u64| id != 0 && (id == sender.current || id == sender.previous);
        if !self.is_known() || is_shared(self.current) || is_shared(self.previous) {
            Membership::Own
        } else if sender.is_known() {
            Membership::Foreign
        } else {
            Membership::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(uids: &[u64]) -> ClusterId {
        let mut id = ClusterId::default();
        uids.iter().for_each(|uid| id.observe(ClusterId { created: *uid, current: *uid, previous: 0 }));
        id
    }

    #[test]
    fn a_node_that_sees_the_slice_replaced_still_knows_the_stale_nodes() {
        let (stale, survivor, new) = (after(&[1]), after(&[1, 0, 3, 3]), after(&[3]));
        assert!(survivor < after(&[2]), "it stays older than a copy");
        for other in [stale, new] {
            assert_eq!([survivor.classify(other), other.classify(survivor)], [Membership::Own; 2]);
        }
        assert_eq!([stale.classify(new), new.classify(stale)], [Membership::Foreign; 2]);
        assert_eq!([new.classify(after(&[])), after(&[]).classify(new)], [Membership::Unknown, Membership::Own]);
    }
}
