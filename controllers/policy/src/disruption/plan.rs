//! Computes a disruption budget's status from its pods.

use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::meta_v1::Condition;
use fairlead_typed::policy_v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use fairlead_typed::{Instant, InstantExt as _, IntOrString, Kind as _};

/// How long an admitted eviction counts although its pod is not terminating.
const EVICTION_SECONDS: i64 = 120;

pub(super) struct Plan {
    pub(super) status: PodDisruptionBudgetStatus,
    /// Pods whose eviction was admitted, but that were not deleted in time.
    pub(super) not_deleted: Vec<Cached<Pod>>,
    pub(super) again: Option<Duration>,
}

/// Whether the budget is relative to the scale of the pods' controllers.
pub(super) fn needs_scale(spec: &PodDisruptionBudgetSpec) -> bool {
    spec.max_unavailable().is_some() || matches!(spec.min_available(), Some(IntOrString::String(_)))
}

/// `scale` is the sum of the controllers' replicas, if the budget [`needs_scale`].
pub(super) fn plan(
    budget: &PodDisruptionBudget,
    pods: &[Cached<Pod>],
    scale: i64,
    now: Instant,
) -> Result<Plan, String> {
    let scaled = |amount: IntOrString| {
        amount.scaled(scale, true).ok_or_else(|| format!("invalid value for IntOrString: {amount}"))
    };
    let (expected, desired) = match (budget.spec().max_unavailable(), budget.spec().min_available()) {
        (Some(most), _) => (scale, (scale - scaled(most)?).max(0)),
        (None, Some(IntOrString::Int(least))) => (pods.len() as i64, least),
        (None, Some(share)) => (scale, scaled(share)?),
        (None, None) => (0, 0),
    };
    let (mut healthy, mut disrupted, mut not_deleted) = (0, Vec::new(), Vec::new());
    for pod in pods.iter().filter(|pod| !pod.is_terminating()) {
        match budget.status().disrupted_pods().get(pod.name()) {
            Some(evicted) if now < evicted.plus_seconds(EVICTION_SECONDS) => disrupted.push((pod.name(), evicted)),
            evicted => {
                not_deleted.extend(evicted.map(|_| pod.clone()));
                healthy += i64::from(pod.is_ready());
            }
        }
    }
    let again = disrupted.iter().map(|(_, evicted)| evicted.plus_seconds(EVICTION_SECONDS).since(now)).min();
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    let mut status =
        budget.status().clone().with_observed_generation(budget.generation()).with_disrupted_pods(disrupted);
    status.set_expected_pods(expected);
    status.set_desired_healthy(desired);
    status.set_current_healthy(healthy);
    allow(&mut status, allowed, if allowed > 0 { "SufficientPods" } else { "InsufficientPods" }, "", now);
    Ok(Plan { status, not_deleted, again })
}

/// The status of a budget that cannot be computed: it allows nothing.
pub(super) fn failed(budget: &PodDisruptionBudget, error: &str, now: Instant) -> PodDisruptionBudgetStatus {
    let mut status = budget.status().clone();
    allow(&mut status, 0, "SyncFailed", error, now);
    status
}

fn allow(status: &mut PodDisruptionBudgetStatus, allowed: i64, reason: &str, message: &str, now: Instant) {
    let condition = Condition::default()
        .with_type("DisruptionAllowed")
        .with_status(if allowed > 0 { "True" } else { "False" })
        .with_reason(reason)
        .with_message(message)
        .with_observed_generation(status.observed_generation())
        .with_last_transition_time(now);
    status.set_condition(condition);
    status.set_disruptions_allowed(allowed);
}
