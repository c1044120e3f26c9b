//! Deployments, ReplicaSets, StatefulSets and DaemonSets: down to the pod that is unwell or cannot be created.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{Node, Pod, ReplicationController};
use fairlead_typed::meta_v1::LabelSelector;
use fairlead_typed::{Kind as _, ResourceKind};

use super::context::last_change;
use super::{
    Context, Report, Verdict, admission, best, examine, id, names, nodes, pairs, pods, problem, progressing,
    scheduling, unknown,
};

/// The most pods of one workload that are examined, each standing for those in the same state.
const STATES_MAX: usize = 5;

pub(super) fn selector_text(selector: Option<&LabelSelector>) -> String {
    selector.and_then(|selector| selector.parse().ok()).map(|labels| labels.to_string()).unwrap_or_default()
}

pub(super) fn owned<'f, K: ResourceKind>(cx: &Context<'f>, owner: &Object, selector: &str) -> Vec<&'f K> {
    let mut found = cx.list::<K>(owner.namespace(), selector, "").unwrap_or_default();
    found.retain(|each| each.controller().is_some_and(|controller| controller.uid() == owner.uid()));
    found
}

/// The cause for the largest group of pods in one state. Other causes become evidence.
pub(super) fn of_pods(cx: &Context, pods: &[&Pod]) -> Option<Report> {
    let mut groups: BTreeMap<_, Vec<&Pod>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| pod.status().phase() != "Succeeded" || pod.is_terminating()) {
        let statuses = pod.status().init_container_statuses().iter().chain(pod.status().container_statuses());
        let states: Vec<_> = statuses
            .map(|each| (each.state().waiting().map(|state| state.reason()), each.restart_count() > 1))
            .collect();
        groups.entry((pod.is_ready(), pod.is_terminating(), pod.status().phase(), states)).or_default().push(pod);
    }
    let mut groups: Vec<Vec<&Pod>> = groups.into_values().collect();
    groups.sort_by_key(|group| (!group[0].is_active(), group[0].is_ready(), std::cmp::Reverse(group.len())));
    let report = |group: &Vec<&Pod>| {
        let others = group[1..].iter().map(|pod| pod.name());
        Some(
            examine(cx, group[0])?
                .evidence((group.len() > 1).then(|| format!("pods in the same state: {}", names(others)))),
        )
    };
    let reports: Vec<Report> = groups.iter().take(STATES_MAX).filter_map(report).collect();
    let first = best(reports.clone())?;
    let reason = first.reason.clone();
    let others = reports.iter().filter(|other| other.verdict == Verdict::Problem && other.reason != reason);
    Some(first.evidence(others.map(|other| format!("also: {}", other.summary))))
}

/// A set of pods of which `wanted` should be ready.
fn replicas(
    cx: &Context,
    owner: &Object,
    selector: &str,
    wanted: i64,
    ready: i64,
    failure: Option<&str>,
) -> Option<Report> {
    let mut pods = owned::<Pod>(cx, owner, selector);
    let is_short = ready < wanted
        && i64::try_from(pods.iter().filter(|pod| pod.is_active()).count()).is_ok_and(|count| count < wanted);
    // Pods that have been replaced are history.
    pods.retain(|pod| pod.is_active() || is_short);
    let rejected = failure.or_else(|| is_short.then(|| admission::failed_create(cx, owner))?);
    let report = rejected.map(|message| admission::rejection(cx, owner, message)).or_else(|| of_pods(cx, &pods));
    Some(
        report
            .or_else(|| (ready < wanted).then(|| lagging(cx, owner)))?
            .via(owner, &format!("has {ready} of {wanted} pods Ready")),
    )
}

/// The status differs from the spec, and no pod explains it.
pub(super) fn lagging(cx: &Context, object: &Object) -> Report {
    nodes::stopped_component(cx, "kube-controller-manager").unwrap_or_else(|| {
        let summary = format!("{} has not reached its desired state, and no pod or Event shows why", id(object));
        if cx.is_complete() { pods::waiting(cx, last_change(object), summary) } else { unknown(summary) }
    })
}

/// A status that describes an older spec does not show health.
fn unobserved(cx: &Context, object: &Object, observed: i64) -> Option<Report> {
    (observed < object.generation()).then(|| lagging(cx, object))
}

pub(super) fn replica_set(cx: &Context, set: &ReplicaSet) -> Option<Report> {
    let failure =
        set.status().condition("ReplicaFailure").filter(|each| each.status() == "True").map(|each| each.message());
    replicas(
        cx,
        set,
        &selector_text(set.spec().selector()),
        set.spec().replicas().unwrap_or(1),
        set.status().ready_replicas(),
        failure,
    )
    .or_else(|| unobserved(cx, set, set.status().observed_generation()))
}

pub(super) fn replication_controller(cx: &Context, set: &ReplicationController) -> Option<Report> {
    replicas(
        cx,
        set,
        &pairs(set.spec().selector()),
        set.spec().replicas().unwrap_or(1),
        set.status().ready_replicas(),
        None,
    )
    .or_else(|| unobserved(cx, set, set.status().observed_generation()))
}

