//! The annotations and ConfigMaps through which Fairlead's own components share state.

use crate::core_v1::{ConfigMap, Node};
use crate::kind::Kind as _;

/// The namespace of the ConfigMaps that are named here.
pub const SYSTEM: &str = "kube-system";
/// The annotation of a Node with the SHA-256 of its machine's public key, in hex.
pub const NODE_KEY: &str = "fairlead.io/node-key";
/// The ConfigMap with the cluster-wide settings. Only a cluster of `fairlead server` has it.
pub const SETTINGS: &str = "fairlead-settings";
/// The entry of [`SETTINGS`] that names the network backend, unless that is the default.
pub const NETWORK_BACKEND: &str = "network-backend";

/// The record of a Node's deletion, which ends the certificates for that name. It is stored in a ConfigMap.
///
/// It is written before the Node is removed, and takes effect with the removal. A Node that a restored store lacks has no record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeDeletion {
    /// The UID of the deleted Node.
    pub uid: Option<String>,
    /// The Unix time of the deletion.
    pub time: Option<i64>,
    /// The [`NODE_KEY`] of the machine that has been admitted for the name since.
    pub key: Option<String>,
}

impl NodeDeletion {
    /// The label of all records.
    pub const LABEL: &str = "fairlead.io/deleted-node";

    /// The name of a Node's record.
    pub fn name(node: &str) -> String {
        format!("fairlead-deleted-node.{node}")
    }

    /// An entry that is missing or malformed reads as `None`.
    pub fn read(record: &ConfigMap) -> NodeDeletion {
        let entry = |name| record.data().get(name);
        NodeDeletion {
            uid: entry("uid").map(str::to_owned),
            time: entry("time").and_then(|time| time.parse().ok()),
            key: entry("key").map(str::to_owned),
        }
    }

    /// Replaces the content of `record`.
    pub fn write(self, record: &mut ConfigMap) {
        let entries = [("uid", self.uid), ("time", self.time.map(|time| time.to_string())), ("key", self.key)];
        record.meta_mut().labels_mut().insert(NodeDeletion::LABEL, "true");
        record.set_data(entries.into_iter().filter_map(|(name, value)| Some((name, value?))));
    }

    /// Whether the recorded Node is gone. `current` is the Node that has the name now.
    pub fn is_in_effect(&self, current: Option<&Node>) -> bool {
        current.is_none_or(|node| self.uid.as_deref() != Some(node.uid()))
    }
}

/// On a volume that was released under `Retain`, with the volume's UID: an administrator agrees that its data is deleted.
pub const DELETE_DATA: &str = "fairlead.io/delete-data";
