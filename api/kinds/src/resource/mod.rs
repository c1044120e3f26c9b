//! resource.k8s.io: devices, who asks for them, and who uses them.

mod allocation;
mod capacity;
mod claim_spec;
mod device;
mod device_class;
mod resource_claim;
mod resource_claim_template;
mod resource_slice;
mod selectors;
mod words;

pub use selectors::device_selectors;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "deviceclasses" => &device_class::DeviceClass,
        "resourceclaims" => &resource_claim::ResourceClaim,
        "resourceclaimtemplates" => &resource_claim_template::ResourceClaimTemplate,
        "resourceslices" => &resource_slice::ResourceSlice,
        _ => return None,
    })
}
