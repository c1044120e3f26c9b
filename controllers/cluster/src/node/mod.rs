//! The controllers that act on nodes, and on pods because of their nodes.

use fairlead_typed::Instant;
use fairlead_typed::core_v1::{Pod, PodCondition};

pub(crate) mod eviction;
pub(crate) mod ipam;
pub(crate) mod lifecycle;
pub(crate) mod pod_gc;

#[cfg(test)]
mod node_test;

const ACCOUNT: &str = "node-controller";
const NO_EXECUTE: &str = "NoExecute";

/// Adds the condition by which a Job tells a disruption from a failure of its own.
fn mark_disrupted(pod: &mut Pod, reason: &str, message: &str, now: Instant) {
    let condition = PodCondition::default()
        .with_type("DisruptionTarget")
        .with_status("True")
        .with_reason(reason)
        .with_message(message)
        .with_observed_generation(pod.generation())
        .with_last_transition_time(now);
    pod.status_mut().set_condition(condition);
}
