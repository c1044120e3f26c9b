//! Keeps a move or a fail-over from deleting PersistentVolumeClaims, whose data does not move.
//!
//! A StatefulSet is made to retain its claims. An operator would restore an owner reference that is removed, so a custom resource
//! that owns a claim is left as it is.

use std::collections::HashSet;

use fairlead_api::object::Object;
use fairlead_client::rest::{Error, ListOptions, Patch};
use fairlead_client::typed::{Api, resource};
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod};
use fairlead_typed::{Kind as _, metadata};

use super::Agent;
use crate::found;

pub(super) fn retain_when_scaled(set: &mut StatefulSet) {
    set.spec_mut().persistent_volume_claim_retention_policy_mut().set_when_scaled("Retain");
}

impl Agent {
    async fn claims_beside(&self, object: &Object) -> Result<Vec<Object>, Error> {
        let api = self.client().api(&resource::<PersistentVolumeClaim>()).within(object.namespace());
        Ok(api.metadata().list_all(&ListOptions::default()).await?.items)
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

    /// The name of a claim that the object owns, directly or through others. A pod's ephemeral volumes do not count.
    pub(super) async fn owned_claim(&self, object: &Object) -> Result<Option<String>, Error> {
        let (mut seen, mut discovered) = (HashSet::new(), None);
        for claim in self.claims_beside(object).await? {
            let mut owners = Vec::from_iter(metadata(&claim).owner_references().iter().cloned());
            while let Some(owner) = owners.pop() {
                if owner.uid() == object.uid() {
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
