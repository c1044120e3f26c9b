//! One step of a Job: its pods and the time in, writes out.
//!
//! A finished pod is counted exactly once, in three writes: its UID enters `status.uncountedTerminatedPods`, it loses its
//! finalizer, and a later step replaces the UID by an increment of the counter. An outcome is likewise stored, as an interim
//! condition, before any pod is deleted because of it.

use std::collections::HashSet;
use std::time::Duration;

use fairlead_client::events::Severity;
use fairlead_client::typed::Cached;
use fairlead_typed::batch_v1::{Job, JobCondition, JobStatus, UncountedTerminatedPods};
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::census::Census;
use super::{BATCH_MAX, pods, policy, scale, verdict};

/// The writes of one step, in the order of the fields.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Active pods that lack the finalizer, as after a crash in the middle of discarding them.
    pub(super) track: Vec<Cached<Pod>>,
    /// Pods to delete without counting them.
    pub(super) discard: Vec<Cached<Pod>>,
    /// Pods to delete that `status` counts as failed.
    pub(super) abort: Vec<Cached<Pod>>,
    pub(super) create: Vec<Pod>,
    /// Includes the deletions above, but no creation: those may be rejected.
    pub(super) status: JobStatus,
    pub(super) events: Vec<(Severity, &'static str, String)>,
    /// Pods that lose their finalizer once `status` is stored.
    pub(super) release: Vec<Cached<Pod>>,
    pub(super) again: Option<Duration>,
}

/// `delay` is what remains of the Job's back-off.
pub(super) fn plan(job: &Job, owned: &[Cached<Pod>], delay: Duration, now: Instant) -> Plan {
    let census = Census::new(job, owned);
    let mut plan = Plan { status: job.status().clone(), ..Plan::default() };
    let recorded = verdict::recorded(job);
    if plan.status.start_time().is_none() && !verdict::is_suspended(job) {
        plan.status.set_start_time(now);
    }
    if let Some(outcome) = recorded {
        let doomed = if outcome.type_() == verdict::FAILURE { &mut plan.abort } else { &mut plan.discard };
        doomed.extend(census.active.iter().take(BATCH_MAX).map(|pod| (*pod).clone()));
    } else if let Some(outcome) = verdict::decide(&census, now) {
        plan.status.set_condition(outcome);
        plan.again = Some(Duration::ZERO);
    } else if !job.is_terminating() {
        plan.keep_running(&census, delay, now);
    }
    plan.record_finished_pods(&census, recorded.is_some());
    plan.count_live_pods(&census);
    if let Some(outcome) = recorded {
        plan.finish(&census, outcome, now);
    }
    plan
}

fn uids<'a>(pods: impl IntoIterator<Item = &'a Cached<Pod>>) -> HashSet<&'a str> {
    pods.into_iter().map(|pod| pod.uid()).collect()
}

impl Plan {
    fn keep_running(&mut self, census: &Census<'_>, delay: Duration, now: Instant) {
        let job = census.job;
        self.discard = scale::surplus(census);
        if self.discard.is_empty() {
            (self.create, self.again) = scale::shortfall(census, delay, now);
            let untracked = census.active.iter().filter(|pod| !pods::is_tracked(pod));
            self.track = untracked.take(BATCH_MAX).map(|pod| (*pod).clone()).collect();
        }
        self.again = self.again.into_iter().chain(verdict::deadline(job, now).map(|end| end.since(now))).min();

        let was_suspended = job.status().condition("Suspended").is_some_and(|each| each.status() == "True");
        if verdict::is_resuming(job) {
            self.status
                .set_condition(verdict::condition("Suspended", "JobResumed", "Job resumed", now).with_status("False"));
            self.status.set_start_time(now);
            self.events.push((Severity::Normal, "Resumed", "Job resumed".into()));
        } else if verdict::is_suspended(job) && !was_suspended {
            self.status.set_condition(verdict::condition("Suspended", "JobSuspended", "Job suspended", now));
            self.status.clear_start_time();
            self.events.push((Severity::Normal, "Suspended", "Job suspended".into()));
        }
    }

