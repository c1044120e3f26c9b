//! The revision that a restore chooses, and its warnings about the revisions that clients may have seen.

use fairlead_store::archive::{SHORT_REVISIONS_END, bumped_revision, short_bumped_revision};

/// A revision above `known`. The store of a `fairlead server` has only Kubernetes as its client, and has always counted
/// microseconds, so that no restore of it goes back.
pub(crate) fn choose(known: i64, members: usize, is_server: bool) -> i64 {
    if is_server {
        return bumped_revision(known, members);
    }
    let revision = short_bumped_revision(known, members);
    if revision >= SHORT_REVISIONS_END {
        eprintln!(
            "warning: the new revision has more than 14 digits, which clients in Lua cannot send; the highest in the source, \
             the archive and the replaced data is {known}. If that is another cluster's, which shares the archive, restore again \
             with a --bump-revision of your own. See docs/point-in-time.md#the-new-revision"
        );
    }
    revision
}

/// Warns if a store that begins at `revision` may repeat revisions. Those up to `known` have existed, and up to `possible` may have.
///
/// It is no error, and no reason for a higher bump: all members need the same one, and the others may have started already.
pub(super) fn warn_of_repeats(revision: i64, is_bumped: bool, known: i64, possible: i64) {
    // Without a bump, the first revision has the contents that it had.
    let is_repeated = |seen: i64| revision < seen || (is_bumped && revision == seen);
    let seen = if is_repeated(known) {
        format!("revisions up to {known} have existed")
    } else if is_repeated(possible) {
        format!("the replaced member's log has writes that may have reached revision {possible}")
    } else {
        return;
    };
    eprintln!(
        "warning: {seen}, and the restored store begins at {revision}; restart the clients that have seen them, or restore \
         every member again with a higher --bump-revision"
    );
}
