//! StorageObjectInUseProtection: volumes, claims and their classes stay while somebody uses them.
//!
//! Unlike upstream's, it also asks for a confirmation before the retention of a released volume ends. A provisioner
//! deletes the data as soon as it sees that write, so no controller could step in.
//!
//! A controller takes the finalizers away again. Source: k8s.io/kubernetes
//! `plugin/pkg/admission/storage/storageobjectinuseprotection`.

use async_trait::async_trait;
use fairlead_api::status::Status;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::PersistentVolume;
use fairlead_typed::well_known::DELETE_DATA;

use super::{Plugin, Review};

/// Group, resource and finalizer.
const PROTECTED: [(&str, &str, &str); 3] = [
    ("", "persistentvolumes", "kubernetes.io/pv-protection"),
    ("", "persistentvolumeclaims", "kubernetes.io/pvc-protection"),
    ("storage.k8s.io", "volumeattributesclasses", "kubernetes.io/vac-protection"),
];

/// Whether an update gives up a retained volume's data without a confirmation. A saved file or a chart that says `Delete` makes
/// the same request as an administrator who means it.
fn ends_retention_unconfirmed(volume: &PersistentVolume, old: &PersistentVolume) -> bool {
    let is_retained = |each: &PersistentVolume| each.spec().persistent_volume_reclaim_policy() == "Retain";
    let is_confirmed = volume.annotation(DELETE_DATA) == Some(old.uid());
    old.status().phase() == "Released" && is_retained(old) && !is_retained(volume) && !is_confirmed
}

/// A confirmation is about the data of one claim, so it ends when the volume is offered to another.
fn without_stale_confirmation(mut volume: PersistentVolume, old: &PersistentVolume) -> PersistentVolume {
    let claim = |each: &PersistentVolume| each.spec().claim_ref().map(|claim| claim.uid().to_owned());
    if volume.annotation(DELETE_DATA).is_some() && claim(&volume) != claim(old) {
        volume.metadata_mut().annotations_mut().remove(DELETE_DATA);
    }
    volume
}

/// Adds finalizers to what is stored on.
#[derive(Debug)]
pub(super) struct StorageObjectInUseProtection;

#[async_trait]
impl Plugin for StorageObjectInUseProtection {
    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if review.is_of("", "persistentvolumes")
            && let Some(old) = &review.old
        {
            review.object = review.object.take().map(|volume| {
                without_stale_confirmation(PersistentVolume::from_object(volume), PersistentVolume::from_ref(old))
                    .into_object()
            });
        }
        if let (Some(volume), Some(old), true) = (&review.object, &review.old, review.is_of("", "persistentvolumes"))
            && ends_retention_unconfirmed(PersistentVolume::from_ref(volume), PersistentVolume::from_ref(old))
        {
            return Err(review.forbidden(&format!(
                "the volume is Released, so this reclaim policy would delete its data at once. To use the data again, keep \
                 Retain and remove spec.claimRef.uid. To delete it, first set the annotation {DELETE_DATA}={}",
                old.uid()
            )));
        }
        for (group, resource, finalizer) in PROTECTED {
            let Some(object) = review.created(group, resource) else { continue };
            let mut all: Vec<String> = object.finalizers().map(str::to_owned).collect();
            if !all.iter().any(|each| each == finalizer) {
                all.push(finalizer.to_owned());
                object.set_finalizers(all);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{changed, review, said};
    use super::*;

    #[tokio::test]
    async fn storage_is_held_once() {
        for (kind, expected) in [
            ("apiVersion: v1, kind: PersistentVolume", "kubernetes.io/pv-protection"),
            ("apiVersion: v1, kind: PersistentVolumeClaim", "kubernetes.io/pvc-protection"),
            ("apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass", "kubernetes.io/vac-protection"),
        ] {
            let mut write = review(&format!("{{{kind}, metadata: {{name: a, finalizers: [x/y]}}}}"), None);
            assert_eq!(said(&StorageObjectInUseProtection, &mut write).await, "");
            assert_eq!(said(&StorageObjectInUseProtection, &mut write).await, "");
            assert_eq!(changed(&write).finalizers().collect::<Vec<_>>(), ["x/y", expected]);
        }
    }

    #[tokio::test]
    async fn only_a_confirmed_write_ends_a_released_volumes_retention() {
        let volume = |(phase, policy, confirmed): (&str, &str, &str)| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: a, uid: u1, annotations: {{{DELETE_DATA}: '{confirmed}'}}}}, \
                 spec: {{persistentVolumeReclaimPolicy: {policy}}}, status: {{phase: {phase}}}}}"
            )
        };
        let retained = ("Released", "Retain", "");
        for (old, new, is_refused) in [
            (retained, ("Bound", "Delete", ""), true),
            (retained, ("Pending", "Recycle", ""), true),
            (retained, ("Released", "Delete", ""), true),
            (retained, ("Released", "Delete", "u2"), true),
            (retained, ("Released", "Delete", "u1"), false),
            (retained, ("Bound", "Retain", ""), false),
            (("Released", "Delete", ""), ("Released", "Delete", ""), false),
            (("Bound", "Retain", ""), ("Bound", "Delete", ""), false),
        ] {
            let answer = said(&StorageObjectInUseProtection, &mut review(&volume(new), Some(&volume(old)))).await;
            assert_eq!(!answer.is_empty(), is_refused, "{old:?} to {new:?}: {answer}");
        }
    }

    #[tokio::test]
    async fn a_confirmation_ends_when_the_volume_gets_another_claim() {
        let volume = |claim: &str| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: a, uid: u1, annotations: {{{DELETE_DATA}: u1}}}}, \
                 spec: {{persistentVolumeReclaimPolicy: Retain, claimRef: {{name: c, uid: '{claim}'}}}}, status: {{phase: Released}}}}"
            )
        };
        for (claim, confirmation) in [("c1", Some("u1")), ("c2", None), ("", None)] {
            let mut write = review(&volume(claim), Some(&volume("c1")));
            assert_eq!(said(&StorageObjectInUseProtection, &mut write).await, "");
            assert_eq!(PersistentVolume::from_ref(changed(&write)).annotation(DELETE_DATA), confirmation);
        }
    }
}
