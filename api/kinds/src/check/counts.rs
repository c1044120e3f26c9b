//! Counts that controllers keep in their status.
//!
//! Source: k8s.io/kubernetes `pkg/apis/apps/validation/validation.go` (`ValidateDeploymentStatus` and its neighbours).

use super::Cursor;
use crate::strategy::Errors;

/// What the status of the simplest controllers counts: the whole, its parts, and what the controller has seen.
pub const REPLICAS: [&str; 5] =
    ["replicas", "fullyLabeledReplicas", "readyReplicas", "availableReplicas", "observedGeneration"];

/// Complains about each of these that is below zero.
pub fn not_negative(status: &Cursor<'_>, names: &[&str], errors: &mut Errors) {
    names.iter().for_each(|name| status.get(name).not_negative(errors));
}

/// Complains about parts that are more than the whole, and about more that is available than is ready, which complaints call
/// by `ready`.
pub fn consistent(status: &Cursor<'_>, parts: &[&str], ready: &str, errors: &mut Errors) {
    let all = status.get("replicas").int();
    for part in parts.iter().map(|part| status.get(part)).filter(|part| part.int() > all) {
        part.invalid_number(errors, "cannot be greater than status.replicas");
    }
    let available = status.get("availableReplicas");
    if available.int() > status.get("readyReplicas").int() {
        available.invalid_number(errors, format!("cannot be greater than {ready}"));
    }
}

/// Complains when the count of hash collisions falls.
pub fn collisions(status: &Cursor<'_>, before: &Cursor<'_>, errors: &mut Errors) {
    let (count, had) = (status.get("collisionCount"), before.get("collisionCount"));
    if had.is_present() && (count.is_absent() || count.int() < had.int()) {
        count.invalid_number(errors, "cannot be decremented");
    }
}
