//! A user of Jobs and CronJobs.

use async_trait::async_trait;
use fairlead_client::clock;
use fairlead_client::rest::{Error, Patch, Propagation};
use fairlead_typed::batch_v1::{CronJob, Job, JobSpec};
use fairlead_typed::{InstantExt as _, Kind as _};

use crate::actor::{Actor, Me};
use crate::{NAMESPACE, pods};

/// How many Jobs run at once, and how many finished ones are kept.
const JOBS: usize = 2;

fn job_spec(me: &Me, completions: i64) -> JobSpec {
    let mut template = pods::template(me);
    template.spec_mut().set_restart_policy("Never");
    template.metadata_mut().set_annotations([("fake.fairlead.io/exit-after", format!("{}ms", 100 + me.below(900)))]);
    JobSpec::default().with_template(template).with_completions(completions).with_parallelism(2)
}

fn has(job: &Job, condition: &str) -> bool {
    job.status().condition(condition).is_some_and(|condition| condition.status() == "True")
}

fn is_finished(job: &Job) -> bool {
    has(job, "Complete") || has(job, "Failed")
}

/// A Job may fail, because other workloads and faults delete its pods.
async fn unfinished(me: &Me) -> Result<Vec<String>, Error> {
    let describe = |job: &Job| {
        let (wanted, succeeded) = (job.spec().completions().unwrap_or(1), job.status().succeeded());
        let is_met = has(job, "Failed") || (has(job, "Complete") && succeeded == wanted);
        (!is_met).then(|| {
            format!("Job {} is not complete, or miscounts: {succeeded} of {wanted} pods have succeeded", job.name())
        })
    };
    Ok(me.own::<Job>(NAMESPACE).await?.iter().filter_map(describe).collect())
}

pub(crate) struct Jobs;

#[async_trait]
impl Actor for Jobs {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (finished, running): (Vec<Job>, Vec<Job>) = me.own(NAMESPACE).await?.into_iter().partition(is_finished);
        if running.len() < JOBS {
            let mode = if me.below(2) == 0 { "Indexed" } else { "NonIndexed" };
            let spec = job_spec(me, me.size.into()).with_completion_mode(mode);
            me.create(&me.object::<Job>(NAMESPACE, &me.unique()).with_spec(spec)).await?;
        }
        for job in finished.iter().skip(JOBS) {
            me.delete(job, Propagation::Background).await?;
        }
        Ok(())
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        unfinished(me).await
    }
}

pub(crate) struct CronJobs;

async fn suspend(me: &Me, name: &str, is_suspended: bool) -> Result<(), Error> {
    let mut patch = CronJob::default();
    patch.spec_mut().set_suspend(is_suspended);
    me.api::<CronJob>(NAMESPACE).patch(name, &Patch::Merge(patch.into_object().fields)).await.map(drop)
}

#[async_trait]
impl Actor for CronJobs {
    /// A CronJob runs at most once a minute. A new one whose last run is said to be two minutes ago runs at once.
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let mut all = me.own::<CronJob>(NAMESPACE).await?;
        all.sort_by_key(|each| std::cmp::Reverse(each.creation_timestamp()));
        for old in all.iter().skip(me.size as usize - 1) {
            me.delete(old, Propagation::Background).await?;
        }
        let mut cron_job: CronJob = me.object(NAMESPACE, &me.unique());
        let spec = cron_job.spec_mut();
        spec.set_schedule("* * * * *");
        spec.set_suspend(true);
        spec.set_concurrency_policy(["Allow", "Allow", "Forbid", "Replace"][me.below(4) as usize]);
        spec.job_template_mut().set_spec(job_spec(me, 1));
        spec.job_template_mut().metadata_mut().set_labels(me.labels());
        let mut created = me.create(&cron_job).await?;
        created.status_mut().set_last_schedule_time(clock::now().plus_seconds(-120));
        me.api(NAMESPACE).subresource("status").update(&created).await?;
        suspend(me, created.name(), false).await
    }

    async fn settle(&self, me: &Me) -> Result<(), Error> {
        for cron_job in me.own::<CronJob>(NAMESPACE).await? {
            if cron_job.spec().suspend() != Some(true) {
                suspend(me, cron_job.name(), true).await?;
            }
        }
        Ok(())
    }

    async fn unmet(&self, me: &Me) -> Result<Vec<String>, Error> {
        let mut unmet = unfinished(me).await?;
        let all = me.own::<CronJob>(NAMESPACE).await?;
        let active = all.iter().filter(|each| !each.status().active().is_empty());
        unmet.extend(active.map(|each| format!("CronJob {} still lists an active Job", each.name())));
        Ok(unmet)
    }
}
