//! resource.k8s.io: devices, who asks for them, and who uses them.

mod allocation;
mod capacity;
mod claim_spec;
mod device;
pub(crate) mod device_class;
pub(crate) mod resource_claim;
pub(crate) mod resource_claim_template;
pub(crate) mod resource_slice;
mod selectors;
mod words;

pub use selectors::device_selectors;
