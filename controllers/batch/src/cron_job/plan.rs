//! What a CronJob does next: its Jobs and the time in, a status and a due run out.

use std::collections::HashSet;
use std::time::Duration;

use fairlead_api::time::Precision;
use fairlead_client::events::Severity;
use fairlead_client::planted::{self, Bug};
use fairlead_client::typed::Cached;
use fairlead_typed::batch_v1::{CronJob, CronJobStatus, Job};
use fairlead_typed::core_v1::ObjectReference;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::schedule::{Schedule, time_zone};
use crate::job::terminal_condition;

pub(super) const SCHEDULED_AT: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
const MISSED_WARNING: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) status: CronJobStatus,
    /// The Job to create, and its scheduled time.
    pub(super) due: Option<(Job, Instant)>,
    /// Finished Jobs beyond the history limits, to delete once `status` is stored.
    pub(super) expired: Vec<Cached<Job>>,
    pub(super) events: Vec<(Severity, &'static str, String)>,
    pub(super) again: Option<Duration>,
}

/// `jobs` must include every Job in `status.active` that exists.
pub(super) fn plan(cron_job: &CronJob, jobs: &[Cached<Job>], now: Instant) -> Plan {
    let mut plan = Plan { status: cron_job.status().clone(), ..Plan::default() };
    plan.observe(cron_job, jobs, now);
    let spec = cron_job.spec();
    for (outcome, limit) in
        [("Complete", spec.successful_jobs_history_limit()), ("Failed", spec.failed_jobs_history_limit())]
    {
        let has_outcome = |job: &Job| terminal_condition(job).is_some_and(|each| each.type_() == outcome);
        let is_owned = |job: &Job| job.controller().is_some_and(|owner| owner.uid() == cron_job.uid());
        let mut history: Vec<_> =
            jobs.iter().filter(|job| has_outcome(job) && is_owned(job) && !job.is_terminating()).collect();
        history.sort_by_key(|job| job.status().start_time());
        let kept = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        history.truncate(history.len().saturating_sub(kept));
        plan.expired.extend(history.into_iter().cloned());
    }
    if !cron_job.is_terminating()
        && spec.suspend() != Some(true)
        && let Err((reason, message)) = plan.schedule(cron_job, now)
    {
        plan.events.push((Severity::Warning, reason, message));
    }
    plan
}

/// Adds a run to the status.
pub(super) fn record_run(status: &mut CronJobStatus, job: &Job, time: Instant) {
    if terminal_condition(job).is_none() && status.active().iter().all(|each| each.uid() != job.uid()) {
        let reference: ObjectReference = job.object_reference().with_resource_version(job.resource_version());
        status.active_mut().push(reference);
    }
    status.set_last_schedule_time(status.last_schedule_time().map_or(time, |last| last.max(time)));
}

fn job_name(cron_job: &CronJob, time: Instant) -> String {
    format!("{}-{}", cron_job.name(), time.seconds / 60)
}

impl Plan {
    fn observe(&mut self, cron_job: &CronJob, jobs: &[Cached<Job>], now: Instant) {
        let old = cron_job.status();
        let existing: HashSet<&str> = jobs.iter().map(|job| job.uid()).collect();
        let listed: HashSet<&str> = old.active().iter().map(|each| each.uid()).collect();
        for missing in old.active().iter().filter(|each| !existing.contains(each.uid())) {
            self.events.push((Severity::Normal, "MissingJob", format!("Active job went missing: {}", missing.name())));
        }
        let running: HashSet<&str> =
            jobs.iter().filter(|job| terminal_condition(job).is_none()).map(|job| job.uid()).collect();
        self.status.set_active(old.active().iter().filter(|each| running.contains(each.uid())).cloned());
        for job in jobs {
            // A run whose status write was lost is recognised by its name and annotation.
            let time = job.annotation(SCHEDULED_AT).and_then(|text| Instant::parse(text, Precision::Seconds).ok());
            let unrecorded = time.filter(|time| {
                Some(*time) > old.last_schedule_time() && *time <= now && job.name() == job_name(cron_job, *time)
            });
            if let Some(time) = unrecorded {
                record_run(&mut self.status, job, time);
            }
            match (terminal_condition(job), listed.contains(job.uid())) {
                (Some(outcome), true) => {
                    let message = format!("Saw completed job: {}, condition: {}", job.name(), outcome.type_());
                    self.events.push((Severity::Normal, "SawCompletedJob", message));
                }
                (None, false) if unrecorded.is_none() && !job.is_terminating() => {
                    let message = format!("Saw a job that the controller did not create or forgot: {}", job.name());
                    self.events.push((Severity::Warning, "UnexpectedJob", message));
                }
                _ => {}
            }
            if let Some(time) =
                job.status().completion_time().filter(|time| Some(*time) > self.status.last_successful_time())
            {
                self.status.set_last_successful_time(time);
            }
        }
    }

