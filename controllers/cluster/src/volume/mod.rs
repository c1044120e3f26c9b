//! The controllers for PersistentVolumes and their claims.

use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, Index, Lister};
use fairlead_typed::core_v1::{PersistentVolumeClaim, Pod, Volume};

pub(crate) mod attributes_class;
pub(crate) mod binder;
pub(crate) mod ephemeral;
pub(crate) mod protection;

#[cfg(test)]
mod volume_test;

/// The claim behind a pod's volume, if there is one.
fn claim_key(pod: &Pod, volume: &Volume) -> Option<Key> {
    match volume.persistent_volume_claim() {
        Some(source) => Some(Key::new(pod.namespace(), source.claim_name())),
        None => volume.ephemeral().map(|_| Key::new(pod.namespace(), &format!("{}-{}", pod.name(), volume.name()))),
    }
}

fn claim_keys(pod: &Pod) -> impl Iterator<Item = Key> {
    pod.spec().volumes().iter().filter_map(move |volume| claim_key(pod, volume))
}

/// The pods with a volume that names this claim.
fn pods_using(pods: &Lister<Pod>, claim: &Key) -> Vec<Cached<Pod>> {
    const BY_CLAIM: Index<Pod> = Index::new("volume-claim", |pod| claim_keys(pod).map(|key| key.to_string()).collect());
    pods.indexed(&BY_CLAIM, &claim.to_string())
}

/// Whether the claim was created for an ephemeral volume of this pod.
fn is_owned_by(claim: &PersistentVolumeClaim, pod: &Pod) -> bool {
    claim.metadata().controller().is_some_and(|owner| owner.uid() == pod.uid())
}
