//! Which volume suits a claim, and what the two look like at each step of binding and unbinding.

use std::cmp::Reverse;

use fairlead_client::cache::Key;
use fairlead_client::typed::Cached;
use fairlead_typed::core_v1::{PersistentVolume, PersistentVolumeClaim};
use fairlead_typed::storage_v1::StorageClass;
use fairlead_typed::{Kind as _, Quantity};

const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
pub(super) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
pub(super) const MIGRATED_TO: &str = "pv.kubernetes.io/migrated-to";

/// The CSI drivers that replace in-tree plugins.
const MIGRATED_PLUGINS: [(&str, &str); 7] = [
    ("kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("kubernetes.io/azure-file", "file.csi.azure.com"),
    ("kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("kubernetes.io/portworx-volume", "pxd.portworx.com"),
    ("kubernetes.io/vsphere-volume", "csi.vsphere.vmware.com"),
];

/// The external program that serves a provisioner name; `None` for an in-tree plugin without a CSI driver.
pub(super) fn external_provisioner(name: &str) -> Option<&str> {
    match MIGRATED_PLUGINS.iter().find(|(plugin, _)| *plugin == name) {
        Some((_, driver)) => Some(driver),
        None => (!name.starts_with("kubernetes.io/")).then_some(name),
    }
}

/// `None` leaves the choice to the default class; an empty name asks for no class.
pub(super) fn requested_class(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotation(BETA_CLASS).or(claim.spec().storage_class_name())
}

pub(super) fn volume_class(volume: &PersistentVolume) -> &str {
    volume.annotation(BETA_CLASS).unwrap_or(volume.spec().storage_class_name())
}

/// The newest of the classes that are marked as the default.
pub(super) fn default_class(classes: &[Cached<StorageClass>]) -> Option<&str> {
    let annotations =
        ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
    let defaults = classes.iter().filter(|class| annotations.iter().any(|key| class.annotation(key) == Some("true")));
    defaults.map(|class| (Reverse(class.creation_timestamp()), class.name())).min().map(|(_, name)| name)
}

pub(super) fn is_bind_completed(claim: &PersistentVolumeClaim) -> bool {
    claim.annotation(BIND_COMPLETED).is_some()
}

pub(super) fn claim_of(volume: &PersistentVolume) -> Option<Key> {
    volume.spec().claim_ref().map(|claim| Key::new(claim.namespace(), claim.name()))
}

pub(super) fn is_released(volume: &PersistentVolume) -> bool {
    matches!(volume.status().phase(), "Released" | "Failed")
}

/// Whether the volume is bound to the claim, or reserved for its name.
///
/// A claim that is created from a saved file has a new UID. If both still name each other, and the volume was not released in
/// between, they belong together.
pub(super) fn points_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let is_restored = claim.spec().volume_name() == volume.name() && !is_released(volume);
    volume.spec().claim_ref().is_some_and(|target| {
        (target.namespace(), target.name()) == (claim.namespace(), claim.name())
            && (is_restored || ["", claim.uid()].contains(&target.uid()))
    })
}

pub(super) fn size(volume: &PersistentVolume) -> Option<Quantity> {
    volume.spec().capacity().get("storage")
}

pub(super) fn has_same_mode(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec().volume_mode().unwrap_or("Filesystem") == claim.spec().volume_mode().unwrap_or("Filesystem")
}

/// Why the volume cannot serve the claim. The class of a volume that is reserved for the claim does not matter.
pub(super) fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<String> {
    let (offered, wanted) = (volume.spec(), claim.spec());
    let reason = if volume.is_terminating() {
        return Some(format!("the volume is marked for deletion {:?}", volume.name()));
    } else if size(volume) < wanted.resources().requests().get("storage") {
        "requested PV is too small"
    } else if !points_to(volume, claim) && volume_class(volume) != requested_class(claim).unwrap_or("") {
        "storageClassName does not match"
    } else if offered.volume_attributes_class_name().unwrap_or("")
        != wanted.volume_attributes_class_name().unwrap_or("")
    {
        "volumeAttributesClassName does not match"
    } else if !has_same_mode(volume, claim) {
        "incompatible volumeMode"
    } else if !wanted.access_modes().iter().all(|mode| offered.access_modes().contains(mode)) {
        "incompatible accessMode"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Of the volumes reserved for the claim, the one whose binding has begun, else any that suits.
pub(super) fn best_reserved(
    volumes: Vec<Cached<PersistentVolume>>,
    claim: &PersistentVolumeClaim,
) -> Option<Cached<PersistentVolume>> {
    let suitable = volumes.into_iter().filter(|volume| points_to(volume, claim) && mismatch(volume, claim).is_none());
    suitable.min_by_key(|volume| volume.spec().claim_ref().is_some_and(|target| target.uid().is_empty()))
}

/// Of the available volumes that suit, the smallest among those with the fewest access modes.
pub(super) fn best_available(
    volumes: Vec<Cached<PersistentVolume>>,
    claim: &PersistentVolumeClaim,
) -> Option<Cached<PersistentVolume>> {
    let is_selected =
        |volume: &PersistentVolume| claim.spec().selector().is_none_or(|each| each.matches(volume.metadata().labels()));
    let suitable = volumes.into_iter().filter(|volume| is_selected(volume) && mismatch(volume, claim).is_none());
    suitable.min_by_key(|volume| (volume.spec().access_modes().len(), size(volume)))
}

pub(super) fn bound_volume(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> PersistentVolume {
    let mut bound = volume.clone();
    if !points_to(volume, claim) {
        bound.metadata_mut().annotations_mut().insert(BOUND_BY_CONTROLLER, "yes");
    }
    if volume.spec().claim_ref().is_none_or(|target| target.uid() != claim.uid()) {
        bound.spec_mut().set_claim_ref(claim.object_reference().with_resource_version(claim.resource_version()));
    }
    bound
}

/// A reservation by a user outlives the binding.
pub(super) fn unbound_volume(volume: &PersistentVolume) -> PersistentVolume {
    let mut unbound = volume.clone();
    unbound.metadata_mut().annotations_mut().remove(super::recycler::POD_ANNOTATION);
    if volume.annotation(BOUND_BY_CONTROLLER).is_some() {
        unbound.metadata_mut().annotations_mut().remove(BOUND_BY_CONTROLLER);
        unbound.spec_mut().clear_claim_ref();
    } else {
        unbound.spec_mut().claim_ref_mut().set_uid("");
    }
    unbound
}

pub(super) fn bound_claim(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaim {
    let mut bound = claim.clone();
    if claim.spec().volume_name() != volume.name() {
        bound.spec_mut().set_volume_name(volume.name());
        bound.metadata_mut().annotations_mut().insert(BOUND_BY_CONTROLLER, "yes");
    }
    if !is_bind_completed(claim) {
        bound.metadata_mut().annotations_mut().insert(BIND_COMPLETED, "yes");
    }
    bound
}

pub(super) fn bound_claim_status(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaim {
    let mut bound = claim.clone();
    let status = bound.status_mut();
    status.set_phase("Bound");
    status.set_access_modes(volume.spec().access_modes());
    // Afterwards these fields belong to the resizer.
    if claim.status().phase() != "Bound" {
        status.set_capacity(volume.spec().capacity().iter());
        let before_resize = volume.annotation("volume.alpha.kubernetes.io/pre-resize-capacity");
        if let Some(size) = before_resize.and_then(|text| Quantity::parse(text).ok()) {
            status.capacity_mut().insert("storage", size);
        }
        if let Some(class) = volume.spec().volume_attributes_class_name() {
            status.set_current_volume_attributes_class_name(class);
        }
    }
    bound
}