    /// An error is the reason and message of a warning.
    fn schedule(&mut self, cron_job: &CronJob, now: Instant) -> Result<(), (&'static str, String)> {
        let spec = cron_job.spec();
        let (text, zone) = (spec.schedule(), spec.time_zone().unwrap_or(""));
        time_zone(zone).map_err(|error| ("UnknownTimeZone", format!("invalid timeZone: {zone:?}: {error}")))?;
        if text.contains("TZ") {
            let message = format!(
                "CRON_TZ or TZ used in schedule {text:?} is not officially supported, see \
                 https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"
            );
            self.events.push((Severity::Warning, "UnsupportedSchedule", message));
        }
        let schedule = Schedule::parse(text, zone)
            .map_err(|error| ("UnparseableSchedule", format!("unparseable schedule: {text:?} : {error}")))?;

        let last = self.status.last_schedule_time().or(cron_job.creation_timestamp()).unwrap_or(now).seconds;
        let latest = schedule.latest(last, now.seconds);
        // The message is upstream's for a schedule that matches no date.
        let next = schedule.next(latest.unwrap_or(last));
        let next = next.ok_or_else(|| {
            (
                "InvalidSchedule",
                format!("invalid schedule: {text} : time difference between two schedules is less than 1 second"),
            )
        })?;
        self.again = Some(Instant { seconds: next, nanos: 0 }.since(now));

        // A run is still in time during the whole second of its deadline.
        let oldest =
            spec.starting_deadline_seconds().map(|seconds| now.seconds.saturating_sub(seconds).saturating_sub(1));
        let since = oldest.map_or(last, |oldest| oldest.max(last));
        let Some(due) = latest.filter(|due| *due > since) else { return Ok(()) };
        let mut missed =
            std::iter::successors(schedule.next(since), |time| schedule.next(*time)).take_while(|time| *time <= due);
        if missed.nth(MISSED_WARNING).is_some() {
            let message =
                "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.events.push((Severity::Warning, "TooManyMissedTimes", message.into()));
        }
        if spec.concurrency_policy() == "Forbid" && !self.status.active().is_empty() {
            let message = "Not starting job because prior execution is running and concurrency policy is Forbid";
            self.events.push((Severity::Normal, "JobAlreadyActive", message.into()));
            return Ok(());
        }
        let time = Instant { seconds: due, nanos: 0 };
        self.due = Some((new_job(cron_job, time, schedule.offset(due)), time));
        Ok(())
    }
}

fn new_job(cron_job: &CronJob, time: Instant, offset: i64) -> Job {
    let template = cron_job.spec().job_template();
    let mut job = Job::named(cron_job.namespace(), &job_name(cron_job, time)).with_spec(template.spec().clone());
    if planted::is(Bug::JobNameByChance) {
        job.set_name("");
        job.metadata_mut().set_generate_name(cron_job.name());
    }
    let mut local = time.plus_seconds(offset).format(Precision::Seconds);
    if offset != 0 {
        let (sign, minutes) = (if offset < 0 { '-' } else { '+' }, offset.abs() / 60);
        local = local.replace('Z', &format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60));
    }
    let metadata = job.metadata_mut();
    metadata.set_labels(template.metadata().labels().iter());
    metadata.set_annotations(template.metadata().annotations().iter());
    metadata.annotations_mut().insert(SCHEDULED_AT, local);
    metadata.set_owner_references([cron_job.controller_reference()]);
    job
}