    fn record_finished_pods(&mut self, census: &Census<'_>, is_decided: bool) {
        let (job, old) = (census.job, census.job.status());
        let tracked: Vec<_> = census.pods.iter().filter(|pod| pods::is_tracked(pod)).collect();
        let (still_tracked, aborted) = (uids(tracked.iter().copied()), uids(&self.abort));
        let uncounted = old.uncounted_terminated_pods();
        let (mut successes, counted): (Vec<&str>, Vec<&str>) =
            uncounted.into_iter().flat_map(|each| each.succeeded()).partition(|uid| still_tracked.contains(uid));
        self.status.set_succeeded(old.succeeded() + counted.len() as i64);
        let (mut failures, counted): (Vec<&str>, Vec<&str>) =
            uncounted.into_iter().flat_map(|each| each.failed()).partition(|uid| still_tracked.contains(uid));
        self.status.set_failed(old.failed() + counted.len() as i64);

        let is_failing = verdict::recorded(job).is_some_and(|outcome| outcome.type_() == verdict::FAILURE);
        for pod in tracked {
            let has_failed =
                pods::has_failed(job, pod) || aborted.contains(pod.uid()) || (is_failing && pods::is_stopping(pod));
            let is_over = has_failed || pods::has_succeeded(pod);
            let is_due = job.is_terminating()
                || if is_decided { is_over || !pod.is_active() } else { is_over && !census.is_predecessor(pod) };
            let is_recorded = census.recorded.contains(pod.uid());
            if !is_recorded && (!is_due || self.release.len().max(successes.len() + failures.len()) >= BATCH_MAX) {
                continue;
            }
            self.release.push(pod.clone());
            if is_recorded || (pods::is_indexed(job) && pods::index(job, pod).is_none()) {
                continue;
            }
            if has_failed && !policy::has_action(job, pod, "Ignore") {
                failures.push(pod.uid());
            } else if pods::has_succeeded(pod) && !pods::is_indexed(job) {
                successes.push(pod.uid());
            }
        }
        let uncounted = UncountedTerminatedPods::default().with_succeeded(successes).with_failed(failures);
        self.status.set_uncounted_terminated_pods(uncounted);
        if pods::is_indexed(job) {
            self.status.set_succeeded(census.succeeded);
            self.status.set_completed_indexes(census.completed_indexes.to_string());
            if job.spec().backoff_limit_per_index().is_some() {
                self.status.set_failed_indexes(census.failed_indexes.to_string());
            }
        }
    }

    fn count_live_pods(&mut self, census: &Census<'_>) {
        let deleted = uids(self.discard.iter().chain(&self.abort));
        let remaining = census.active.iter().filter(|pod| !deleted.contains(pod.uid()));
        self.status.set_active(remaining.clone().count() as i64);
        self.status.set_ready(remaining.filter(|pod| pod.is_ready()).count() as i64);
        let stopping = census.pods.iter().filter(|pod| pods::is_stopping(pod)).count();
        self.status.set_terminating((stopping + deleted.len()) as i64);
    }

    /// Adds the terminal condition once every pod has stopped and is counted.
    fn finish(&mut self, census: &Census<'_>, outcome: &JobCondition, now: Instant) {
        if census.pods.iter().any(|pod| !pod.is_finished() || pods::is_tracked(pod)) {
            return;
        }
        let spec = census.job.spec();
        if self.status.start_time().is_none() && spec.completions() != Some(0) {
            self.status.set_start_time(now);
        }
        let (reason, message) = (outcome.reason(), outcome.message());
        if outcome.type_() == verdict::FAILURE {
            self.status.set_condition(verdict::condition("Failed", reason, message, now));
            let known = [
                "PodFailurePolicy",
                "BackoffLimitExceeded",
                "DeadlineExceeded",
                "MaxFailedIndexesExceeded",
                "FailedIndexes",
            ];
            let reason = known.into_iter().find(|known| *known == reason).unwrap_or("Failed");
            self.events.push((Severity::Warning, reason, message.to_owned()));
            return;
        }
        self.status.set_condition(verdict::condition("Complete", reason, message, now));
        // The start time may come from a previous leader whose clock was ahead.
        self.status.set_completion_time(self.status.start_time().map_or(now, |start| start.max(now)));
        if spec.completions().is_some_and(|completions| self.status.succeeded() > completions) {
            let message = "Too many succeeded pods running after completion count reached";
            self.events.push((Severity::Warning, "TooManySucceededPods", message.into()));
        }
        self.events.push((Severity::Normal, "Completed", "Job completed".into()));
    }
}
