//! Decides whether a Job has succeeded or failed.

use fairlead_typed::batch_v1::{Job, JobCondition};
use fairlead_typed::{Instant, InstantExt as _};

use super::census::Census;
use super::{pods, policy};

pub(super) const SUCCESS: &str = "SuccessCriteriaMet";
pub(super) const FAILURE: &str = "FailureTarget";

fn true_condition<'j>(job: &'j Job, types: [&str; 2]) -> Option<&'j JobCondition> {
    job.status().conditions().iter().find(|each| types.contains(&each.type_()) && each.status() == "True")
}

/// The `Complete` or `Failed` condition of a finished Job.
pub(crate) fn terminal_condition(job: &Job) -> Option<&JobCondition> {
    true_condition(job, ["Complete", "Failed"])
}

/// The interim condition of a Job whose outcome is decided.
pub(super) fn recorded(job: &Job) -> Option<&JobCondition> {
    true_condition(job, [SUCCESS, FAILURE])
}

pub(super) fn condition(type_: &str, reason: &str, message: &str, now: Instant) -> JobCondition {
    let condition = JobCondition::default().with_type(type_).with_status("True").with_reason(reason);
    condition.with_message(message).with_last_probe_time(now).with_last_transition_time(now)
}

pub(super) fn is_suspended(job: &Job) -> bool {
    job.spec().suspend() == Some(true)
}

pub(super) fn is_resuming(job: &Job) -> bool {
    !is_suspended(job) && job.status().condition("Suspended").is_some_and(|each| each.status() == "True")
}

/// When `activeDeadlineSeconds` runs out.
pub(super) fn deadline(job: &Job, now: Instant) -> Option<Instant> {
    let seconds = job.spec().active_deadline_seconds().filter(|_| !is_suspended(job))?;
    Some(job.status().start_time().filter(|_| !is_resuming(job)).unwrap_or(now).plus_seconds(seconds))
}

/// The interim condition that the Job has earned, if any. Failure takes precedence.
pub(super) fn decide(census: &Census<'_>, now: Instant) -> Option<JobCondition> {
    if let Some((reason, message)) = failure(census, now) {
        return Some(condition(FAILURE, reason, &message, now));
    }
    if let Some(rule) = policy::satisfied_success_rule(census.job, &census.completed_indexes) {
        return Some(condition(SUCCESS, "SuccessPolicy", &format!("Matched rules at index {rule}"), now));
    }
    let is_complete = census.active.is_empty() && census.succeeded >= census.job.spec().completions().unwrap_or(1);
    is_complete.then(|| condition(SUCCESS, "CompletionsReached", "Reached expected number of succeeded pods", now))
}

fn failure(census: &Census<'_>, now: Instant) -> Option<(&'static str, String)> {
    let (job, spec) = (census.job, census.job.spec());
    let failed = census.pods.iter().filter(|pod| pods::has_failed(job, pod));
    let mut matches = failed.filter_map(|pod| policy::on_failure(job, pod));
    if let Some((_, message)) = matches.find(|(action, _)| *action == "FailJob") {
        return Some(("PodFailurePolicy", message));
    }
    let failed_indexes = census.failed_indexes.count();
    let (reason, message) = if exceeds_backoff_limit(census) {
        ("BackoffLimitExceeded", "Job has reached the specified backoff limit")
    } else if deadline(job, now).is_some_and(|deadline| deadline <= now) {
        ("DeadlineExceeded", "Job was active longer than specified deadline")
    } else if spec.max_failed_indexes().is_some_and(|most| failed_indexes > most) {
        ("MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes")
    } else if failed_indexes > 0 && failed_indexes + census.succeeded >= spec.completions().unwrap_or(0) {
        ("FailedIndexes", "Job has failed indexes")
    } else {
        return None;
    };
    Some((reason, message.to_owned()))
}

fn exceeds_backoff_limit(census: &Census<'_>) -> bool {
    let spec = census.job.spec();
    let Some(limit) = spec.backoff_limit() else { return false };
    let running = census.pods.iter().filter(|pod| matches!(pod.status().phase(), "Pending" | "Running"));
    census.failed > limit
        || (spec.template().spec().restart_policy() == "OnFailure"
            && running.map(|pod| pods::restarts(pod)).sum::<i64>() >= limit.max(1))
}
