//! The custom resources that hub and agents exchange, and the marks that they put on other objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::rest::Resource;
use fairlead_federation_api::{GROUP, MEMBER_PREFIX, MULTICLUSTER, ObjectId, decode, encode};
use fairlead_typed::apps_v1::StatefulSet;
use fairlead_typed::{Kind, ResourceKind};
use ref_cast::RefCast;
use serde::{Deserialize, Serialize};

use crate::clusterset::Network;
use crate::plan::manifest;

/// Labels each object that the federation has created or adopted in a member. The value is its Work's name.
pub(crate) const WORK_LABEL: &str = "federation.fairlead.io/work";
/// Annotates such an object with the UID of the hub's object. An order to delete is valid for that UID alone.
/// On a Placement, it records the owner that the hub has set.
pub(crate) const SOURCE_UID: &str = "federation.fairlead.io/source-uid";
/// Annotates a member's namespace with the UID of the hub's namespace whose objects it holds.
pub(crate) const NAMESPACE_UID: &str = "federation.fairlead.io/namespace-uid";
/// Labels a claim that has outlasted its StatefulSet or its replica. The value is the name of the set's Work.
pub(crate) const KEPT: &str = "federation.fairlead.io/kept";
/// Annotates a StatefulSet's claim with the lowest of the hub's ordinals whose data it has held.
pub(crate) const ORDINAL: &str = "federation.fairlead.io/ordinal";
/// The label, with the Work's name, and the scheduling gate of an at-most-one pod.
pub(crate) const AT_MOST_ONE: &str = "federation.fairlead.io/at-most-one";
/// Annotates a member's Lease with the number of its heartbeats.
pub(crate) const SEQUENCE: &str = "federation.fairlead.io/sequence";
/// Annotates the Lease of a member that has found the hub restored, and takes no orders.
pub(crate) const HELD: &str = "federation.fairlead.io/held";
/// Labels the ReplicaSets that the hub keeps for Helm.
pub(crate) const SHADOW: &str = "federation.fairlead.io/shadow";
/// The durations that a member's Lease may have.
pub(crate) const LEASE_SECONDS: RangeInclusive<u64> = 8..=600;

macro_rules! kinds {
    ($($name:ident: $group:expr, $version:literal, $plural:literal, $namespaced:literal;)*) => {$(
        fairlead_typed::kind!($name, $group, $version, "A kind whose fields are read with `spec` and `status`.");

        impl ResourceKind for $name {
            const PLURAL: &'static str = $plural;
            const NAMESPACED: bool = $namespaced;
        }
    )*};
}

kinds! {
    PlacementPolicy: GROUP, "v1alpha1", "placementpolicies", true;
    ClusterPlacementPolicy: GROUP, "v1alpha1", "clusterplacementpolicies", false;
    OverridePolicy: GROUP, "v1alpha1", "overridepolicies", true;
    ClusterOverridePolicy: GROUP, "v1alpha1", "clusteroverridepolicies", false;
    Placement: GROUP, "v1alpha1", "placements", true;
    Work: GROUP, "v1alpha1", "works", true;
    MemberReport: GROUP, "v1alpha1", "memberreports", true;
    SharedService: GROUP, "v1alpha1", "sharedservices", true;
    SharedNetwork: GROUP, "v1alpha1", "sharednetworks", true;
    ClusterProfile: MULTICLUSTER, "v1alpha1", "clusterprofiles", true;
    ServiceExport: MULTICLUSTER, "v1beta1", "serviceexports", true;
    ServiceImport: MULTICLUSTER, "v1beta1", "serviceimports", true;
    CustomResourceDefinition: "apiextensions.k8s.io", "v1", "customresourcedefinitions", false;
}

pub(crate) fn named<K: Kind>(namespace: &str, name: &str) -> K {
    let mut object = K::default();
    object.set_namespace(namespace);
    object.set_name(name);
    object
}

pub(crate) fn with<K: Kind>(mut object: K, field: &'static str, value: &impl Serialize) -> K {
    object.fields.insert(field, encode(value));
    object
}

pub(crate) fn spec<T: serde::de::DeserializeOwned + Default>(object: &Object) -> T {
    decode(object.fields.get("spec"))
}

pub(crate) fn status<T: serde::de::DeserializeOwned + Default>(object: &Object) -> T {
    decode(object.fields.get("status"))
}

