//! The Job controller: runs pods until enough have succeeded or the Job has failed.

mod act;
mod backoff;
mod census;
mod indexes;
mod orphans;
mod plan;
mod pods;
mod policy;
mod scale;
mod verdict;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer, claim_with};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::typed::{Cached, Delta, Lister};
use fairlead_client::workqueue::Queue;
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::Pod;

pub use indexes::Indexes;
pub(crate) use verdict::terminal_condition;

use crate::Settings;

/// The most pods that one reconcile creates, deletes or adds to `uncountedTerminatedPods`.
const BATCH_MAX: usize = 500;

/// Pod events within this time share one reconcile, which reads all of the Job's pods.
const COALESCE: Duration = Duration::from_secs(1);

struct Jobs {
    jobs: Lister<Job>,
    pods: Lister<Pod>,
    streaks: Mutex<HashMap<Key, backoff::Streak>>,
    recorder: Recorder,
    clock: Clock,
}

pub(crate) async fn run(context: Context, settings: Arc<Settings>) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("job", "job-controller")?;
    let jobs = controller.watch::<Job>(|delta, queue| match &delta {
        Delta::Updated { old, new } if old.generation() == new.generation() => queue.add_after(delta.key(), COALESCE),
        _ => queue.add(delta.key()),
    });
    let owners = jobs.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| on_pod(&delta, &owners, queue));
    let recorder = controller.recorder("job-controller");
    let reconciler = Jobs { jobs, pods, streaks: Mutex::default(), recorder, clock: context.clock() };
    let workers = settings.job_workers;
    futures::try_join!(controller.run(workers, reconciler), orphans::run(context, workers)).map(drop)
}

fn on_pod(delta: &Delta<Pod>, jobs: &Lister<Job>, queue: &Queue<Key>) {
    for key in delta.states().filter_map(|pod| job_key(pod)) {
        // A Job with a single live pod has no events to coalesce.
        let is_last =
            jobs.get(&key).is_some_and(|job| job.status().active() <= 1 && job.status().terminating() <= Some(1));
        queue.add_after(key, if is_last { Duration::ZERO } else { COALESCE });
    }
    let pod = delta.object();
    let may_be_adopted = match delta {
        Delta::Added(_) => true,
        Delta::Updated { old, .. } => {
            old.controller().is_some() || !old.metadata().labels().iter().eq(pod.metadata().labels().iter())
        }
        Delta::Deleted(_) => false,
    };
    if may_be_adopted && pod.controller().is_none() && !pod.metadata().labels().is_empty() {
        for job in jobs.within(pod.namespace()).iter().filter(|job| selects(job, pod)) {
            queue.add_after(Key::of(job), COALESCE);
        }
    }
}

fn job_key(pod: &Pod) -> Option<Key> {
    let owner = pod.controller().filter(|owner| owner.kind() == Job::KIND && owner.api_version() == "batch/v1")?;
    Some(Key::new(pod.namespace(), owner.name()))
}

fn selects(job: &Job, pod: &Pod) -> bool {
    job.spec().selector().is_some_and(|selector| selector.matches(pod.metadata().labels()))
}

fn is_ours(job: &Job) -> bool {
    job.spec().managed_by().is_none_or(|manager| manager == "kubernetes.io/job-controller")
}

impl Jobs {
    /// The Job's pods. Adopted ones get the finalizer, so that they count even if they have finished already.
    async fn claim(&self, job: &Job, writer: &Writer) -> Result<Vec<Cached<Pod>>, Error> {
        claim_with(writer, job, &self.pods, |pod| selects(job, pod), pods::with_finalizer).await
    }
}

impl Reconciler for Jobs {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(job) = self.jobs.get(key).filter(|job| is_ours(job) && terminal_condition(job).is_none()) else {
            self.streaks.lock().remove(key);
            return Ok(Next::Done);
        };
        if !matches!(job.spec().completion_mode(), None | Some("NonIndexed" | "Indexed")) {
            let message = "Skipped Job sync because completion mode is unknown";
            self.recorder.record(&**job, Severity::Warning, "UnknownCompletionMode", message);
            return Ok(Next::Done);
        }
        let owned = self.claim(&job, writer).await?;
        let now = self.clock.now();
        let delay = self.streaks.lock().entry(key.clone()).or_default().observe(&job, &owned, now);
        let plan = plan::plan(&job, &owned, delay, now);
        // A far deadline is approached in steps, since a timer cannot be arbitrarily long.
        let next = plan.again.map_or(Next::Done, |wait| Next::After(wait.min(Duration::from_secs(3600))));
        act::Actor { job: &job, writer, recorder: &self.recorder }.perform(plan).await?;
        Ok(next)
    }
}

#[cfg(test)]
pub(crate) mod job_test;
