//! The group `storage.k8s.io`: classes of volumes, drivers, and who has what attached.

mod csi_driver;
mod csi_node;
mod csi_storage_capacity;
mod parameters;
mod storage_class;
mod volume_attachment;
mod volume_attributes_class;

use crate::strategy::Strategy;

/// What decides about a resource of this group.
pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "csidrivers" => &csi_driver::CsiDriver,
        "csinodes" => &csi_node::CsiNode,
        "csistoragecapacities" => &csi_storage_capacity::CsiStorageCapacity,
        "storageclasses" => &storage_class::StorageClass,
        "volumeattachments" => &volume_attachment::VolumeAttachment,
        "volumeattributesclasses" => &volume_attributes_class::VolumeAttributesClass,
        _ => return None,
    })
}