/// The object as a built-in kind, if it is of that kind.
pub(crate) fn as_kind<K: Kind>(object: &Object) -> Option<&K> {
    (object.kind.kind == K::KIND && object.kind.group == K::GROUP).then(|| K::from_ref(object))
}

pub(crate) fn is_kind<K: Kind>(id: &ObjectId) -> bool {
    id.kind == K::KIND && id.group == K::GROUP
}

/// Changes the object if it is of that kind.
pub(crate) fn edit_as<K: Kind>(object: &mut Object, edit: impl FnOnce(&mut K)) {
    if as_kind::<K>(object).is_some() {
        let mut typed = K::from_object(std::mem::replace(object, K::default().into_object()));
        edit(&mut typed);
        *object = typed.into_object();
    }
}

pub(crate) fn member_namespace(member: &str) -> String {
    format!("{MEMBER_PREFIX}{member}")
}

/// The member in whose namespace on the hub an object is.
pub(crate) fn member_of(object: &Object) -> Option<&str> {
    object.namespace().strip_prefix(MEMBER_PREFIX)
}

/// A status that has only conditions.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Conditions {
    pub(crate) conditions: Vec<fairlead_federation_api::Condition>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Order {
    #[default]
    Apply,
    Delete,
}

/// How a kind is served.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Served {
    pub(crate) version: String,
    pub(crate) plural: String,
    pub(crate) namespaced: bool,
    pub(crate) custom: bool,
    /// Such as `.spec.replicas`; empty for a kind without replicas.
    pub(crate) replicas_path: String,
}

impl Served {
    pub(crate) fn resource(&self, group: &str, kind: &str) -> Resource {
        Resource {
            group_version: GroupVersion { group: group.to_owned().into(), version: self.version.clone().into() },
            name: self.plural.clone().into(),
            kind: kind.to_owned().into(),
            namespaced: self.namespaced,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Fence {
    /// The longest Lease of any member plus the pods' grace period. After this silence a member runs none of the pods.
    pub(crate) seconds: u64,
    /// False while the member may still run pods from before the policy asked for at most one.
    pub(crate) enforced: bool,
}

/// The names of the kept Works that an object has followed. Their objects may still need it after those Works are gone.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeptFor(BTreeSet<String>);

impl KeptFor {
    const NAMES_MAX: usize = 100;
    /// Replaces the names for good once there are too many.
    const ALL: &str = "*";

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, work: &str) -> bool {
        self.0.contains(work) || self.0.contains(Self::ALL)
    }

    pub(crate) fn set(&mut self, work: &str, is_kept: bool) {
        if !is_kept {
            self.0.remove(work);
        } else if !self.contains(work) {
            self.0.insert(work.into());
        }
        if self.0.len() > Self::NAMES_MAX {
            self.0 = BTreeSet::from([Self::ALL.to_owned()]);
        }
    }
}

/// The role that a binding names, as the hub has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct CheckedRole {
    /// The name that a Work for the role has.
    pub(crate) work: String,
    /// Empty if the hub has no such role.
    pub(crate) uid: String,
    pub(crate) is_default: bool,
    /// A Role as JSON.
    pub(crate) rules: String,
}

fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The hub's order for one object in one member. Works are the only state that the hub's decisions rest on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct WorkSpec {
    pub(crate) object: ObjectId,
    pub(crate) source_uid: String,
    /// Empty for a namespace that cannot be deleted.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) namespace_uid: String,
    /// When that namespace was created, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace_created: Option<i64>,
    pub(crate) served: Served,
    pub(crate) order: Order,
    /// The object's fields as JSON, without its replicas.
    pub(crate) manifest: String,
    /// Empty for an object that only follows a workload.
    pub(crate) policy: String,
    /// The cluster's part of divided replicas. Otherwise 1, or 0 if the object is to leave the cluster.
    pub(crate) share: i64,
    /// The sum of the shares of divided replicas.
    pub(crate) total: i64,
    /// What to run now: more than the share while replacements are not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replicas: Option<i64>,
    /// The replicas of the hub's object, if it may manage claims. Only their fall is a user's scale-down.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) hub_replicas: Option<i64>,
    /// The ordinal on the hub of each divided replica. Beyond the share, those that the member had earlier.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) ordinals: Vec<i64>,
    /// What autoscaled replicas start at when they take over from another member, until this one has responded.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) replicas_min: Option<i64>,
    /// The member's part of a PodDisruptionBudget.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) min_available: Option<i64>,
    pub(crate) autoscaled: bool,
    pub(crate) adopt: bool,
    pub(crate) keep: bool,
    #[serde(skip_serializing_if = "KeptFor::is_empty")]
    pub(crate) kept_for: KeptFor,
    /// The replicas, counted from zero, that a user has removed with their claims, until the member has done so.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) scaled_down: BTreeSet<i64>,
    /// A user has deleted the hub's object, and its finalizers are done.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) deleted_by_user: bool,
    /// The user's StatefulSet has `whenDeleted: Delete`. The member's may be out of date.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) claims_go_with_set: bool,
    /// Read only by the agents of 0.3.0, which destroy claims without it.
    pub(crate) keep_claims: bool,
    /// The object may run pods.
    pub(crate) workload: bool,
    /// The Pod Security labels of its namespace on the hub.
    pub(crate) pod_security: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_most_one: Option<Fence>,
    /// The objects that follow this one, each as `KIND/NAME`.
    pub(crate) needs: BTreeSet<String>,
    /// Set for a binding.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) role: Option<CheckedRole>,
}

impl WorkSpec {
    /// Holds a manifest that would be too large if it were escaped again. It is a list, whose content gets no field managers.
    const EMBEDDED: &str = "embeddedManifest";

