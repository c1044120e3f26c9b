//! The built-in plugins, under upstream's names and with upstream's arguments.

mod basic;
mod image_locality;
mod node_affinity;
mod node_resources;
mod pod_affinity;
mod preemption;
mod spread;
mod volume_binding;
mod volume_matching;
mod volume_rules;

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::plugin::Plugin;
pub(crate) use volume_binding::Reservations;

/// The default profile, in order, with weights.
pub(crate) const DEFAULTS: [(&str, i32); 19] = [
    ("SchedulingGates", 0),
    ("PrioritySort", 0),
    ("NodeUnschedulable", 0),
    ("NodeName", 0),
    ("TaintToleration", 3),
    ("NodeAffinity", 2),
    ("NodePorts", 0),
    ("NodeResourcesFit", 1),
    ("VolumeRestrictions", 0),
    ("NodeVolumeLimits", 0),
    ("VolumeBinding", 0),
    ("VolumeZone", 0),
    ("PodTopologySpread", 2),
    ("InterPodAffinity", 2),
    ("DynamicResources", 0),
    ("DefaultPreemption", 0),
    ("NodeResourcesBalancedAllocation", 1),
    ("ImageLocality", 1),
    ("DefaultBinder", 0),
];

/// Upstream's plugins that are accepted by name and not implemented, with the consequence.
pub(crate) const ABSENT: [(&str, &str); 2] = [
    ("DynamicResources", "pods with resource claims stay pending"),
    ("NodeDeclaredFeatures", "a pod can be bound to a node that lacks a feature that it needs"),
];

/// Whether a plugin reads nothing but the pod's shape and the one node that it is given.
pub(crate) fn is_node_local(name: &str) -> bool {
    matches!(
        name,
        "NodeUnschedulable"
            | "TaintToleration"
            | "NodeAffinity"
            | "NodePorts"
            | "NodeResourcesFit"
            | "NodeResourcesBalancedAllocation"
    )
}

pub(crate) fn create(name: &str, args: &Value, reservations: &Reservations) -> Result<Arc<dyn Plugin>, String> {
    Ok(match name {
        "SchedulingGates" => Arc::new(basic::SchedulingGates),
        "PrioritySort" => Arc::new(basic::PrioritySort),
        "NodeUnschedulable" => Arc::new(basic::NodeUnschedulable),
        "NodeName" => Arc::new(basic::NodeName),
        "TaintToleration" => Arc::new(basic::TaintToleration),
        "NodePorts" => Arc::new(basic::NodePorts),
        "DynamicResources" => Arc::new(basic::DynamicResources),
        "NodeDeclaredFeatures" => Arc::new(basic::NodeDeclaredFeatures),
        "NodeAffinity" => Arc::new(node_affinity::NodeAffinity::new(parse(name, args)?)?),
        "NodeResourcesFit" => Arc::new(node_resources::Fit::new(parse(name, args)?)?),
        "NodeResourcesBalancedAllocation" => Arc::new(node_resources::Balanced::new(parse(name, args)?)?),
        "VolumeRestrictions" => Arc::new(volume_rules::VolumeRestrictions),
        "NodeVolumeLimits" => Arc::new(volume_rules::NodeVolumeLimits),
        "VolumeZone" => Arc::new(volume_rules::VolumeZone),
        "VolumeBinding" => Arc::new(volume_binding::VolumeBinding::new(parse(name, args)?, reservations.clone())?),
        "PodTopologySpread" => Arc::new(spread::PodTopologySpread::new(parse(name, args)?)?),
        "InterPodAffinity" => Arc::new(pod_affinity::InterPodAffinity::new(parse(name, args)?)?),
        "DefaultPreemption" => Arc::new(preemption::DefaultPreemption::new(parse(name, args)?)?),
        "ImageLocality" => Arc::new(image_locality::ImageLocality),
        "DefaultBinder" => Arc::new(crate::bind::DefaultBinder),
        _ => return Err("does not exist".to_owned()),
    })
}

/// Decodes a plugin's arguments, which may state their `apiVersion` and `kind`.
fn parse<T: DeserializeOwned + Default>(plugin: &str, args: &Value) -> Result<T, String> {
    let mut args = args.clone();
    if let Some(fields) = args.as_object_mut() {
        fields.remove("apiVersion");
        if let Some(kind) = fields.remove("kind").filter(|kind| *kind != format!("{plugin}Args")) {
            return Err(format!("args: kind must be {plugin}Args, not {kind}"));
        }
        fields.retain(|_, value| !value.is_null());
    }
    let args: Option<T> = serde_json::from_value(args).map_err(|error| format!("args: {error}"))?;
    Ok(args.unwrap_or_default())
}

/// Decodes part of a pod's spec, so that arguments can hold API types. Unknown fields are errors.
fn pod_spec(spec: &Value) -> Result<fairlead_typed::core_v1::PodSpec, String> {
    use fairlead_api::body::{self, Form};
    use fairlead_typed::Kind as _;

    let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "spec": spec}).to_string();
    let body = body::decode(pod.as_bytes(), Form::Json, None, fairlead_api::json::Unknown::Report);
    let body = body.map_err(|error| format!("args: {error}"))?;
    match body.problems.first() {
        Some(problem) => Err(format!("args: {problem}")),
        None => Ok(fairlead_typed::core_v1::Pod::from_object(body.object).spec().clone()),
    }
}
