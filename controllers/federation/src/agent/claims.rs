//! Keeps PersistentVolumeClaims, and destroys those that a user's scale-down names.
//!
//! A StatefulSet is made to retain its claims. An operator would restore an owner reference that is removed, so any other object
//! that owns a claim is left as it is.

use std::collections::HashSet;

use fairlead_api::object::{Object, Value};
use fairlead_client::rest::{DeleteOptions, Error, ListOptions, Patch, found};
use fairlead_client::typed::{Api, resource};
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::core_v1::{Namespace, PersistentVolumeClaim, Pod};
use fairlead_typed::{Kind as _, metadata};

use super::Agent;
use crate::kinds::{KEPT, ORDINAL, WorkSpec};
use crate::plan::claims::first_ordinal;

/// Which of the set's replicas a claim is for, counted from zero.
fn replica_of(set: &StatefulSet, claim: &Object) -> Option<i64> {
    let (rest, digits) = claim.name().rsplit_once('-')?;
    let template = rest.strip_suffix(set.name())?.strip_suffix('-')?;
    let ordinal = digits.parse::<i64>().ok().filter(|ordinal| ordinal.to_string() == digits)?;
    let mut templates = set.spec().volume_claim_templates().iter();
    templates.any(|it| it.metadata().name() == template).then(|| ordinal - first_ordinal(set))
}

fn recorded_ordinal(claim: &Object) -> Option<i64> {
    metadata(claim).annotations().get(ORDINAL)?.parse().ok()
}

/// After a move, a member's replica can stand for another of the hub's. Its claim still has the earlier one's data.
pub(super) fn lowest_ordinal(claim: &Object, at: i64, is_used: bool, spec: &WorkSpec) -> i64 {
    let current = usize::try_from(at).ok().and_then(|at| spec.ordinals.get(at)).copied().unwrap_or(at);
    recorded_ordinal(claim).map_or(current, |earlier| if is_used { earlier.min(current) } else { earlier })
}

/// Whether a user has removed every replica whose data the claim has held.
pub(super) fn is_scaled_away(claim: &Object, at: i64, spec: &WorkSpec) -> bool {
    spec.scaled_down.contains(&at) && Some(lowest_ordinal(claim, at, false, spec)) >= spec.hub_replicas
}

/// Such a claim gets its owner only during the scale-down.
pub(super) fn goes_with_replica(set: &StatefulSet, claim: &Object) -> bool {
    set.namespace() == claim.namespace()
        && set.spec().persistent_volume_claim_retention_policy().is_some_and(|it| it.when_scaled() == "Delete")
        && replica_of(set, claim).is_some()
}

impl Agent {
    async fn claims_beside(&self, object: &Object) -> Result<Vec<Object>, Error> {
        let api = self.client().api(&resource::<PersistentVolumeClaim>()).within(object.namespace());
        Ok(api.metadata().list_all(&ListOptions::default()).await?.items)
    }

    /// Records each claim's ordinal, and labels those that a set with this many replicas does not use, so that they are listed.
    pub(super) async fn mark_claims(
        &self,
        work: &str,
        spec: &WorkSpec,
        set: &StatefulSet,
        replicas: i64,
    ) -> Result<(), Error> {
        if set.spec().volume_claim_templates().is_empty() {
            return Ok(());
        }
        let claims = Api::<PersistentVolumeClaim>::new(self.client()).within(set.namespace());
        for claim in self.claims_beside(set).await? {
            let Some(at) = replica_of(set, &claim) else { continue };
            let is_kept = !(0..replicas).contains(&at);
            let ordinal = lowest_ordinal(&claim, at, !is_kept, spec);
            if is_kept != metadata(&claim).labels().contains_key(KEPT) || recorded_ordinal(&claim) != Some(ordinal) {
                let mut patch = PersistentVolumeClaim::default().into_object();
                patch.metadata_mut().map_entry("labels").insert(KEPT, if is_kept { work.into() } else { Value::Null });
                patch.metadata_mut().map_entry("annotations").insert(ORDINAL, ordinal.to_string());
                found(claims.patch(claim.name(), &Patch::Merge(patch.fields)).await)?;
            }
        }
        Ok(())
    }

    /// Deletes the claims of a scale-down once their pods are gone, and returns whether that is done.
    pub(super) async fn destroy_claims(&self, set: &StatefulSet, spec: &WorkSpec) -> Result<bool, Error> {
        let claims = Api::<PersistentVolumeClaim>::new(self.client()).within(set.namespace());
        let (pods, mut is_done) = (Api::<Pod>::new(self.client()).within(set.namespace()), true);
        for claim in self.claims_beside(set).await? {
            let at = replica_of(set, &claim)
                .filter(|at| is_scaled_away(&claim, *at, spec) && Some(*at) >= set.spec().replicas());
            // As for the garbage collector, any other owner keeps it.
            let is_free = metadata(&claim).owner_references().iter().all(|owner| owner.uid() == set.uid());
            let Some(at) = at.filter(|_| is_free && claim.deletion_timestamp().is_none()) else { continue };
            if pods.get(&format!("{}-{}", set.name(), first_ordinal(set) + at)).await?.is_some() {
                is_done = false;
            } else {
                found(claims.delete(claim.name(), &DeleteOptions::of(&claim)).await)?;
            }
        }
        Ok(is_done)
    }

