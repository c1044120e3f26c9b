//! Removes the tracking finalizer from pods that no Job will count: their Job is finished or gone, or they have no owner.

use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::typed::{Delta, Index, Lister};
use fairlead_typed::Kind as _;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::Pod;

use super::{BATCH_MAX, act, is_ours, job_key, pods, terminal_condition};

const TRACKED: Index<Pod> = Index::new("job-tracking", |pod| tracker(pod).iter().map(Key::to_string).collect());

/// The key of the Job that a pod's finalizer is for. Its name is empty for a pod without a controller.
fn tracker(pod: &Pod) -> Option<Key> {
    match pod.controller() {
        _ if !pods::is_tracked(pod) => None,
        None => Some(Key::new(pod.namespace(), "")),
        Some(_) => job_key(pod),
    }
}

fn is_needed(pod: &Pod, job: Option<&Job>) -> bool {
    let owner = job.filter(|job| pod.controller().is_some_and(|owner| owner.uid() == job.uid()));
    owner.is_some_and(|job| !is_ours(job) || terminal_condition(job).is_none())
}

struct Orphans {
    jobs: Lister<Job>,
    pods: Lister<Pod>,
}

pub(super) async fn run(context: Context, workers: usize) -> Result<(), Error> {
    let mut controller = context.controller::<Key>("job_orphan_pod", "job-controller")?;
    let jobs = controller.watch::<Job>(|delta, queue| {
        if matches!(delta, Delta::Deleted(_)) || terminal_condition(delta.object()).is_some() {
            queue.add(delta.key());
        }
    });
    let owners = jobs.clone();
    let pods = controller.watch::<Pod>(move |delta, queue| {
        let pod = delta.object();
        if let Some(key) = tracker(pod).filter(|key| !is_needed(pod, owners.get(key).as_deref())) {
            queue.add(key);
        }
    });
    controller.run(workers, Orphans { jobs, pods }).await
}

impl Reconciler for Orphans {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let mut orphans = self.pods.indexed(&TRACKED, &key.to_string());
        let cached = self.jobs.get(key);
        orphans.retain(|pod| !is_needed(pod, cached.as_deref()));
        if !orphans.is_empty() && !key.name().is_empty() {
            // The pod cache may be ahead of the Job cache.
            let live = writer.read::<Job>(key.namespace(), key.name()).await?;
            orphans.retain(|pod| !is_needed(pod, live.as_ref()));
            if orphans.is_empty() {
                // The Job may be deleted before the cache ever has it, and then no event follows.
                return Ok(Next::Retry);
            }
        }
        for batch in orphans.chunks(BATCH_MAX) {
            act::all(batch.iter().map(|pod| act::change(writer, pod, pods::without_finalizer)).collect()).await?;
        }
        Ok(Next::Done)
    }
}
