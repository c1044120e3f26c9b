//! The specs that a controller with a stale cache may still act on.

use fairlead_plane_history::{Facts, Object, ReplicaStatus};

use crate::run::{Epoch, Version};

fn status(object: &Object) -> Option<ReplicaStatus> {
    match &object.facts {
        Facts::ReplicaSet(it) => Some(it.status),
        Facts::Deployment(it) => Some(it.status),
        Facts::StatefulSet(it) => Some(it.status),
        Facts::DaemonSet(it) => Some(it.status),
        _ => None,
    }
}

/// The states of an object back to the newest generation that its controller has reported to have seen.
pub(super) fn believable<'a>(epoch: &'a Epoch<'a>, current: &'a Version<'a>) -> impl Iterator<Item = &'a Object> {
    let seen = status(current.object).map_or(0, |status| status.observed_generation);
    // Earlier versions of the generation that was seen have the same spec as its last.
    let mut is_done = false;
    epoch
        .back_from(current)
        .map(|version| version.object)
        .take_while(move |object| !std::mem::replace(&mut is_done, object.generation <= seen))
}
