//! What is compared of a namespace: its objects without what is random, or depends on time or on the order of events.

use std::collections::BTreeMap;
use std::time::Instant;

use fairlead_api::object::Object;
use serde_json::{Value, json};

use crate::swap::mix::Origin;

/// Removed at every depth, as are keys that end in `Time`.
const VOLATILE: &str = "uid resourceVersion managedFields generation observedGeneration creationTimestamp generateName \
    message timeAdded containerStatuses podIP podIPs ip targetRef clusterIP clusterIPs pod-template-hash controller-revision-hash \
    controller.kubernetes.io/hash controller-uid batch.kubernetes.io/controller-uid currentRevision updateRevision \
    endpoints.kubernetes.io/last-change-trigger-time";

#[derive(Clone, Default)]
pub(super) struct Summary {
    pub(super) line: String,
    /// Whether a controller or a node has yet to act on the object.
    pub(super) is_busy: bool,
    pub(super) version: u64,
    pub(super) is_unscheduled: bool,
}

#[derive(Clone, Default)]
pub(super) struct State {
    /// By kind and name.
    pub(super) objects: BTreeMap<(String, String), Summary>,
    pub(super) changed: Option<Instant>,
}

impl State {
    pub(super) fn is_busy(&self) -> bool {
        self.objects.values().any(|object| object.is_busy)
    }

    pub(super) fn lines(&self) -> Vec<&str> {
        let mut lines: Vec<_> = self.objects.values().map(|object| object.line.as_str()).collect();
        lines.sort_unstable();
        lines
    }
}

/// The objects that only one side has.
pub(super) fn difference(ours: &State, upstream: &State) -> String {
    let (mut text, mut theirs) = (String::new(), upstream.lines());
    for line in ours.lines() {
        match theirs.iter().position(|other| *other == line) {
            Some(index) => _ = theirs.remove(index),
            None => text += &format!("\n  ours:     {line}"),
        }
    }
    theirs.iter().fold(text, |text, line| format!("{text}\n  upstream: {line}"))
}

pub(super) fn summarize(kind: &str, object: &Object, origin: Origin) -> Summary {
    let mut value: Value = serde_json::from_slice(&fairlead_api::json::encode(object, None)).unwrap();
    let is_busy = object.deletion_timestamp().is_some()
        || match kind {
            "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "PodDisruptionBudget" => {
                value["status"]["observedGeneration"] != value["metadata"]["generation"]
            }
            "Pod" if value["spec"]["nodeName"].is_null() => value["status"]["conditions"].is_null(),
            "Pod" => value["status"]["phase"] == "Pending" && value["spec"]["containers"][0]["image"] != "stuck",
            "Job" | "ResourceQuota" => value["status"] == json!({}),
            "Node" => value["spec"]["taints"].to_string().contains("not-ready"),
            _ => false,
        };
    let is_unscheduled = kind == "Pod" && value["spec"]["nodeName"].is_null();
    let has_ordinal = !value["metadata"]["labels"]["apps.kubernetes.io/pod-index"].is_null();
    let is_generated = !value["metadata"]["generateName"].is_null() && !has_ordinal;
    if is_generated || ["ReplicaSet", "ControllerRevision"].contains(&kind) {
        value["metadata"]["name"].take();
    }
    for owner in value["metadata"]["ownerReferences"].as_array_mut().into_iter().flatten() {
        owner["name"].take();
    }
    // Upstream reports progress when this count rises. If its write of zero conflicts, the count may never seem to rise.
    if origin == Origin::Upstream && kind == "Deployment" && value["status"]["updatedReplicas"].as_u64() > Some(0) {
        let conditions = value["status"]["conditions"].as_array_mut().into_iter().flatten();
        for condition in conditions.filter(|it| it["reason"] == "NewReplicaSetCreated") {
            condition["reason"] = json!("ReplicaSetUpdated");
        }
    }
    // Only an affinity leaves the scheduler no choice between equal nodes.
    let has_fixed_node = !value["spec"]["affinity"].is_null();
    normalize(&mut value, has_fixed_node);
    Summary { line: value.to_string(), is_busy, version: object.resource_version().parse().unwrap(), is_unscheduled }
}

fn normalize(value: &mut Value, has_fixed_node: bool) {
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(|value| normalize(value, has_fixed_node));
            map.retain(|key, value| {
                let is_address = key == "addresses" && value[0].is_string();
                let is_random_node = !has_fixed_node && (key == "nodeName" || key.ends_with("zone"));
                let is_volatile = key.ends_with("Time") || VOLATILE.split(' ').any(|name| name == key);
                let is_empty = value.is_null() || (key == "annotations" && *value == json!({}));
                !(is_empty || is_address || is_random_node || is_volatile)
            });
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|item| normalize(item, has_fixed_node));
            items.sort_by_cached_key(Value::to_string);
        }
        _ => {}
    }
}
