//! The messages that a node needs of CSI v1 and of the kubelet's plugin registration. Some hold secrets: never log them.

use std::collections::BTreeMap;

pub(crate) type Strings = BTreeMap<String, String>;

/// Node capabilities.
pub(crate) const STAGE_UNSTAGE_VOLUME: i32 = 1;
pub(crate) const GET_VOLUME_STATS: i32 = 2;
pub(crate) const EXPAND_VOLUME: i32 = 3;
pub(crate) const SINGLE_NODE_MULTI_WRITER: i32 = 5;
pub(crate) const VOLUME_MOUNT_GROUP: i32 = 6;

pub(crate) enum AccessMode {
    SingleNodeWriter = 1,
    MultiNodeReaderOnly = 3,
    MultiNodeMultiWriter = 5,
    SingleNodeSingleWriter = 6,
    SingleNodeMultiWriter = 7,
}

/// Any message without fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PluginInfo {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) endpoint: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) supported_versions: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    pub(crate) plugin_registered: bool,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

/// NodeGetInfoResponse.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NodeInfo {
    #[prost(string, tag = "1")]
    pub(crate) node_id: String,
    #[prost(int64, tag = "2")]
    pub(crate) max_volumes_per_node: i64,
    #[prost(message, optional, tag = "3")]
    pub(crate) accessible_topology: Option<Topology>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Topology {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(crate) segments: Strings,
}

/// NodeGetCapabilitiesResponse.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NodeCapabilities {
    #[prost(message, repeated, tag = "1")]
    pub(crate) capabilities: Vec<NodeCapability>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct NodeCapability {
    #[prost(message, optional, tag = "1")]
    pub(crate) rpc: Option<Enumerated>,
}

/// NodeServiceCapability.RPC and VolumeCapability.AccessMode.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Enumerated {
    #[prost(int32, tag = "1")]
    pub(crate) value: i32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct VolumeCapability {
    #[prost(message, optional, tag = "2")]
    pub(crate) mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub(crate) access_mode: Option<Enumerated>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct MountVolume {
    #[prost(string, tag = "1")]
    pub(crate) fs_type: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) mount_flags: Vec<String>,
    #[prost(string, tag = "3")]
    pub(crate) volume_mount_group: String,
}

/// NodeStageVolumeRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Stage {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) publish_context: Strings,
    #[prost(string, tag = "3")]
    pub(crate) staging_target_path: String,
    #[prost(message, optional, tag = "4")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) secrets: Strings,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(crate) volume_context: Strings,
}

/// NodePublishVolumeRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Publish {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) publish_context: Strings,
    #[prost(string, tag = "3")]
    pub(crate) staging_target_path: String,
    #[prost(string, tag = "4")]
    pub(crate) target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    pub(crate) readonly: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(crate) secrets: Strings,
    #[prost(btree_map = "string, string", tag = "8")]
    pub(crate) volume_context: Strings,
}

/// NodeUnstageVolumeRequest and NodeUnpublishVolumeRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Undo {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) path: String,
}

/// NodeExpandVolumeRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Expand {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) volume_path: String,
    #[prost(message, required, tag = "3")]
    pub(crate) capacity_range: CapacityRange,
    #[prost(string, tag = "4")]
    pub(crate) staging_target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(crate) secrets: Strings,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct CapacityRange {
    #[prost(int64, tag = "1")]
    pub(crate) required_bytes: i64,
}

/// NodeGetVolumeStatsRequest.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GetStats {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) volume_path: String,
}

/// NodeGetVolumeStatsResponse.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Stats {
    #[prost(message, repeated, tag = "1")]
    pub(crate) usage: Vec<Usage>,
}

/// VolumeUsage. The unit is 1 for bytes, and 2 for inodes.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Usage {
    #[prost(int64, tag = "1")]
    pub(crate) available: i64,
    #[prost(int64, tag = "2")]
    pub(crate) total: i64,
    #[prost(int64, tag = "3")]
    pub(crate) used: i64,
    #[prost(int32, tag = "4")]
    pub(crate) unit: i32,
}
