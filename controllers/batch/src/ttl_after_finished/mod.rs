//! Deletes Jobs `ttlSecondsAfterFinished` after they have finished.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{DeleteOptions, Propagation};
use fairlead_client::typed::Lister;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use crate::Settings;
use crate::job::terminal_condition;

/// A longer wait is split, so that a step of the system clock is noticed.
const WAIT_MAX: Duration = Duration::from_secs(3600);

struct Expirer {
    jobs: Lister<Job>,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("ttl_jobs_to_delete", "ttl-after-finished-controller")?;
    let jobs = controller.watch::<Job>(|delta, queue| {
        if expiry(delta.object()).is_some() {
            queue.add(delta.key());
        }
    });
    controller.run(settings.ttl_after_finished_workers, Expirer { jobs, clock: context.clock() }).await
}

/// When a Job is to be deleted.
fn expiry(job: &Job) -> Option<Instant> {
    let ttl = job.spec().ttl_seconds_after_finished().filter(|_| !job.is_terminating())?;
    Some(terminal_condition(job)?.last_transition_time()?.plus_seconds(ttl))
}

impl Expirer {
    /// `None` if the Job has expired.
    fn wait(&self, job: &Job) -> Option<Next> {
        let Some(expiry) = expiry(job) else { return Some(Next::Done) };
        let left = expiry.since(self.clock.now());
        (!left.is_zero()).then(|| Next::After(left.min(WAIT_MAX)))
    }
}

impl Reconciler for Expirer {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        if let Some(next) = self.jobs.get(key).map_or(Some(Next::Done), |job| self.wait(&job)) {
            return Ok(next);
        }
        // The TTL may have been extended since the cached state.
        let Some(job) = writer.read::<Job>(key.namespace(), key.name()).await? else { return Ok(Next::Done) };
        if let Some(next) = self.wait(&job) {
            return Ok(next);
        }
        let options = DeleteOptions {
            resource_version: job.resource_version().to_owned(),
            propagation: Some(Propagation::Foreground),
            ..DeleteOptions::default()
        };
        writer.delete_with(&job, options).await?;
        Ok(Next::Done)
    }
}

#[cfg(test)]
mod ttl_test;
