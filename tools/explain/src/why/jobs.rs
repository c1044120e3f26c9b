//! Jobs and CronJobs.

use fairlead_api::object::Object;
use fairlead_typed::batch_v1::{CronJob, Job};
use fairlead_typed::core_v1::Pod;

use super::context::last_seen;
use super::workloads::{lagging, of_pods, owned, selector_text};
use super::{Context, Report, Verdict, admission, examine, id, problem, progressing, suspect, symptom, unknown};

fn suspended(cx: &Context, object: &Object) -> Report {
    suspect("Suspended", format!("{} is suspended", id(object)))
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
            .fix(cx.edit_workload(job, "raise activeDeadlineSeconds")),
            (reason, _) => {
                of_pods(cx, &pods).filter(|report| report.verdict != Verdict::Progressing).unwrap_or_else(|| {
                    if !cx.is_complete() {
                        return unknown(format!("the Job failed with {reason}, and its pods cannot be read"));
                    }
                    symptom(
                        "JobFailed",
                        format!("the Job failed with {reason}, and no pod is left to show why: {}", failure.message()),
                    )
                    .fix(cx.edit_workload(job, "set restartPolicy to Never, which keeps failed pods"))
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
        return Some(suspect("Suspended", format!("{} has a parallelism of 0", id(job))).fix(fix));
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
    Some(suspect("ContainerLingers", summary).fix(cx.edit_pod(pod, advice)))
}

pub(super) fn cron_job(cx: &Context, cron_job: &CronJob) -> Option<Report> {
    if cron_job.spec().suspend() == Some(true) {
        return Some(suspended(cx, cron_job));
    }
    if let Some(message) = admission::failed_create(cx, cron_job) {
        return Some(admission::rejection(cx, cron_job, message));
    }
    let mut jobs = owned::<Job>(cx, cron_job, "");
    jobs.sort_by_key(|job| std::cmp::Reverse(job.creation_timestamp()));
    let (finished, active): (Vec<&Job>, Vec<&Job>) = jobs.iter().partition(|job| is_finished(job));
    // A run that has only begun says nothing yet.
    let telling = [active.first(), active.last(), finished.first()].into_iter().flatten();
    let of_jobs = telling.filter_map(|job| examine(cx, job)).filter(|report| report.verdict != Verdict::Progressing);
    let of_jobs = super::best(of_jobs).map(|report| report.via(cron_job, "has trouble with a Job"));
    of_jobs
        .or_else(|| piling_up(cx, cron_job, &active))
        .or_else(|| skipping(cx, cron_job, jobs.first().copied()))
        .or_else(|| unproven(cx, cron_job, active.first().copied()))
}

fn is_finished(job: &Job) -> bool {
    ["Complete", "Failed"].iter().any(|kind| job.status().condition(kind).is_some_and(|each| each.status() == "True"))
}

/// `active` has the newest first.
fn piling_up(cx: &Context, cron_job: &CronJob, active: &[&Job]) -> Option<Report> {
    let [_, .., oldest] = active else { return None };
    let deadline = oldest.spec().active_deadline_seconds().map_or("not set".to_owned(), |seconds| seconds.to_string());
    let summary = format!(
        "{} Jobs have not finished, the oldest in {}; concurrencyPolicy is {}, and activeDeadlineSeconds {deadline}",
        active.len(),
        cx.age(oldest.creation_timestamp()),
        cron_job.spec().concurrency_policy()
    );
    Some(symptom("JobsPileUp", summary).fix(cx.on("logs", oldest, &[]).advice("to see where it hangs")))
}

fn skipping(cx: &Context, cron_job: &CronJob, newest: Option<&Job>) -> Option<Report> {
    let reasons = [
        "JobAlreadyActive",
        "MissSchedule",
        "TooManyMissedTimes",
        "UnparseableSchedule",
        "InvalidSchedule",
        "UnknownTimeZone",
    ];
    let since = newest.and_then(|job| job.creation_timestamp());
    let event = cx
        .event(cron_job, &reasons)
        .filter(|event| last_seen(event) > since.max(cron_job.status().last_successful_time()))?;
    let running = newest
        .filter(|job| !is_finished(job))
        .map(|job| format!("; {} has been running for {}", id(job), cx.age(since)));
    let summary = format!("{} skips runs: {}{}", id(cron_job), event.message(), running.unwrap_or_default());
    let fix = cx.edit(cron_job, "check schedule, concurrencyPolicy and startingDeadlineSeconds");
    Some(problem("RunSkipped", summary).evidence([cx.cite(event)]).fix(fix))
}

/// A CronJob whose last run is not known to have succeeded.
fn unproven(cx: &Context, cron_job: &CronJob, active: Option<&Job>) -> Option<Report> {
    let (spec, status) = (cron_job.spec(), cron_job.status());
    if let Some(job) = active {
        let is_replaced = spec.concurrency_policy() == "Replace"
            && status.last_successful_time().is_none()
            && cx.event(cron_job, &["SuccessfulDelete"]).is_some();
        return Some(match is_replaced {
            true => suspect(
                "RunsReplaced",
                "no run has succeeded: the concurrencyPolicy Replace deletes each when the next is due".to_owned(),
            )
            .fix(cx.edit(cron_job, "use Forbid, or a longer interval")),
            false => progressing(format!("{} has been running for {}", id(job), cx.age(job.creation_timestamp()))),
        });
    }
    if status.last_schedule_time() > status.last_successful_time() {
        let summary = format!("the last run of {} has not succeeded, and no Job shows why", id(cron_job));
        return Some(super::pods::waiting(cx, status.last_schedule_time(), summary));
    }
    if let Some(seconds @ ..10) = spec.starting_deadline_seconds().filter(|_| status.last_schedule_time().is_none()) {
        let summary = format!("{} has never run, and its startingDeadlineSeconds is only {seconds}", id(cron_job));
        return Some(suspect("RunSkipped", summary).fix(cx.edit(cron_job, "raise startingDeadlineSeconds")));
    }
    let last = status
        .last_schedule_time()
        .map_or("has never run".to_owned(), |time| format!("last ran {} ago", cx.age(Some(time))));
    cx.intend(format!(
        "it {last}; its schedule is {:?} in {}",
        spec.schedule(),
        spec.time_zone().unwrap_or("the controller's time zone")
    ));
    None
}
