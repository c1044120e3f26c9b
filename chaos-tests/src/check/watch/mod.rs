//! I-20 to I-29: what a watch promises. A file each; they look at what its client was told, and at the replay.

pub(super) mod atomic;
pub(super) mod bookmark;
pub(super) mod cancel;
pub(super) mod completion;
pub(super) mod future;
pub(super) mod install;
pub(super) mod ordered;
pub(super) mod reliable;
pub(super) mod resumable;
pub(super) mod unique;

use super::evidence::{Mark, Run};

/// The revision up to which a watch has been told everything: by its last event, or a progress notification.
fn told_to(run: &Run<'_>) -> Option<(i64, Mark)> {
    let told = run.items.iter().filter_map(|(mark, step)| Some((step.reached()?, *mark)));
    // The first step that reaches the highest revision.
    told.min_by_key(|(revision, _)| std::cmp::Reverse(*revision))
}
