//! Bugs in the election and the cache that tests switch on, to show that the simulation finds them.
//!
//! Only the feature `planted` can switch one on. Without it every check is a constant, and the bugs' code is dead.

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "planted"), allow(unreachable_pub, reason = "the module is public with the feature"))]
pub enum Bug {
    /// A candidate wins once all older keys are gone, even if its own is gone too.
    UncheckedCampaign,
    /// A term's writes do not compare its key.
    UnfencedTerm,
    /// A term's revision is its token, which is older than the last writes of the previous leader.
    RevisionIsToken,
    /// A new list is added to the keys that the cache had.
    RelistKeepsDeleted,
    /// A new list's deletions are applied, but not reported as changes.
    RelistHidesDeletions,
    /// Each page of a list is read at the store's latest revision.
    PagesAtLatestRevision,
}

#[cfg(feature = "planted")]
thread_local! {
    static OF_THREAD: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Switches on a bug for what runs on this thread, or none.
#[cfg(feature = "planted")]
pub fn on_this_thread(bug: Option<Bug>) {
    OF_THREAD.set(bug);
}

#[cfg(feature = "planted")]
pub(crate) fn is(bug: Bug) -> bool {
    OF_THREAD.get() == Some(bug)
}

#[cfg(not(feature = "planted"))]
pub(crate) const fn is(_: Bug) -> bool {
    false
}
