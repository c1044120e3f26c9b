//! One recorded write.

use serde::{Deserialize, Serialize};

use crate::{Cause, is_default};

/// What a write did to the stored object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Effect {
    /// It is new.
    Created,
    /// It changed, or was marked for deletion.
    #[default]
    Updated,
    /// It was removed.
    Deleted,
}

/// A span of time. It may lie within another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Step {
    /// Such as `authorization`, `webhook` or `image pull`.
    pub name: String,
    /// Such as the webhook's or the image's name.
    #[serde(skip_serializing_if = "is_default")]
    pub detail: String,
    /// When it began.
    pub start: u64,
    /// When it ended.
    pub end: u64,
}

impl Step {
    /// A step from `start` to `end`.
    pub fn new(name: &str, detail: &str, start: u64, end: u64) -> Step {
        Step { name: name.to_owned(), detail: detail.to_owned(), start, end }
    }
}

/// One write. It holds no value of the object, apart from the status of its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Entry {
    /// The store's revision; 0 if the apiserver did not learn whether the write was applied.
    pub revision: u64,
    /// The object's revision before; 0 for a new object.
    pub previous: u64,
    /// What happened to the object.
    pub effect: Effect,
    /// The plural and the group, such as `pods` or `deployments.apps`.
    pub resource: String,
    /// The object's kind.
    pub kind: String,
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The object's UID.
    pub uid: String,
    /// The UID of the owner that controls the object.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: String,
    /// `create`, `update`, `patch`, `apply` or `delete`.
    pub verb: String,
    /// Such as `status` or `binding`.
    #[serde(skip_serializing_if = "is_default")]
    pub subresource: String,
    /// The user that the write was authorized for.
    pub user: String,
    /// The authenticated user, if it impersonated `user`.
    #[serde(skip_serializing_if = "is_default")]
    pub impersonator: String,
    /// The `User-Agent`.
    pub client: String,
    /// The id of one run of kubectl.
    #[serde(skip_serializing_if = "is_default")]
    pub session: String,
    /// Such as `kubectl apply`.
    #[serde(skip_serializing_if = "is_default")]
    pub command: String,
    /// The request's id in the audit log.
    pub audit_id: String,
    /// The address of the apiserver.
    pub apiserver: String,
    /// When the request arrived.
    pub received: u64,
    /// When the store confirmed the write.
    pub time: u64,
    /// The order in the journal. It equals `time`, except that it never repeats or goes back.
    pub position: u64,
    /// The changed fields, such as `spec.containers[web].image`. A last `...` stands for more.
    #[serde(skip_serializing_if = "is_default")]
    pub paths: Vec<String>,
    /// The conditions whose status changed, such as `Ready=True`.
    #[serde(skip_serializing_if = "is_default")]
    pub conditions: Vec<String>,
    /// The steps in the apiserver, if the query requested them.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<Step>,
    /// The cause that the client sent.
    #[serde(skip_serializing_if = "is_default")]
    pub cause: Option<Cause>,
    /// Why the client's cause was rejected.
    #[serde(skip_serializing_if = "is_default")]
    pub cause_error: String,
}
