//! What a federation's hub reports: its members, and where each object runs and why. See `docs/cluster/federation.md`.

mod id;
mod read;
mod report;

use fairlead_api::json;
use fairlead_api::object::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use id::{ObjectId, short_hash};
pub use read::{Member, Status, object, status};
pub use report::{Assignment, Condition, Placed, Problem, ProfileStatus, Property};

/// The API group of the federation's own kinds.
pub const GROUP: &str = "federation.fairlead.io";
/// The API group of ClusterProfile, ServiceExport and ServiceImport.
pub const MULTICLUSTER: &str = "multicluster.x-k8s.io";
/// The hub's namespace for ClusterProfiles, and for the Placements of cluster-scoped objects.
pub const NAMESPACE: &str = "fairlead-federation";
/// A member's namespace on the hub is its name after this prefix.
pub const MEMBER_PREFIX: &str = "fairlead-member-";
/// The name of the Lease and of the MemberReport in a member's namespace.
pub const MEMBER: &str = "federation-member";
/// The type of a ClusterProfile's condition whose reason is the member's state.
pub const HEALTHY: &str = "ControlPlaneHealthy";

/// Reads a field of a custom resource. A missing or malformed one gives the default, which must never order a change.
pub fn decode<T: DeserializeOwned + Default>(field: Option<&Value>) -> T {
    let mut bytes = Vec::new();
    field.inspect(|field| json::encode_value(&mut bytes, field));
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// The inverse of [`decode`].
pub fn encode(field: &impl Serialize) -> Value {
    let bytes = serde_json::to_vec(field).expect("the API's types have only strings as keys");
    json::decode_value(&bytes).expect("serde_json writes valid JSON")
}
