//! policy: how many pods may be missing.

mod pod_disruption_budget;

use crate::strategy::Strategy;

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    match resource {
        "poddisruptionbudgets" => Some(&pod_disruption_budget::PodDisruptionBudget),
        _ => None,
    }
}
