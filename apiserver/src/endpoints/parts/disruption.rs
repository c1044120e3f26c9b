//! Whether a pod disruption budget lets a pod go.
//!
//! Pure: a budget in, the budget with one disruption less out, or why not.
//! Source: k8s.io/kubernetes `pkg/registry/core/pod/storage/eviction.go` (`checkAndDecrement`).

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::selector::Labels;
use fairlead_api::status::Status;
use fairlead_api::time::{Instant, Precision};

/// The cause that clients look for.
const CAUSE: &str = "DisruptionBudget";
const BLOCKED: &str = "Cannot evict pod as it would violate the pod's disruption budget.";
/// Evictions that the controller has not seen yet; more are refused.
const DISRUPTED_PODS_MAX: usize = 2_000;
/// Seconds after which the controller will have caught up.
const RETRY_SECONDS: u32 = 10;

fn status<'b>(budget: &'b Object, field: &str) -> Option<&'b Value> {
    budget.fields.get("status")?.at(&[field])
}

fn number(budget: &Object, field: &str) -> i64 {
    status(budget, field).and_then(Value::as_int).unwrap_or_default()
}

/// Whether a budget is about a pod; one without a selector is about none, and one with an empty selector about all.
pub(super) fn covers(budget: &Object, pod: &Object) -> bool {
    let selector = budget.fields.get("spec").and_then(|spec| spec.at(&["selector"]));
    let Ok(selector) = Labels::from_object(selector) else { return false };
    let labels = pod.metadata().and_then(|metadata| metadata.get("labels")?.as_map());
    selector.matches(|key| labels.and_then(|labels| labels.text(key)))
}

/// Whether a pod that is not healthy may go without using up the budget.
pub(super) fn lets_unhealthy_go(budget: &Object) -> bool {
    let policy = budget.fields.get("spec").and_then(|spec| spec.at(&["unhealthyPodEvictionPolicy"])?.as_str());
    let (healthy, desired) = (number(budget, "currentHealthy"), number(budget, "desiredHealthy"));
    policy == Some("AlwaysAllow") || (desired > 0 && healthy >= desired)
}

/// The answer while the controller has not caught up.
pub(super) fn unsettled(name: &str) -> Status {
    let why = format!("The disruption budget {name} is still being processed by the server.");
    Status::too_many_requests(BLOCKED, RETRY_SECONDS).with_cause(CAUSE, &why, "")
}

/// Takes one disruption off a budget, for this pod.
///
/// # Errors
/// When there is none left, or nobody can tell.
pub(super) fn spend(budget: &mut Object, pod: &str, now: Instant) -> Result<(), Status> {
    let (name, allowed) = (budget.name().to_owned(), number(budget, "disruptionsAllowed"));
    let forbidden = |why| Err(Status::forbidden(&GroupResource::of("policy", "poddisruptionbudget"), &name, why));
    if number(budget, "observedGeneration") < budget.generation() {
        return Err(unsettled(&name));
    }
    if allowed < 0 {
        return forbidden("pdb disruptions allowed is negative");
    }
    let disrupted = status(budget, "disruptedPods").and_then(Value::as_map).map_or(0, Map::len);
    if disrupted > DISRUPTED_PODS_MAX {
        return forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller");
    }
    if allowed == 0 {
        let (desired, healthy) = (number(budget, "desiredHealthy"), number(budget, "currentHealthy"));
        let why = format!("The disruption budget {name} needs {desired} healthy pods and has {healthy} currently");
        return Err(Status::too_many_requests(BLOCKED, 0).with_cause(CAUSE, &why, ""));
    }
    let (time, generation) = (now.format(Precision::Seconds), budget.generation());
    let status = budget.fields.map_entry("status");
    match allowed {
        // Zero is absent, as everywhere.
        1 => drop(status.remove("disruptionsAllowed")),
        _ => drop(status.insert("disruptionsAllowed", allowed - 1)),
    }
    status.map_entry("disruptedPods").insert(pod.to_owned(), time.as_str());
    if allowed == 1 {
        exhaust(status, &time, generation);
    }
    Ok(())
}

/// Source: component-helpers `apps/poddisruptionbudget/helpers.go`.
fn exhaust(status: &mut Map, time: &str, generation: i64) {
    let mut conditions = status.list("conditions").to_vec();
    let text = |condition: &Value, field: &str| condition.at(&[field]).and_then(Value::as_str).map(str::to_owned);
    let before = conditions.iter().position(|each| text(each, "type").as_deref() == Some("DisruptionAllowed"));
    let since = before.map(|at| &conditions[at]).filter(|old| text(old, "status").as_deref() == Some("False"));
    let since = since.and_then(|old| text(old, "lastTransitionTime")).unwrap_or_else(|| time.to_owned());
    let condition: Map = [
        ("type", Value::from("DisruptionAllowed")),
        ("status", "False".into()),
        ("reason", "InsufficientPods".into()),
        ("lastTransitionTime", since.into()),
        ("observedGeneration", generation.into()),
    ]
    .into_iter()
    .collect();
    match before {
        Some(at) => conditions[at] = condition.into(),
        None => conditions.push(condition.into()),
    }
    status.insert("conditions", conditions);
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{self, Form};
    use fairlead_api::json::Unknown;

    use super::*;

    fn budget(status: &str) -> Object {
        let text = format!(
            "{{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{name: b, generation: 1}}, \
             spec: {{selector: {{matchLabels: {{app: web}}}}}}, status: {{{status}}}}}"
        );
        body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Report).unwrap().object
    }

    #[test]
    fn a_budget_is_spent_and_then_says_why_not() {
        let now = Instant { seconds: 0, nanos: 0 };
        let mut two = budget("observedGeneration: 1, disruptionsAllowed: 2, desiredHealthy: 1, currentHealthy: 3");
        assert_eq!((spend(&mut two, "a", now), spend(&mut two, "b", now)), (Ok(()), Ok(())));
        let refused = spend(&mut two, "c", now).unwrap_err();
        let cause = &refused.details.as_ref().unwrap().causes[0];
        assert_eq!((refused.code, cause.reason.as_str()), (429, "DisruptionBudget"));
        assert_eq!(cause.message, "The disruption budget b needs 1 healthy pods and has 3 currently");
        assert_eq!(status(&two, "disruptedPods").and_then(Value::as_map).map(Map::len), Some(2));
        let behind = spend(&mut budget("disruptionsAllowed: 2"), "a", now).unwrap_err();
        assert_eq!(behind.details.unwrap().retry_after_seconds, 10);
    }

    #[test]
    fn a_budget_covers_what_it_selects() {
        let pod = |labels: &str| {
            let text = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: p, labels: {{{labels}}}}}}}");
            body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Report).unwrap().object
        };
        assert!(covers(&budget(""), &pod("app: web")) && !covers(&budget(""), &pod("app: other")));
        let selecting = |selector: &str| {
            let text = format!("{{apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {{{selector}}}}}");
            body::decode(text.as_bytes(), Form::Yaml, None, Unknown::Report).unwrap().object
        };
        for labels in ["app: web", ""] {
            assert!(
                covers(&selecting("selector: {}"), &pod(labels)) && !covers(&selecting(""), &pod(labels)),
                "{labels}"
            );
        }
    }
}
