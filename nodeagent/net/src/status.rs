//! What a node reports about its network, at `/network` of its HTTPS port.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of a node's network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// The name of the backend.
    pub backend: String,
    /// Whether the data plane process carries the tunnel's packets.
    pub user_space_tunnel: bool,
    /// The pods' MTU.
    pub mtu: u32,
    /// The node's address.
    pub address: String,
    /// The node's IPv4 pod CIDR; empty until it has one.
    pub pod_cidr: String,
    /// The other nodes, or with BGP the neighbours.
    pub peers: Vec<PeerStatus>,
    /// The gateway of each route to other nodes' pods, as the kernel has them.
    pub routes: BTreeMap<String, String>,
    /// The number of Services in the kernel, once the proxy has written its rules.
    pub services: Option<usize>,
    /// The policies in force, as `namespace/name`, each with the number of this node's pods that it selects.
    pub policies: Option<BTreeMap<String, usize>>,
    /// What is wrong, by part.
    pub problems: BTreeMap<String, Vec<String>>,
}

/// A node or a router that pod traffic is exchanged with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    /// The node's name; empty for a router.
    pub name: String,
    /// Its address.
    pub address: String,
    /// `routed`; with BGP `established`, or why the session is down. It begins with `unreachable` if probes get no response.
    pub state: String,
}

impl PeerStatus {
    /// Whether routes are exchanged with it.
    pub fn is_up(&self) -> bool {
        matches!(self.state.as_str(), "routed" | "established")
    }
}
