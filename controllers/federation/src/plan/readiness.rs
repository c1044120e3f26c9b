//! Whether an object in a member is ready, by the rules of `kubectl rollout status` for workloads and by convention otherwise.

use fairlead_api::json;
use fairlead_api::object::{Map, Object};
use fairlead_typed::Struct as _;
use fairlead_typed::apps_v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet, StatefulSetStatus};
use fairlead_typed::batch_v1::{CronJobStatus, Job};
use fairlead_typed::core_v1::{Pod, ReplicationController};

use super::manifest;
use crate::kinds::{SOURCE_UID, WorkStatus, as_kind};

/// A larger status is not sent to the hub.
const STATUS_BYTES_MAX: usize = 64 << 10;

fn of_workload(object: &Object, wanted: i64) -> Option<bool> {
    let all = |counts: &[i64]| counts.iter().all(|count| *count == wanted);
    Some(if let Some(status) = as_kind(object).map(Deployment::status) {
        all(&[status.replicas(), status.updated_replicas(), status.available_replicas()])
    } else if let Some(set) = as_kind::<StatefulSet>(object) {
        let (strategy, status) = (set.spec().update_strategy(), set.status());
        all(&[status.replicas(), status.available_replicas()])
            && (strategy.type_() == "OnDelete" || status.updated_replicas() >= wanted - manifest::partition(set))
    } else if let Some(status) = as_kind(object).map(DaemonSet::status) {
        status.number_available().min(status.updated_number_scheduled()) >= status.desired_number_scheduled()
    } else if let Some(status) = as_kind(object).map(ReplicaSet::status) {
        all(&[status.replicas(), status.available_replicas()])
    } else {
        let status = as_kind::<ReplicationController>(object)?.status();
        all(&[status.replicas(), status.available_replicas()])
    })
}

fn of_other(object: &Object, wanted: i64, running: Option<i64>) -> bool {
    if let Some(status) = as_kind(object).map(Job::status) {
        return status.ready() > Some(0) || status.completion_time().is_some();
    }
    if let Some(pod) = as_kind::<Pod>(object) {
        return pod.is_ready() || pod.status().phase() == "Succeeded";
    }
    let condition = object.fields.map("status").and_then(ready_condition);
    condition.map_or(running.unwrap_or(0) >= wanted, |condition| condition.text("status") == Some("True"))
}

fn ready_condition(status: &Map) -> Option<&Map> {
    let mut conditions = status.maps("conditions");
    conditions.find(|it| matches!(it.text("type"), Some("Ready" | "Available")))
}

/// Whether a controller has judged the object. Until then, a custom resource without replicas counts as ready.
pub(super) fn has_ready_condition(report: &WorkStatus) -> bool {
    manifest::from_json(&report.status).is_some_and(|status| ready_condition(&status).is_some())
}

/// Whether a ready workload may still have pods of an earlier template: below a partition, with `OnDelete`, or in an active Job.
pub(super) fn may_run_older_pods(kind: &str, report: &WorkStatus) -> bool {
    let status = || manifest::from_json(&report.status).unwrap_or_default();
    let is_partly_updated = |set: &StatefulSetStatus| set.updated_replicas() < set.replicas();
    match kind {
        "StatefulSet" => is_partly_updated(StatefulSetStatus::from_map(&status())),
        "CronJob" => !CronJobStatus::from_map(&status()).active().is_empty(),
        _ => false,
    }
}

/// What the agent reports about an object that it has applied.
pub(crate) fn assess(object: &Object, replicas_path: &str) -> WorkStatus {
    let status = object.fields.get("status");
    let count = |field| status.and_then(|status| status.at(&[field])?.as_int());
    let replicas = manifest::replicas(object, replicas_path).unwrap_or(0);
    let workload = of_workload(object, replicas);
    let observed = count("observedGeneration").map_or(workload.is_none(), |seen| seen >= object.generation());
    let finished = as_kind::<Job>(object).filter(|job| super::sum::has_finished(job));
    WorkStatus {
        observed,
        ready: observed && workload.unwrap_or_else(|| of_other(object, replicas, count("readyReplicas"))),
        replicas,
        ready_replicas: count("readyReplicas").unwrap_or(0),
        status: status.map(json::to_string).filter(|json| json.len() <= STATUS_BYTES_MAX).unwrap_or_default(),
        finished_source: finished
            .and_then(|job| job.metadata().annotations().get(SOURCE_UID))
            .unwrap_or_default()
            .into(),
        ..WorkStatus::default()
    }
}