pub(super) fn deployment(cx: &Context, deployment: &Deployment) -> Option<Report> {
    let (spec, status) = (deployment.spec(), deployment.status());
    let (wanted, available, updated) =
        (spec.replicas().unwrap_or(1), status.available_replicas(), status.updated_replicas());
    let selector = selector_text(spec.selector());
    let mut sets = owned::<ReplicaSet>(cx, deployment, &selector);
    sets.retain(|set| set.spec().replicas() != Some(0));
    let revision = |set: &&ReplicaSet| {
        set.annotation("deployment.kubernetes.io/revision").and_then(|text| text.parse::<u64>().ok())
    };
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    let is_done = available >= wanted
        && updated >= wanted.max(status.replicas())
        && status.observed_generation() >= deployment.generation();
    let refusal =
        status.conditions().iter().find(|each| matches!(each.reason(), "ReplicaSetCreateError" | "FailedCreate"));
    let report = if spec.paused() && updated < wanted.max(status.replicas()) {
        problem("Paused", format!("the rollout of {} is paused", id(deployment))).fix(cx.on(
            "rollout resume",
            deployment,
            &[],
        ))
    } else if let Some(report) = sets.first().and_then(|newest| examine(cx, newest)) {
        let has_working = sets[1..].iter().any(|set| set.status().available_replicas() > 0);
        if has_working && report.verdict == Verdict::Problem {
            report.fix(cx.on("rollout undo", deployment, &[]))
        } else {
            report
        }
    } else if is_done {
        return None;
    } else if let Some(condition) = refusal {
        admission::rejection(cx, deployment, condition.message())
    } else if status.ready_replicas() > available && spec.min_ready_seconds() > 0 {
        progressing(format!("pods count as available only after minReadySeconds, {}", spec.min_ready_seconds()))
    } else {
        // The strategy Recreate waits for the old pods to go.
        let mut pods = cx.list::<Pod>(deployment.namespace(), &selector, "").unwrap_or_default();
        pods.retain(|pod| !pod.is_finished());
        of_pods(cx, &pods).unwrap_or_else(|| lagging(cx, deployment))
    };
    Some(report.via(deployment, &format!("has {available} of {wanted} pods available, {updated} up to date")))
}

fn on_delete(cx: &Context, object: &Object) -> Report {
    problem(
        "UpdateOnDelete",
        format!("{} has the updateStrategy OnDelete, so its pods keep the old template", id(object)),
    )
    .fix(cx.patch(object, &serde_json::json!({"spec": {"updateStrategy": {"type": "RollingUpdate"}}})))
}

pub(super) fn stateful_set(cx: &Context, set: &StatefulSet) -> Option<Report> {
    let (spec, status, selector) = (set.spec(), set.status(), selector_text(set.spec().selector()));
    let wanted = spec.replicas().unwrap_or(1);
    if let Some(report) = replicas(cx, set, &selector, wanted, status.ready_replicas(), None) {
        // A rolling update waits for a broken pod even after the template is corrected.
        let is_outdated =
            |pod: &&Pod| pod.label("controller-revision-hash").is_some_and(|hash| hash != status.update_revision());
        let unwell: Vec<&Pod> =
            owned::<Pod>(cx, set, &selector).into_iter().filter(|pod| !pod.is_ready() && pod.is_active()).collect();
        return Some(
            match unwell.first().filter(|_| unwell.iter().all(is_outdated) && report.verdict == Verdict::Problem) {
                Some(pod) => {
                    let summary = format!(
                        "{} has an old template, and is not replaced until it is Ready: {}",
                        id(pod),
                        report.summary
                    );
                    Report {
                        summary,
                        reason: "OutdatedPod".to_owned(),
                        fixes: vec![cx.on("delete", pod, &[])],
                        ..report
                    }
                }
                None => report,
            },
        );
    }
    if status.replicas() > wanted {
        let report = of_pods(cx, &owned::<Pod>(cx, set, &selector)).unwrap_or_else(|| lagging(cx, set));
        return Some(report.via(set, &format!("has {} pods, and is scaling down to {wanted}", status.replicas())));
    }
    let partition = spec.update_strategy().rolling_update().and_then(|each| each.partition()).unwrap_or(0);
    if status.updated_replicas() >= wanted {
        unobserved(cx, set, status.observed_generation())
    } else if spec.update_strategy().type_() == "OnDelete" {
        Some(on_delete(cx, set))
    } else if partition > 0 && status.updated_replicas() >= wanted - partition {
        let patch = serde_json::json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}});
        Some(
            problem("UpdatePartitioned", format!("the rollout stops at its partition, {partition}"))
                .fix(cx.patch(set, &patch)),
        )
    } else {
        Some(lagging(cx, set))
    }
}

pub(super) fn daemon_set(cx: &Context, set: &DaemonSet) -> Option<Report> {
    let (status, wanted) = (set.status(), set.status().desired_number_scheduled());
    if wanted > 0 {
        let is_outdated = status.updated_number_scheduled() < wanted;
        let update =
            || if set.spec().update_strategy().type_() == "OnDelete" { on_delete(cx, set) } else { lagging(cx, set) };
        return replicas(cx, set, &selector_text(set.spec().selector()), wanted, status.number_ready(), None)
            .or_else(|| is_outdated.then(update))
            .or_else(|| unobserved(cx, set, status.observed_generation()));
    }
    if let Some(message) = admission::failed_create(cx, set) {
        return Some(admission::rejection(cx, set, message));
    }
    let obstacles = |node| (node, scheduling::obstacles(set.spec().template().spec(), node));
    let (node, obstacles) = cx.all::<Node>("")?.into_iter().map(obstacles).min_by_key(|(_, each)| each.len())?;
    if obstacles.is_empty() || status.observed_generation() < set.generation() {
        return Some(lagging(cx, set));
    }
    let summary = format!(
        "{} is eligible for no node; the nearest is {}: {}",
        id(set),
        id(node),
        names(obstacles.iter().map(|each| each.describe()))
    );
    Some(problem("NoEligibleNode", summary).fix(cx.edit(set, "correct the nodeSelector, affinity or tolerations")))
}
