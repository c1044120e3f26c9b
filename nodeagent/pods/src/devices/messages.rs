//! The messages of the device plugin API `v1beta1`, and the agent's record of allocations.

use fairlead_cri::{Labels as Strings, v1};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RegisterRequest {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(string, tag = "2")]
    pub(super) endpoint: String,
    #[prost(string, tag = "3")]
    pub(super) resource_name: String,
}

/// DevicePluginOptions.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Options {
    #[prost(bool, tag = "1")]
    pub(super) pre_start_required: bool,
    #[prost(bool, tag = "2")]
    pub(super) get_preferred_allocation_available: bool,
}

/// ListAndWatchResponse.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct DeviceList {
    #[prost(message, repeated, tag = "1")]
    pub(super) devices: Vec<Device>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Device {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "2")]
    pub(super) health: String,
}

/// ContainerAllocateRequest, ContainerPreferredAllocationResponse and PreStartContainerRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Ids {
    #[prost(string, repeated, tag = "1")]
    pub(super) ids: Vec<String>,
}

/// AllocateRequest and PreferredAllocationResponse.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct IdsByContainer {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Ids>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PreferredAllocationRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Choice>,
}

/// ContainerPreferredAllocationRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Choice {
    #[prost(string, repeated, tag = "1")]
    pub(super) available: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    pub(super) must_include: Vec<String>,
    #[prost(int32, tag = "3")]
    pub(super) size: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct AllocateResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) containers: Vec<Access>,
}

/// ContainerAllocateResponse. Its mounts and devices have the field numbers of CRI's.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Access {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(super) envs: Strings,
    #[prost(message, repeated, tag = "2")]
    pub(super) mounts: Vec<v1::Mount>,
    #[prost(message, repeated, tag = "3")]
    pub(super) devices: Vec<v1::Device>,
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) annotations: Strings,
    #[prost(message, repeated, tag = "5")]
    pub(super) cdi_devices: Vec<v1::CdiDevice>,
}

/// The resources that plugins have ever registered, and their allocated devices.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Checkpoint {
    #[prost(string, repeated, tag = "1")]
    pub(super) resources: Vec<String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) allocations: Vec<Allocation>,
}

/// One container's devices of one resource. Those of an init container are reusable within its pod.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Allocation {
    #[prost(string, tag = "1")]
    pub(super) pod_uid: String,
    #[prost(string, tag = "2")]
    pub(super) container: String,
    #[prost(string, tag = "3")]
    pub(super) resource: String,
    #[prost(string, repeated, tag = "4")]
    pub(super) ids: Vec<String>,
    #[prost(bool, tag = "5")]
    pub(super) is_reusable: bool,
    #[prost(message, required, tag = "6")]
    pub(super) access: Access,
}
