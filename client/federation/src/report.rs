//! The status of a Placement and of a ClusterProfile. Strings may come from members: escape them before display.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ObjectId;

/// Where one object runs, and why: the status of its Placement.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Placed {
    /// The object on the hub.
    pub object: ObjectId,
    /// The placement policy's name; empty if the object only follows a workload.
    pub policy: String,
    /// Whether every cluster is ready and there is no problem.
    pub ready: bool,
    /// The clusters that have the object, are to get it, or are to delete it.
    pub clusters: Vec<Assignment>,
    /// What needs attention.
    pub problems: Vec<Problem>,
}

/// An object in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Assignment {
    /// The member's name.
    pub cluster: String,
    /// `Ready`, `Progressing`, `Pending`, `Failed`, `Deleting`, or the member's state if that is not `Ready`.
    pub state: String,
    /// The replicas that the cluster is to run, for kinds that have replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
    /// How many of them are known to be ready.
    pub ready_replicas: i64,
    /// Why the object is there.
    pub why: String,
}

/// A reason why an object is not where its policy wants it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Problem {
    /// One word, which is also the reason of the Event.
    pub reason: String,
    /// A sentence that names the cluster and the cause.
    pub message: String,
    /// The policies whose status shows it, each as `KIND/NAME`.
    pub policies: Vec<String>,
}

/// A `metav1.Condition`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Condition {
    /// What it is about.
    pub r#type: String,
    /// `True` or `False`.
    pub status: String,
    /// One word.
    pub reason: String,
    /// A sentence.
    pub message: String,
    /// When `status` last changed.
    pub last_transition_time: String,
}

impl Condition {
    /// A condition that takes its time from `old` if its status is unchanged, and is of now otherwise.
    pub fn new(old: &[Condition], name: &str, holds: bool, reason: &str, message: &str) -> Condition {
        let status = if holds { "True" } else { "False" };
        let last_transition_time = old.iter().find(|old| old.r#type == name && old.status == status).map_or_else(
            || fairlead_client::clock::now().format(fairlead_api::time::Precision::Seconds),
            |old| old.last_transition_time.clone(),
        );
        let (reason, message) = (reason.into(), message.into());
        Condition { r#type: name.into(), status: status.into(), reason, message, last_transition_time }
    }
}

/// The status of a ClusterProfile (KEP-4322).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ProfileStatus {
    /// `ControlPlaneHealthy`; `ClusterSet` for a member that shares Services; `ObjectsManaged` for one with orphans;
    /// `ClaimsUsed` for one that has kept claims.
    pub conditions: Vec<Condition>,
    /// Has the key `kubernetes`.
    pub version: BTreeMap<String, String>,
    /// The member's nodes and capacity.
    pub properties: Vec<Property>,
}

/// A property of a ClusterProfile.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Property {
    /// Such as `free-cpu`.
    pub name: String,
    /// A quantity.
    pub value: String,
}

impl Property {
    /// From its parts.
    pub fn new(name: &str, value: String) -> Property {
        Property { name: name.into(), value }
    }
}
