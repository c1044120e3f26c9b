//! Jobs and CronJobs.

use fairlead_api::object::Object;
use fairlead_typed::batch_v1::{CronJob, Job};
use fairlead_typed::core_v1::Pod;

use super::context::last_seen;
use super::workloads::{lagging, of_pods, owned, selector_text};
use super::{Context, Report, Verdict, admission, examine, id, problem, progressing, unknown};

fn suspended(cx: &Context, object: &Object) -> Report {
    problem("Suspended", format!("{} is suspended", id(object)))
        .fix(cx.patch(object, &serde_json::json!({"spec": {"suspend": false}})))
}

pub(super) fn job(cx: &Context, job: &Job) -> Option<Report> {
    let condition = |kind| job.status().condition(kind).filter(|each| each.status() == "True");
    if condition("Complete").or(condition("SuccessCriteriaMet")).is_some() {
        return None;
    }
    let mut pods = owned::<Pod>(cx, job, &selector_text(job.spec().selector()));
    pods.sort_by_key(|pod| std::cmp::Reverse(pod.creation_timestamp()));
    if let Some(failure) = condition("Failed").or(condition("FailureTarget")) {
        let report = match (failure.reason(), job.spec().active_deadline_seconds()) {
            ("DeadlineExceeded", Some(seconds)) => problem(
                "DeadlineExceeded",
                format!("the Job did not finish within its activeDeadlineSeconds, {seconds}"),
            )
            .evidence(cx.warnings(job))
            .fix(cx.recreate(job.namespace(), "raise activeDeadlineSeconds")),
            (reason, _) => {
                of_pods(cx, &pods).filter(|report| report.verdict != Verdict::Progressing).unwrap_or_else(|| {
                    if !cx.is_complete() {
                        return unknown(format!("the Job failed with {reason}, and its pods cannot be read"));
                    }
                    problem(
                        "JobFailed",
                        format!("the Job failed with {reason}, and no pod is left to show why: {}", failure.message()),
                    )
                    .fix(cx.recreate(job.namespace(), "set restartPolicy to Never, which keeps failed pods"))
                })
            }
        };
        return Some(report.via(job, &format!("has failed with {}", failure.reason())));
    }
    if job.spec().suspend() == Some(true) {
        return Some(suspended(cx, job));
    }
    if job.spec().parallelism() == Some(0) {
        let fix = cx.patch(job, &serde_json::json!({"spec": {"parallelism": 1}}));
        return Some(problem("Suspended", format!("{} has a parallelism of 0", id(job))).fix(fix));
    }
    let is_running = pods.iter().any(|pod| pod.is_active());
    pods.retain(|pod| pod.is_active() || !is_running);
    let report = admission::failed_create(cx, job)
        .filter(|_| job.status().active() < job.spec().parallelism().unwrap_or(1))
        .map(|message| admission::rejection(cx, job, message))
        .or_else(|| pods.iter().find_map(|pod| lingering(cx, pod)))
        .or_else(|| of_pods(cx, &pods))
        .unwrap_or_else(|| if is_running { progressing(format!("{} is running", id(job))) } else { lagging(cx, job) });
    Some(report.via(job, "is not complete"))
}

/// One container has completed while another runs. Only the Job's author knows whether the other will end.
fn lingering(cx: &Context, pod: &Pod) -> Option<Report> {
    let statuses = pod.status().container_statuses();
    let done = statuses.iter().find(|each| each.state().terminated().is_some_and(|ended| ended.exit_code() == 0))?;
    let running = statuses.iter().find(|each| each.state().running().is_some())?;
    let summary = format!(
        "container {} has completed, and the Job waits for container {}, which still runs",
        done.name(),
        running.name()
    );
    let advice = "if it is a sidecar, move it to initContainers with restartPolicy Always";
    Some(Report::new(Verdict::Progressing, "ContainerLingers", summary).fix(cx.recreate(pod.namespace(), advice)))
}

pub(super) fn cron_job(cx: &Context, cron_job: &CronJob) -> Option<Report> {
    if cron_job.spec().suspend() == Some(true) {
        return Some(suspended(cx, cron_job));
    }
    if let Some(message) = admission::failed_create(cx, cron_job) {
        return Some(admission::rejection(cx, cron_job, message));
    }
    let newest = owned::<Job>(cx, cron_job, "").into_iter().max_by_key(|job| job.creation_timestamp());
    let of_job = newest.and_then(|job| examine(cx, job)).filter(|report| report.verdict != Verdict::Progressing);
    of_job.map(|report| report.via(cron_job, "has trouble with its latest Job")).or_else(|| {
        let reasons = [
            "JobAlreadyActive",
            "MissSchedule",
            "TooManyMissedTimes",
            "UnparseableSchedule",
            "InvalidSchedule",
            "UnknownTimeZone",
        ];
        let event = cx.event(cron_job, &reasons).filter(|event| {
            last_seen(event)
                > newest.and_then(|job| job.creation_timestamp()).max(cron_job.status().last_successful_time())
        })?;
        let fix = cx.edit(cron_job, "check schedule, concurrencyPolicy and startingDeadlineSeconds");
        Some(
            problem("RunSkipped", format!("{} skips runs: {}", id(cron_job), event.message()))
                .evidence([cx.cite(event)])
                .fix(fix),
        )
    })
}