    pub(crate) fn of(work: &Object) -> WorkSpec {
        let mut decoded: WorkSpec = spec(work);
        if let Some(fields) = work.fields.map("spec").and_then(|spec| spec.list(Self::EMBEDDED).first()) {
            decoded.manifest = json::to_string(fields);
        }
        decoded
    }

    pub(crate) fn encoded(&self) -> Value {
        let mut encoded = encode(self);
        if self.manifest.len() + self.manifest.matches(['"', '\\']).count() > manifest::BYTES_MAX
            && let (Value::Map(spec), Some(fields)) = (&mut encoded, manifest::from_json(&self.manifest))
        {
            spec.remove("manifest");
            spec.insert(Self::EMBEDDED, vec![Value::Map(fields)]);
        }
        encoded
    }

    /// Whether deleting the object may take claims with it.
    pub(crate) fn destroys_claims(&self) -> bool {
        self.deleted_by_user && (self.claims_go_with_set || !is_kind::<StatefulSet>(&self.object))
    }

    /// Whether the object is about to become an orphan, or may.
    pub(crate) fn is_released(&self) -> bool {
        self.order == Order::Apply && self.keep && self.share == 0
    }
}

/// A member's response to an order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct WorkStatus {
    pub(crate) observed_generation: i64,
    /// Why the order has failed or waits; empty if it was carried out.
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) deleted: bool,
    /// Some claims of `scaledDown` are left.
    pub(crate) scaling_down: bool,
    /// Whether every pod that an at-most-one workload has or can create needs a permit; `None` if that was not checked.
    pub(crate) gated: Option<bool>,
    /// A pod of this PodDisruptionBudget is on a cordoned node.
    pub(crate) draining: bool,
    /// The member's controller has seen the object's latest generation.
    pub(crate) observed: bool,
    pub(crate) ready: bool,
    /// The replicas that the member's object asks for.
    pub(crate) replicas: i64,
    pub(crate) ready_replicas: i64,
    /// The object's status as JSON.
    pub(crate) status: String,
    /// The UID of the hub's Job, once its copy has finished in this member.
    pub(crate) finished_source: String,
}

/// CPU in millicores, memory in bytes, and pods.
pub(crate) type Amounts = [i64; 3];

/// What a member reports about itself. Labels are not among it, since they decide which Secrets it gets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Report {
    pub(crate) version: String,
    pub(crate) nodes: i64,
    pub(crate) ready_nodes: i64,
    pub(crate) allocatable: Amounts,
    pub(crate) free: Amounts,
    /// The first objects that have the federation's label and no Work.
    pub(crate) orphans: Vec<String>,
    /// The first claims that have the label [`KEPT`] and no pod.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) kept_claims: Vec<String>,
    /// The orphans that run pods without a permit, each by the name that its Work had.
    #[serde(skip_serializing_if = "is_unset")]
    pub(crate) strays: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) network: Option<Network>,
}
