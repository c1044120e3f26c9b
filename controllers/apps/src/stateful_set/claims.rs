//! A StatefulSet's PersistentVolumeClaims. The retention policy works through owner references: the garbage collector deletes
//! a claim together with the set or the pod that owns it.

use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::core_v1::{EmbeddedPersistentVolumeClaim, PersistentVolumeClaim, Pod};
use fairlead_typed::meta_v1::OwnerReference;

use super::identity;

pub(super) fn name(set: &StatefulSet, template: &EmbeddedPersistentVolumeClaim, ordinal: i64) -> String {
    format!("{}-{}-{ordinal}", template.metadata().name(), set.name())
}

/// Whether a claim with this name can belong to the set.
pub(super) fn is_named_for(set: &StatefulSet, claim: &str) -> bool {
    let template = claim.rsplit_once('-').and_then(|(rest, _)| rest.strip_suffix(set.name())?.strip_suffix('-'));
    template.is_some_and(|name| set.spec().volume_claim_templates().iter().any(|each| each.metadata().name() == name))
}

pub(super) fn deletes_when_scaled(set: &StatefulSet) -> bool {
    set.spec().persistent_volume_claim_retention_policy().is_some_and(|policy| policy.when_scaled() == "Delete")
}

fn deletes_with_set(set: &StatefulSet) -> bool {
    set.spec().persistent_volume_claim_retention_policy().is_some_and(|policy| policy.when_deleted() == "Delete")
}

pub(super) fn new_claim(
    set: &StatefulSet,
    template: &EmbeddedPersistentVolumeClaim,
    ordinal: i64,
) -> PersistentVolumeClaim {
    let mut claim = PersistentVolumeClaim::default().with_metadata(template.metadata().clone());
    claim.set_spec(template.spec().clone());
    claim.set_namespace(set.namespace());
    claim.set_name(&name(set, template, ordinal));
    for (key, value) in set.spec().selector().into_iter().flat_map(|selector| selector.match_labels().iter()) {
        claim.metadata_mut().labels_mut().insert(key, value);
    }
    if deletes_with_set(set) && claim.controller().is_none() {
        claim.metadata_mut().owner_references_mut().push(set.controller_reference());
    }
    claim
}

/// Whether a claim is about to be deleted with an earlier pod of this name, so that a new pod must not use it.
pub(super) fn awaits_collection(set: &StatefulSet, claim: &PersistentVolumeClaim, pod: &str) -> bool {
    deletes_when_scaled(set)
        && claim.metadata().owner_references().iter().any(|owner| owner.kind() == Pod::KIND && owner.name() == pod)
}

/// A claim whose owners have to change.
pub(super) struct Retention {
    pub(super) claim: PersistentVolumeClaim,
    /// Whether another controller owns the claim, so that the policy does not apply.
    pub(super) has_conflict: bool,
}

/// The claim with the owner that the policy asks for; `None` if it needs no change.
pub(super) fn apply_policy(
    set: &StatefulSet,
    pod: &Pod,
    ordinal: i64,
    claim: &PersistentVolumeClaim,
) -> Option<Retention> {
    let uid_of_namesake = |owner: &OwnerReference| match owner.kind() {
        "StatefulSet" if owner.name() == set.name() => Some(set.uid()),
        "Pod" if owner.name() == pod.name() => Some(pod.uid()),
        _ => None,
    };
    let owners = claim.metadata().owner_references();
    // What a predecessor of the same name owned is left to the garbage collector.
    if owners.iter().any(|owner| uid_of_namesake(owner).is_some_and(|uid| uid != owner.uid())) {
        return None;
    }
    let has_conflict = claim.controller().is_some_and(|owner| uid_of_namesake(owner).is_none());
    let wanted = if has_conflict {
        None
    } else if deletes_when_scaled(set) && !identity::ordinals(set).contains(&ordinal) {
        Some(pod.controller_reference())
    } else {
        deletes_with_set(set).then(|| set.controller_reference())
    };
    if owners.iter().filter(|owner| uid_of_namesake(owner).is_some()).eq(wanted.as_ref()) {
        return None;
    }
    let mut claim = claim.clone();
    let others = owners.iter().filter(|owner| uid_of_namesake(owner).is_none()).cloned();
    claim.metadata_mut().set_owner_references(others.chain(wanted));
    Some(Retention { claim, has_conflict })
}
