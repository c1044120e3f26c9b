//! Deployments, ReplicaSets, StatefulSets and DaemonSets: down to the pod that is unwell or cannot be created.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use fairlead_typed::core_v1::{Node, Pod, PodTemplateSpec, ReplicationController, Service};
use fairlead_typed::meta_v1::LabelSelector;
use fairlead_typed::{Kind as _, ResourceKind};

use super::context::{Lookup, last_change};
use super::{
    Context, Report, Verdict, admission, best, examine, health, id, names, nodes, pairs, pods, problem, progressing,
    scheduling, services, suspect, unknown,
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
    let ready = pods.iter().find(|pod| pod.is_ready());
    let warnings = ready.map(|pod| health::warnings_of_kind(cx, "Pod", pod.namespace())).unwrap_or_default();
    for pod in pods.iter().filter(|pod| pod.status().phase() != "Succeeded" || pod.is_terminating()) {
        let statuses = pod.status().init_container_statuses().iter().chain(pod.status().container_statuses());
        let states: Vec<_> = statuses
            .map(|each| (each.state().waiting().map(|state| state.reason()), each.restart_count().min(2)))
            .collect();
        let is_warned = pod.is_ready()
            && warnings.iter().any(|it| it.involved_object().uid() == pod.uid() && health::is_current(cx, it, pod));
        groups
            .entry((is_warned, pod.is_ready(), pod.is_terminating(), pod.status().phase(), states))
            .or_default()
            .push(pod);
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
    // What a Ready pod may have wrong must not hide the state of one that is not.
    let has_unready = groups.iter().any(|group| group[0].is_active() && !group[0].is_ready());
    let is_minor =
        |group: &Vec<&Pod>, it: &Report| has_unready && group[0].is_ready() && it.verdict != Verdict::Problem;
    let reports: Vec<Report> =
        groups.iter().take(STATES_MAX).filter_map(|group| report(group).filter(|it| !is_minor(group, it))).collect();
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
    // Pods that have been replaced are history, but the successor of an evicted one may be next.
    let is_evicted =
        |pod: &Pod| pod.status().reason() == "Evicted" && cx.seconds_since(last_change(pod)) < health::CURRENT_SECONDS;
    pods.retain(|pod| pod.is_active() || is_short || is_evicted(pod));
    if wanted == 0 {
        cx.intend(format!("{} is scaled to 0", id(owner)));
    }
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
        let resume = cx
            .on("rollout resume", deployment, &[])
            .effect(deployment, &serde_json::json!({"spec": {"paused": false}}));
        let paused = suspect("Paused", format!("the rollout of {} is paused", id(deployment))).fix(resume);
        best([paused].into_iter().chain(sets.first().and_then(|newest| examine(cx, newest))))?
    } else if let Some(mut report) = sets.first().and_then(|newest| examine(cx, newest)) {
        let is_stuck = sets.len() > 1 && report.verdict.is_lead();
        if is_stuck && matches!(&*report.reason, "PodAntiAffinity" | "HostPortInUse" | "ClaimInUse" | "QuotaExceeded") {
            report.summary += "; the rolling update keeps the old pods until a new one is Ready (maxUnavailable)";
        }
        if is_stuck && spec.strategy().type_() != "Recreate" {
            report = locked_out(cx, deployment, &sets[1..], &report).unwrap_or(report);
        }
        // The revision before the newest may be broken too.
        let works =
            |set: &&&ReplicaSet| is_stuck && set.status().available_replicas() > 0 && examine(cx, set).is_none();
        match sets[1..].iter().find(works).and_then(revision).filter(|_| !spec.paused()) {
            Some(working) => report.fix(cx.on("rollout undo", deployment, &[&format!("--to-revision={working}")])),
            None => report,
        }
    } else if is_done {
        if wanted == 0 {
            cx.intend("it is scaled to 0".to_owned());
        } else if spec.paused() {
            cx.intend("its rollouts are paused".to_owned());
        }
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

/// The new pod complains of a lock, while an old one runs on the same claim.
fn locked_out(cx: &Context, deployment: &Deployment, old: &[&ReplicaSet], report: &Report) -> Option<Report> {
    fn claims(template: &PodTemplateSpec) -> impl Iterator<Item = &str> {
        template.spec().volumes().iter().filter_map(|volume| Some(volume.persistent_volume_claim()?.claim_name()))
    }
    let is_unexplained = report.verdict == Verdict::Symptom || report.reason == "ContainerCrashes";
    let mut log = report.evidence.iter().filter_map(|line| line.strip_prefix("log:"));
    let line = log.next_back().filter(|line| is_unexplained && super::logs::mentions(line, " lock|/lock|.lock"))?;
    let mut held =
        old.iter().filter(|set| set.status().ready_replicas() > 0).flat_map(|set| claims(set.spec().template()));
    let claim = held.find(|held| claims(deployment.spec().template()).any(|claim| claim == *held))?;
    let summary = format!(
        "the rolling update keeps an old pod on persistentvolumeclaim/{claim} until the new one is Ready, which logs:{line}"
    );
    let patch = serde_json::json!({"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}});
    // No trial can tell whether the program then starts.
    let fix = cx
        .on("patch", deployment, &["--type=merge", "-p", &patch.to_string()])
        .advice("stops the working pod first, so expect downtime");
    let cause = Report { chain: report.chain.clone(), ..suspect("ClaimInUse", summary) };
    Some(cause.evidence(report.evidence.clone()).fix(super::Fix { patch: Some(patch), ..fix }))
}

fn on_delete(cx: &Context, outdated: i64) -> Option<Report> {
    cx.intend(format!(
        "with the updateStrategy OnDelete, {outdated} of its pods keep the old template until they are deleted"
    ));
    None
}

/// The Service that gives the pods their DNS names, which not every StatefulSet needs.
fn governing(cx: &Context, set: &StatefulSet) -> Option<Report> {
    let name = Some(set.spec().service_name()).filter(|name| !name.is_empty() && set.spec().replicas() != Some(0))?;
    let report = match cx.get::<Service>(set.namespace(), name) {
        Lookup::Absent => services::absent(cx, set.namespace(), name, "serviceName"),
        Lookup::Found(service) if service.spec().cluster_ip() != "None" => suspect(
            "ServiceNotHeadless",
            format!("{}, its serviceName, is not headless (clusterIP: None)", id(service)),
        ),
        Lookup::Found(service)
            if !service.spec().selector().is_subset_of(set.spec().template().metadata().labels()) =>
        {
            suspect("SelectorMatchesNothing", format!("{}, its serviceName, does not select them", id(service)))
        }
        _ => return None,
    };
    Some(Report {
        verdict: Verdict::Suspect,
        summary: format!("the pods may have no DNS names: {}", report.summary),
        ..report
    })
}

pub(super) fn stateful_set(cx: &Context, set: &StatefulSet) -> Option<Report> {
    let (spec, status, selector) = (set.spec(), set.status(), selector_text(set.spec().selector()));
    let wanted = spec.replicas().unwrap_or(1);
    let partition = spec.update_strategy().rolling_update().and_then(|each| each.partition()).unwrap_or(0);
    if let Some(report) = replicas(cx, set, &selector, wanted, status.ready_replicas(), None) {
        // A rolling update waits for a broken pod even after the template is corrected.
        let is_outdated =
            |pod: &&Pod| pod.label("controller-revision-hash").is_some_and(|hash| hash != status.update_revision());
        let unwell: Vec<&Pod> =
            owned::<Pod>(cx, set, &selector).into_iter().filter(|pod| !pod.is_ready() && pod.is_active()).collect();
        return Some(
            match unwell
                .first()
                .filter(|_| unwell.iter().all(is_outdated) && report.verdict.is_lead() && partition == 0)
            {
                Some(pod) => {
                    let summary = format!(
                        "{} has an old template, and is not replaced until it is Ready: {}",
                        id(pod),
                        report.summary
                    );
                    Report {
                        summary,
                        reason: "OutdatedPod".to_owned(),
                        verdict: Verdict::Problem,
                        remedies: vec![cx.on("delete", pod, &[])],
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

    let outdated = wanted - status.updated_replicas();
    let update = if outdated <= 0 {
        None
    } else if spec.update_strategy().type_() == "OnDelete" {
        on_delete(cx, outdated)
    } else if outdated <= partition {
        cx.intend(format!(
            "the rollout stops at its partition, {partition}, so {outdated} of its pods keep the old template"
        ));
        None
    } else {
        Some(lagging(cx, set))
    };
    update.or_else(|| unobserved(cx, set, status.observed_generation())).or_else(|| governing(cx, set))
}

/// A node that a DaemonSet selects, but is kept off.
fn skipped_node(cx: &Context, set: &DaemonSet) -> Option<Report> {
    let (template, nodes) = (set.spec().template().spec(), cx.all::<Node>("")?);
    let (selected, others): (Vec<&Node>, Vec<&Node>) = nodes.iter().partition(|node| template.selects_node(node));
    if !others.is_empty() {
        cx.intend(format!("its nodeSelector or affinity leaves out {}", names(others.iter().map(|node| id(node)))));
    }
    let pods = owned::<Pod>(cx, set, &selector_text(set.spec().selector()));
    let served: std::collections::BTreeSet<&str> = pods.iter().map(|pod| pod.spec().node_name()).collect();
    selected.into_iter().filter(|node| !served.contains(node.name())).find_map(|node| {
        scheduling::obstacles(template, node).into_iter().find_map(|obstacle| {
            let scheduling::Obstacle::Taint(taint) = obstacle else { return None };
            // Most DaemonSets are meant to stay off the control plane.
            if cx.facts.is_survey && taint.key().starts_with("node-role.kubernetes.io/") {
                return None;
            }
            let mut patch = DaemonSet::default();
            patch.spec_mut().template_mut().set_spec(scheduling::tolerating(template, taint));
            let summary = format!("{} has no pod on {}: {}", id(set), id(node), obstacle.describe());
            Some(suspect("NodeSkipped", summary).fix(cx.patch(set, &super::fix::as_patch(&patch.fields))))
        })
    })
}

pub(super) fn daemon_set(cx: &Context, set: &DaemonSet) -> Option<Report> {
    let (status, wanted) = (set.status(), set.status().desired_number_scheduled());
    if wanted > 0 {
        let is_outdated = status.updated_number_scheduled() < wanted;
        let update = || {
            if set.spec().update_strategy().type_() == "OnDelete" {
                on_delete(cx, wanted - status.updated_number_scheduled())
            } else {
                Some(lagging(cx, set))
            }
        };
        return replicas(cx, set, &selector_text(set.spec().selector()), wanted, status.number_ready(), None)
            .or_else(|| is_outdated.then(update)?)
            .or_else(|| unobserved(cx, set, status.observed_generation()))
            .or_else(|| skipped_node(cx, set));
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
