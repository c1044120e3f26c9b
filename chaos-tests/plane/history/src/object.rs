//! The summary of an API object: what the guarantees need of it, and no more.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::is_default;

/// The name of a resource in a history: the plural for built-in groups (`deployments`), else `plural.group`.
pub fn resource_name(group: &str, plural: &str) -> String {
    match !group.contains('.') || group.ends_with(".k8s.io") {
        true => plural.to_owned(),
        false => format!("{plural}.{group}"),
    }
}

/// A label whose value is unique to one create call. Two objects with one value mean that the call was applied twice.
pub const ONCE_LABEL: &str = "chaos.fairlead.io/once";

/// Writers change this label, so that objects enter and leave a selection.
pub const SIDE_LABEL: &str = "chaos.fairlead.io/side";

/// The suite's custom resource. In each version, the one selectable field of its spec has the value of [`SIDE_LABEL`].
pub const WIDGETS: &str = "widgets.chaos.fairlead.io";

/// Names an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    /// See [`resource_name`].
    pub resource: String,
    /// Empty for a cluster-scoped object.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// Empty in a request for a collection.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
}

impl Key {
    /// A key from its parts.
    pub fn new(resource: impl Into<String>, namespace: impl Into<String>, name: impl Into<String>) -> Key {
        Key { resource: resource.into(), namespace: namespace.into(), name: name.into() }
    }

    /// The object that is stored under an etcd key, or `None` if the key holds no API object.
    pub fn from_store_path(path: &str) -> Option<Key> {
        let parts: Vec<&str> = path.strip_prefix("/registry/")?.split('/').collect();
        let (resource, rest) = match parts.as_slice() {
            ["journalpeers" | "masterleases" | "peerserverleases" | "ranges", ..] | [] => return None,
            ["minions", rest @ ..] => ("nodes".to_owned(), rest),
            ["controllers", rest @ ..] => ("replicationcontrollers".to_owned(), rest),
            ["ingress", rest @ ..] => ("ingresses".to_owned(), rest),
            ["services", "specs", rest @ ..] => ("services".to_owned(), rest),
            ["services", "endpoints", rest @ ..] => ("endpoints".to_owned(), rest),
            [group, plural, rest @ ..] if group.contains('.') => (resource_name(group, plural), rest),
            [plural, rest @ ..] => ((*plural).to_owned(), rest),
        };
        match rest {
            [name] => Some(Key::new(resource, "", *name)),
            [namespace, name] => Some(Key::new(resource, *namespace, *name)),
            _ => None,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.resource)?;
        [&self.namespace, &self.name].iter().filter(|part| !part.is_empty()).try_for_each(|part| write!(f, "/{part}"))
    }
}

/// One version of an object in a list, an event or a cache. The resource follows from the context.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Item {
    /// Empty for a cluster-scoped object.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.resourceVersion`, or 0 if there is none.
    pub rv: u64,
}

/// The summary of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Object {
    /// Its resource, namespace and name.
    pub key: Key,
    /// `kind`, by which owner references name it.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: String,
    /// `metadata.uid`.
    #[serde(skip_serializing_if = "is_default")]
    pub uid: String,
    /// `metadata.resourceVersion`, or 0 if there is none, as in a stored value.
    #[serde(skip_serializing_if = "is_default")]
    pub rv: u64,
    /// `metadata.generation`.
    #[serde(skip_serializing_if = "is_default")]
    pub generation: i64,
    /// `metadata.labels`, for replaying label selectors.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
    /// `metadata.ownerReferences`.
    #[serde(skip_serializing_if = "is_default")]
    pub owners: Vec<Owner>,
    /// `metadata.deletionTimestamp` in seconds since 1970.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted_at: Option<i64>,
    /// `metadata.finalizers`.
    #[serde(skip_serializing_if = "is_default")]
    pub finalizers: Vec<String>,
    /// What is specific to the kind.
    #[serde(skip_serializing_if = "is_default")]
    pub facts: Facts,
}

impl Object {
    /// This version as a list item.
    pub fn item(&self) -> Item {
        Item { namespace: self.key.namespace.clone(), name: self.key.name.clone(), uid: self.uid.clone(), rv: self.rv }
    }