    /// Returns whether the set can be deleted now without its claims.
    pub(super) async fn release_claims(&self, set: &StatefulSet) -> Result<bool, Error> {
        if set.spec().volume_claim_templates().is_empty() {
            return Ok(true);
        }
        if set.spec().persistent_volume_claim_retention_policy().is_some_and(|it| it.when_deleted() == "Delete") {
            let mut patch = StatefulSet::default();
            patch.set_uid(set.uid());
            patch.spec_mut().persistent_volume_claim_retention_policy_mut().set_when_deleted("Retain");
            let sets = Api::<StatefulSet>::new(self.client()).within(set.namespace());
            return sets.patch(set.name(), &Patch::Merge(patch.into_object().fields)).await.map(|_| false);
        }
        // Until then its controller may add references. It never removes those of claims without a pod.
        if set.status().observed_generation() < set.generation() {
            return Ok(false);
        }
        let claims = Api::<PersistentVolumeClaim>::new(self.client()).within(set.namespace());
        for claim in self.claims_beside(set).await? {
            if let Some(at) = metadata(&claim).owner_references().iter().position(|owner| owner.uid() == set.uid()) {
                let (mut patch, mut others) = (PersistentVolumeClaim::default(), claim.owner_references().to_vec());
                others.remove(at);
                patch.set_resource_version(claim.resource_version());
                // The typed setter omits an empty list, and such a patch would change nothing.
                Object::metadata_mut(&mut patch).insert("ownerReferences", others);
                found(claims.patch(claim.name(), &Patch::Merge(patch.into_object().fields)).await)?;
            }
        }
        Ok(true)
    }

    /// The name of a claim that the object owns, directly or through others, such as its Namespace. A pod's ephemeral volumes do not count.
    pub(super) async fn owned_claim(&self, object: &Object) -> Result<Option<String>, Error> {
        self.find_claim(object, &[]).await
    }

    /// Also counts the claims that go when the object's operator scales its StatefulSets down.
    pub(super) async fn claim_of_replicas(&self, object: &Object) -> Result<Option<String>, Error> {
        let sets = Api::<StatefulSet>::new(self.client()).within(object.namespace());
        self.find_claim(object, &sets.list(&ListOptions::default()).await?).await
    }

    async fn find_claim(&self, object: &Object, scaled: &[StatefulSet]) -> Result<Option<String>, Error> {
        let (mut seen, mut discovered) = (HashSet::new(), None);
        for claim in self.claims_beside(object).await? {
            let mut owners = Vec::from_iter(metadata(&claim).owner_references().iter().cloned());
            let sets = scaled.iter().filter(|set| goes_with_replica(set, &claim));
            owners.extend(sets.flat_map(|set| set.meta().owner_references()).cloned());
            if object.namespace().is_empty() && seen.insert(claim.namespace().to_owned()) {
                let namespace = Api::<Namespace>::new(self.client()).get(claim.namespace()).await?;
                owners.extend(namespace.iter().flat_map(|it| it.meta().owner_references()).cloned());
            }
            while let Some(owner) = owners.pop() {
                if owner.uid() == object.uid() && owner.kind() != Pod::KIND {
                    return Ok(Some(claim.name().into()));
                }
                if owner.kind() == Pod::KIND || !seen.insert(owner.uid().to_owned()) {
                    continue;
                }
                let discovery = match &mut discovered {
                    Some(discovery) => discovery,
                    empty => empty.insert(self.client().discover().await?),
                };
                let group = owner.api_version().split_once('/').map_or("", |(group, _)| group);
                let mut served = discovery.preferred().map(|offer| &offer.resource);
                if let Some(resource) = served.find(|it| it.kind == owner.kind() && it.group_version.group == group) {
                    let api =
                        self.client().api(resource).within(if resource.namespaced { claim.namespace() } else { "" });
                    let parent = found(api.metadata().get(owner.name()).await)?;
                    owners.extend(parent.iter().flat_map(|it| metadata(it).owner_references()).cloned());
                } else if discovery.failures.iter().any(|(version, _)| version.group == group) {
                    // An owner that cannot be read may lead to the object.
                    return Ok(Some(claim.name().into()));
                }
            }
        }
        Ok(None)
    }
}
