//! StorageObjectInUseProtection: volumes, claims and their classes stay while somebody uses them.
//!
//! Unlike upstream's, it also keeps a saved file from ending the retention of a released volume. A provisioner deletes the data as
//! soon as it sees that write, so no controller could step in.
//!
//! A controller takes the finalizers away again. Source: k8s.io/kubernetes
//! `plugin/pkg/admission/storage/storageobjectinuseprotection`.

use async_trait::async_trait;
use fairlead_api::status::Status;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::PersistentVolume;

use super::{Plugin, Review};

/// Group, resource and finalizer.
const PROTECTED: [(&str, &str, &str); 3] = [
    ("", "persistentvolumes", "kubernetes.io/pv-protection"),
    ("", "persistentvolumeclaims", "kubernetes.io/pvc-protection"),
    ("storage.k8s.io", "volumeattributesclasses", "kubernetes.io/vac-protection"),
];

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Whether an update gives up a retained volume's data, although it was written for a volume that has a claim or is to get one.
fn ends_retention_unawares(volume: &PersistentVolume, old: &PersistentVolume) -> bool {
    let is_retained = |each: &PersistentVolume| each.spec().persistent_volume_reclaim_policy() == "Retain";
    if old.status().phase() != "Released" || !is_retained(old) || is_retained(volume) {
        return false;
    }
    let claim_uid = old.spec().claim_ref().map_or("", |claim| claim.uid());
    // The registry drops the written status only after admission.
    let has_other_phase = volume.status().phase() != "Released";
    let has_other_claim = claim_uid.is_empty() || volume.spec().claim_ref().is_none_or(|each| each.uid() != claim_uid);
    let applied = volume.annotation(LAST_APPLIED).filter(|file| old.annotation(LAST_APPLIED) != Some(file));
    has_other_phase || has_other_claim || applied.is_some_and(|file| file.contains(claim_uid))
}

/// Adds finalizers to what is stored on.
#[derive(Debug)]
pub(super) struct StorageObjectInUseProtection;

#[async_trait]
impl Plugin for StorageObjectInUseProtection {
    fn name(&self) -> &'static str {
        "StorageObjectInUseProtection"
    }

    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if let (Some(volume), Some(old), true) = (&review.object, &review.old, review.is_of("", "persistentvolumes"))
            && ends_retention_unawares(PersistentVolume::from_ref(volume), PersistentVolume::from_ref(old))
        {
            return Err(review.forbidden(
                "the volume is Released, so this reclaim policy would delete its data at once. To use the data again, keep \
                 Retain and remove spec.claimRef.uid. To delete it, change only the policy, with kubectl patch",
            ));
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
    async fn only_a_write_that_knows_of_the_release_ends_a_volumes_retention() {
        let volume = |(phase, policy, uid, applied): (&str, &str, &str, &str)| {
            format!(
                "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: a, annotations: {{{LAST_APPLIED}: '{applied}'}}}}, \
                 spec: {{persistentVolumeReclaimPolicy: {policy}, claimRef: {{name: c, uid: '{uid}'}}}}, status: {{phase: {phase}}}}}"
            )
        };
        let retained = ("Released", "Retain", "u1", "");
        for (old, new, is_refused) in [
            (retained, ("Bound", "Delete", "u1", ""), true),
            (retained, ("Pending", "Recycle", "u1", ""), true),
            (retained, ("Released", "Delete", "", ""), true),
            (retained, ("Released", "Delete", "u2", ""), true),
            (retained, ("Released", "Delete", "u1", "uid: u1"), true),
            (("Released", "Retain", "", ""), ("Released", "Delete", "", ""), true),
            (retained, ("Released", "Delete", "u1", ""), false),
            (retained, ("Released", "Delete", "u1", "a manifest"), false),
            (retained, ("Bound", "Retain", "", "uid: u1"), false),
            (("Released", "Retain", "u1", "uid: u1"), ("Released", "Delete", "u1", "uid: u1"), false),
            (("Bound", "Retain", "u1", ""), ("Pending", "Delete", "u1", "uid: u1"), false),
        ] {
            let answer = said(&StorageObjectInUseProtection, &mut review(&volume(new), Some(&volume(old)))).await;
            assert_eq!(!answer.is_empty(), is_refused, "{old:?} to {new:?}: {answer}");
        }
    }
}