    /// The owner that is its controller.
    pub fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.controller)
    }
}

/// An owner reference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    /// The owner's kind.
    pub kind: String,
    /// The owner's name.
    pub name: String,
    /// The owner's UID.
    pub uid: String,
    /// Whether the owner is the managing controller.
    #[serde(skip_serializing_if = "is_default")]
    pub controller: bool,
}

/// The fields of one kind that guarantees refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Facts {
    /// Any other kind, or an object of which only the metadata is known.
    #[default]
    None,
    /// A Pod.
    Pod(Pod),
    /// A Node.
    Node(Node),
    /// A Lease.
    Lease(Lease),
    /// A ReplicaSet.
    ReplicaSet(ReplicaSet),
    /// A Deployment.
    Deployment(Deployment),
    /// A StatefulSet.
    StatefulSet(StatefulSet),
    /// A DaemonSet.
    DaemonSet(DaemonSet),
    /// A Job.
    Job(Job),
    /// A CronJob.
    CronJob(CronJob),
}

/// Amounts of the resources that the scheduler accounts for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Resources {
    /// CPU in thousandths of a core.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_millis: u64,
    /// Memory.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_bytes: u64,
}

/// A pod's `status.phase`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PodPhase {
    /// `Pending`, or not set.
    #[default]
    Pending,
    /// `Running`.
    Running,
    /// `Succeeded`.
    Succeeded,
    /// `Failed`.
    Failed,
    /// `Unknown`.
    Unknown,
}

impl PodPhase {
    /// Whether it is `Succeeded` or `Failed`.
    pub fn is_terminal(self) -> bool {
        matches!(self, PodPhase::Succeeded | PodPhase::Failed)
    }
}

/// Facts of a Pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pod {
    /// `spec.nodeName`.
    #[serde(skip_serializing_if = "is_default")]
    pub node: String,
    /// `status.phase`.
    #[serde(skip_serializing_if = "is_default")]
    pub phase: PodPhase,
    /// Whether the condition `Ready` is true.
    #[serde(skip_serializing_if = "is_default")]
    pub ready: bool,
    /// Its effective requests.
    #[serde(skip_serializing_if = "is_default")]
    pub requests: Resources,
    /// Whether `spec.restartPolicy` is `Never`.
    #[serde(skip_serializing_if = "is_default")]
    pub never_restarts: bool,
    /// Whether more than resources and taints can keep it from a node: a node selector, affinity, topology spread,
    /// host ports, claims, scheduling gates, other resources than CPU and memory, or another scheduler.
    #[serde(skip_serializing_if = "is_default")]
    pub constrained: bool,
    /// `spec.priority`.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i32,
    /// `status.nominatedNodeName`.
    #[serde(skip_serializing_if = "is_default")]
    pub nominated_node: String,
    /// The reason of a true `DisruptionTarget` condition, such as `PreemptionByScheduler`.
    #[serde(skip_serializing_if = "is_default")]
    pub disruption: String,
    /// The one node that its required node affinity names by `metadata.name`, as for the pods of a DaemonSet.
    #[serde(skip_serializing_if = "is_default")]
    pub target_node: String,
    /// How many seconds it tolerates `node.kubernetes.io/unreachable:NoExecute`: `i64::MAX` for ever, `None` not at all.
    #[serde(skip_serializing_if = "is_default")]
    pub tolerates_unreachable: Option<i64>,
    /// The annotation `batch.kubernetes.io/job-completion-index`.
    #[serde(skip_serializing_if = "is_default")]
    pub completion_index: Option<u32>,
}

/// A taint of a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Taint {
    /// Its key.
    pub key: String,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: String,
}

/// Facts of a Node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// The condition `Ready`; `None` if it is `Unknown` or missing.
    #[serde(skip_serializing_if = "is_default")]
    pub ready: Option<bool>,
    /// `spec.unschedulable`.
    #[serde(skip_serializing_if = "is_default")]
    pub unschedulable: bool,
    /// `spec.taints`.
    #[serde(skip_serializing_if = "is_default")]
    pub taints: Vec<Taint>,
    /// `status.allocatable`.
    #[serde(skip_serializing_if = "is_default")]
    pub allocatable: Resources,
    /// `status.allocatable.pods`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_pods: u64,
}

