//! Tells this cluster's nodes from those of another on the same link, such as a restored copy. No I/O.
//!
//! A copy has the original's keys and objects, and higher resource versions. But a restore deletes the EndpointSlice
//! `default/kubernetes`, and the apiserver creates it again, so its UID differs.

/// Hashes of that slice's UIDs. 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClusterId {
    pub(crate) current: u64,
    /// The one that this process saw before, which a node with a stale cache still has. A copy's nodes never see the original's.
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
    /// Takes the UID of the cached slice. While there is no slice, the identity stays.
    pub(crate) fn observe(&mut self, uid: &str) {
        let current = crate::owner::hash(uid.bytes()).max(1);
        if current != self.current {
            *self = ClusterId { current, previous: self.current };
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

    fn after(uids: &[&str]) -> ClusterId {
        let mut id = ClusterId::default();
        uids.iter().for_each(|uid| id.observe(uid));
        id
    }

    #[test]
    fn a_node_that_sees_the_slice_replaced_still_knows_the_stale_nodes() {
        let (stale, survivor, new) = (after(&["a"]), after(&["a", "b", "b"]), after(&["b"]));
        for other in [stale, new] {
            assert_eq!([survivor.classify(other), other.classify(survivor)], [Membership::Own; 2]);
        }
        assert_eq!([stale.classify(new), new.classify(stale)], [Membership::Foreign; 2]);
        assert_eq!([new.classify(after(&[])), after(&[]).classify(new)], [Membership::Unknown, Membership::Own]);
    }
}
