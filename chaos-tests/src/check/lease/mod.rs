//! I-30 to I-33, I-41 and I-45: what a lease promises. A file each.

pub(super) mod atomic;
pub(super) mod kept;
pub(super) mod renewal;
pub(super) mod serial;
pub(super) mod survives;
pub(super) mod term;

use std::collections::BTreeSet;

use super::evidence::{Cause, Evidence, Mark, Sort};
use crate::history::{Request, WatchStep};

/// The end of a lease that took keys with it: its revision, and whether a client asked for it.
pub(super) struct End {
    pub(super) lease: i64,
    pub(super) revision: i64,
    asked: bool,
}

/// Every such end that the log tells of. An external store has no log, so its watches take that place.
pub(super) fn ends(evidence: &Evidence<'_>) -> Vec<End> {
    if evidence.external.is_some() {
        return watched_ends(evidence);
    }
    let end = |(revision, cause): (&i64, &Cause)| match cause.sort {
        Sort::Expire { lease, .. } => Some(End { lease, revision: *revision, asked: false }),
        Sort::Op(at) => match evidence.ops[at].request {
            Request::Revoke(revoke) => Some(End { lease: revoke.lease, revision: *revision, asked: true }),
            _ => None,
        },
        _ => None,
    };
    evidence.settled.causes.iter().filter_map(end).collect()
}

/// The first deletion of a key of each lease. Apart from the keys of locks, the traffic never deletes a leased key itself.
///
/// An event does not say whether the lease expired or was revoked; [`kept`] looks for the revocation in the operations.
fn watched_ends(evidence: &Evidence<'_>) -> Vec<End> {
    let (settled, mut ended, mut ends) = (&evidence.settled, BTreeSet::new(), Vec::new());
    for (revision, keys) in settled.store.changes_from(0) {
        for key in keys.iter().filter(|key| settled.leased.contains(*key) && settled.store.get(key, revision).is_none())
        {
            let lease = settled.store.get(key, revision - 1).map(|kv| kv.lease).filter(|lease| ended.insert(*lease));
            ends.extend(lease.map(|lease| End { lease, revision, asked: false }));
        }
    }
    ends
}

/// The first moment at which anybody was told of a revision, of each revision in ascending order of moments.
pub(super) fn sightings(evidence: &Evidence<'_>) -> Vec<(Mark, i64)> {
    let mut seen: Vec<(Mark, i64)> =
        evidence.ops.iter().filter_map(|op| op.ok().map(|(mark, answered)| (mark, answered.revision))).collect();
    for run in &evidence.watches {
        seen.extend(run.items.iter().filter_map(|(mark, step)| match step {
            WatchStep::Created(created) => Some((*mark, created.revision)),
            other => Some((*mark, other.reached()?)),
        }));
    }
    seen.sort_unstable();
    // Keeps each that is above the last one kept.
    seen.dedup_by(|next, kept| next.1 <= kept.1);
    seen.retain(|(_, revision)| *revision > 0);
    seen
}