/// Facts of a Lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lease {
    /// `spec.holderIdentity`; empty once released.
    pub holder: String,
    /// `spec.leaseTransitions`, the fencing epoch.
    pub transitions: i64,
    /// `spec.leaseDurationSeconds`.
    pub duration_seconds: i64,
}

/// The status of a workload that has replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaStatus {
    /// `observedGeneration`.
    #[serde(skip_serializing_if = "is_default")]
    pub observed_generation: i64,
    /// `replicas`; of a DaemonSet `currentNumberScheduled`.
    #[serde(skip_serializing_if = "is_default")]
    pub replicas: u32,
    /// `readyReplicas`; of a DaemonSet `numberReady`.
    #[serde(skip_serializing_if = "is_default")]
    pub ready: u32,
    /// `updatedReplicas`; of a DaemonSet `updatedNumberScheduled`.
    #[serde(skip_serializing_if = "is_default")]
    pub updated: u32,
}

/// Facts of a ReplicaSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaSet {
    /// `spec.replicas`.
    pub replicas: u32,
    /// Its status.
    pub status: ReplicaStatus,
}

/// Facts of a Deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deployment {
    /// `spec.replicas`.
    pub replicas: u32,
    /// `spec.paused`.
    #[serde(skip_serializing_if = "is_default")]
    pub paused: bool,
    /// Whether the strategy is `Recreate`.
    #[serde(skip_serializing_if = "is_default")]
    pub recreate: bool,
    /// `maxSurge` as a number of pods, rounded up.
    #[serde(skip_serializing_if = "is_default")]
    pub max_surge: u32,
    /// `maxUnavailable` as a number of pods, rounded down; 1 if both this and `maxSurge` would be 0.
    #[serde(skip_serializing_if = "is_default")]
    pub max_unavailable: u32,
    /// Its status.
    pub status: ReplicaStatus,
}

/// Facts of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatefulSet {
    /// `spec.replicas`.
    pub replicas: u32,
    /// `spec.ordinals.start`.
    #[serde(skip_serializing_if = "is_default")]
    pub first_ordinal: u32,
    /// Whether `spec.podManagementPolicy` is `Parallel`.
    #[serde(skip_serializing_if = "is_default")]
    pub parallel: bool,
    /// Its status.
    pub status: ReplicaStatus,
}

/// Facts of a DaemonSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DaemonSet {
    /// Whether its rolling update has a `maxSurge` above zero.
    #[serde(skip_serializing_if = "is_default")]
    pub surges: bool,
    /// `status.desiredNumberScheduled`.
    pub desired: u32,
    /// Its status.
    pub status: ReplicaStatus,
}

/// Facts of a Job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    /// `spec.completions`.
    #[serde(skip_serializing_if = "is_default")]
    pub completions: Option<u32>,
    /// `spec.parallelism`.
    pub parallelism: u32,
    /// `spec.suspend`.
    #[serde(skip_serializing_if = "is_default")]
    pub suspended: bool,
    /// `status.succeeded`.
    #[serde(skip_serializing_if = "is_default")]
    pub succeeded: u32,
    /// `status.failed`.
    #[serde(skip_serializing_if = "is_default")]
    pub failed: u32,
    /// `Some(true)` with the condition `Complete`, `Some(false)` with `Failed`.
    #[serde(skip_serializing_if = "is_default")]
    pub finished: Option<bool>,
    /// The annotation `batch.kubernetes.io/cronjob-scheduled-timestamp`.
    #[serde(skip_serializing_if = "is_default")]
    pub scheduled_for: String,
}

/// Facts of a CronJob.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CronJob {
    /// Whether `spec.concurrencyPolicy` is `Forbid`.
    #[serde(skip_serializing_if = "is_default")]
    pub forbids_concurrency: bool,
    /// `spec.suspend`.
    #[serde(skip_serializing_if = "is_default")]
    pub suspended: bool,
}
