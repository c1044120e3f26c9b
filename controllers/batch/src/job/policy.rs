//! Evaluates `podFailurePolicy` and `successPolicy`.

use fairlead_typed::batch_v1::{Job, PodFailurePolicyRule};
use fairlead_typed::core_v1::Pod;

use super::Indexes;

/// The action of the first rule that matches a failed pod, and a message that explains the match.
pub(super) fn on_failure<'j>(job: &'j Job, pod: &Pod) -> Option<(&'j str, String)> {
    job.spec().pod_failure_policy()?.rules().iter().enumerate().find_map(|(position, rule)| {
        let action = rule.action();
        Some((action, format!("{} matching {action} rule at index {position}", evidence(rule, pod)?)))
    })
}

pub(super) fn has_action(job: &Job, pod: &Pod, wanted: &str) -> bool {
    on_failure(job, pod).is_some_and(|(action, _)| action == wanted)
}

fn evidence(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let (status, namespace, name) = (pod.status(), pod.namespace(), pod.name());
    let Some(codes) = rule.on_exit_codes() else {
        let pattern = rule.on_pod_conditions().iter().find(|pattern| {
            status.condition(pattern.type_()).is_some_and(|condition| condition.status() == pattern.status())
        })?;
        return Some(format!("Pod {namespace}/{name} has condition {}", pattern.type_()));
    };
    status.container_statuses().iter().chain(status.init_container_statuses()).find_map(|container| {
        let code = container.state().terminated()?.exit_code();
        let is_listed = codes.values().iter().any(|value| value == code);
        let matches = code != 0
            && codes.container_name().is_none_or(|wanted| wanted == container.name())
            && codes.operator() == if is_listed { "In" } else { "NotIn" };
        matches
            .then(|| format!("Container {} for pod {namespace}/{name} failed with exit code {code}", container.name()))
    })
}

/// The position of the first success rule that the completed indexes satisfy.
pub(super) fn satisfied_success_rule(job: &Job, completed: &Indexes) -> Option<usize> {
    let completions = job.spec().completions()?;
    job.spec().success_policy()?.rules().iter().position(|rule| {
        let Some(text) = rule.succeeded_indexes() else {
            return rule.succeeded_count().is_some_and(|needed| completed.count() >= needed.max(1));
        };
        let required = Indexes::parse(text, completions);
        let common = required.count() + completed.count() - required.union(completed).count();
        common > 0 && common >= rule.succeeded_count().unwrap_or(i64::MAX).min(required.count())
    })
}
