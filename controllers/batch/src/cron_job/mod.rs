//! The CronJob controller: creates a Job at each scheduled time, under a name that follows from that time.

mod plan;
mod schedule;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::{DeleteOptions, Propagation};
use fairlead_client::typed::{Cached, Delta, Lister};
use fairlead_typed::batch_v1::{CronJob, CronJobStatus, Job};
use fairlead_typed::{Instant, Kind as _};

pub use schedule::Schedule;

use crate::Settings;
use crate::job::terminal_condition;

/// A longer wait is split, so that a step of the system clock is noticed.
const WAIT_MAX: Duration = Duration::from_secs(3600);

struct CronJobs {
    cron_jobs: Lister<CronJob>,
    jobs: Lister<Job>,
    recorder: Recorder,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("cronjob", "cronjob-controller")?;
    let cron_jobs = controller.watch::<CronJob>(|delta, queue| queue.add(delta.key()));
    let jobs = controller.watch::<Job>(|delta, queue| {
        if let Delta::Updated { old, new } = &delta
            && old.controller() == new.controller()
            && terminal_condition(old) == terminal_condition(new)
        {
            return;
        }
        for job in delta.states() {
            if let Some(owner) = job.controller().filter(|owner| owner.kind() == CronJob::KIND) {
                queue.add(Key::new(job.namespace(), owner.name()));
            }
        }
    });
    let recorder = controller.recorder("cronjob-controller");
    controller.run(settings.cron_job_workers, CronJobs { cron_jobs, jobs, recorder, clock: context.clock() }).await
}

impl Reconciler for CronJobs {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(cron_job) = self.cron_jobs.get(key) else { return Ok(Next::Done) };
        let jobs = self.jobs_of(&cron_job, writer).await?;
        let mut plan = plan::plan(&cron_job, &jobs, self.clock.now());
        for (severity, reason, message) in plan.events {
            self.recorder.record(&**cron_job, severity, reason, message);
        }
        let mut started = Ok(());
        if let Some((job, time)) = &plan.due {
            started = self.start(&cron_job, &mut plan.status, job, *time, writer).await;
        }
        if plan.status != *cron_job.status() {
            writer.update_status(&cron_job.to_mut().with_status(plan.status)).await?;
        }
        for job in &plan.expired {
            self.delete(&cron_job, job, writer).await?;
        }
        started.map(|()| plan.again.map_or(Next::Done, |wait| Next::After(wait.min(WAIT_MAX))))
    }
}

impl CronJobs {
    /// The cached Jobs, and from the server those that are listed as active but not cached.
    async fn jobs_of(&self, cron_job: &CronJob, writer: &Writer) -> Result<Vec<Cached<Job>>, Error> {
        let mut jobs = self.jobs.controlled_by(cron_job);
        let cached: HashSet<String> = jobs.iter().map(|job| job.uid().to_owned()).collect();
        for reference in cron_job.status().active() {
            if !cached.contains(reference.uid()) {
                let live = writer.read::<Job>(cron_job.namespace(), reference.name()).await?;
                jobs.extend(live.filter(|job| job.uid() == reference.uid()).map(Cached::from));
            }
        }
        Ok(jobs)
    }

    async fn start(
        &self,
        cron_job: &CronJob,
        status: &mut CronJobStatus,
        job: &Job,
        time: Instant,
        writer: &Writer,
    ) -> Result<(), Error> {
        if cron_job.spec().concurrency_policy() == "Replace" {
            while let Some(reference) = status.active().first().cloned() {
                // The Job may have finished since the cached state, and then belongs to the history.
                let live = writer.read::<Job>(cron_job.namespace(), reference.name()).await?;
                if let Some(old) = live.filter(|old| old.uid() == reference.uid() && terminal_condition(old).is_none())
                {
                    self.delete(cron_job, &old, writer).await?;
                }
                status.active_mut().retain(|each| each.uid() != reference.uid());
            }
        }
        let error = match writer.create(job).await {
            Ok(created) => {
                let message = format!("Created job {}", created.name());
                self.recorder.record(&**cron_job, Severity::Normal, "SuccessfulCreate", message);
                plan::record_run(status, &created, time);
                return Ok(());
            }
            Err(error) if error.is_namespace_terminating() => return Ok(()),
            Err(error) => error,
        };
        if error.is_already_exists() {
            let existing = writer.read::<Job>(job.namespace(), job.name()).await?;
            if let Some(existing) = existing.filter(|each| each.controller() == job.controller()) {
                plan::record_run(status, &existing, time);
                return Ok(());
            }
        }
        self.recorder.record(&**cron_job, Severity::Warning, "FailedCreate", format!("Error creating job: {error}"));
        // Another owner's Job under this name costs this run, not the following ones.
        if error.is_already_exists() { Ok(()) } else { Err(error.into()) }
    }

    async fn delete(&self, cron_job: &CronJob, job: &Job, writer: &Writer) -> Result<(), Error> {
        let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
        let result = writer.delete_with(job, options).await;
        let (severity, reason, message) = match &result {
            Ok(()) => (Severity::Normal, "SuccessfulDelete", format!("Deleted job {}", job.name())),
            Err(error) => (Severity::Warning, "FailedDelete", format!("Deleted job: {error}")),
        };
        self.recorder.record(&**cron_job, severity, reason, message);
        Ok(result?)
    }
}

#[cfg(test)]
mod cron_job_test;
