//! Performs the writes of a Job's plan.

use fairlead_api::object::{Map, Value};
use fairlead_client::controller::Writer;
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::{Error, Patch};
use fairlead_client::typed::Cached;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::Pod;
use futures::future::join_all;

use super::plan::Plan;
use super::pods;

pub(super) struct Actor<'a> {
    pub(super) job: &'a Job,
    pub(super) writer: &'a Writer,
    pub(super) recorder: &'a Recorder,
}

/// Waits for all writes, so that none is left with an unknown outcome, and returns the first error.
pub(super) async fn all<F: Future<Output = Result<(), Error>>>(writes: Vec<F>) -> Result<(), Error> {
    join_all(writes).await.into_iter().collect()
}

/// Changes a pod's metadata unless the pod has changed or is gone.
pub(super) async fn change(writer: &Writer, pod: &Pod, change: fn(Pod) -> Pod) -> Result<(), Error> {
    ignore_missing(writer.patch(pod, &change(pod.clone())).await)
}

fn ignore_missing(result: Result<Pod, Error>) -> Result<(), Error> {
    result.map(drop).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}

impl Actor<'_> {
    pub(super) async fn perform(&self, mut plan: Plan) -> Result<(), Error> {
        let tracked = all(plan.track.iter().map(|pod| change(self.writer, pod, pods::with_finalizer)).collect()).await;
        // The status counts aborted pods as failed, which must not be stored while they may go on running.
        all(plan.abort.iter().map(|pod| self.delete(pod)).collect()).await?;
        let discarded = join_all(plan.discard.iter().map(|pod| self.discard(pod)).collect::<Vec<_>>()).await;
        let (created, creation) = self.create(&plan.create).await;

        let spared = plan.discard.iter().zip(&discarded).filter(|(_, result)| result.is_err());
        let (spared, ready) =
            spared.fold((0, 0), |(all, ready), (pod, _)| (all + 1, ready + i64::from(pod.is_ready())));
        let status = &mut plan.status;
        status.set_active(status.active() + created + spared);
        status.set_ready(status.ready().unwrap_or(0) + ready);
        status.set_terminating(status.terminating().unwrap_or(0) - spared);
        if plan.status != *self.job.status() {
            self.writer.update_status(&self.job.clone().with_status(plan.status)).await?;
        }
        for (severity, reason, message) in plan.events {
            self.record(severity, reason, message);
        }
        all(plan.release.iter().map(|pod| self.release(pod)).collect()).await?;
        discarded.into_iter().chain([tracked, creation]).collect()
    }

    fn record(&self, severity: Severity, reason: &'static str, message: String) {
        self.recorder.record(&**self.job, severity, reason, message);
    }

    /// Creates pods in batches of 1, 2, 4 and so on, so that a quota rejects few requests. Returns how many were created.
    async fn create(&self, mut pods: &[Pod]) -> (i64, Result<(), Error>) {
        let (mut created, mut size) = (0, 1);
        while !pods.is_empty() {
            let (batch, rest) = pods.split_at(size.min(pods.len()));
            let mut failure = None;
            for result in join_all(batch.iter().map(|pod| self.writer.create(pod)).collect::<Vec<_>>()).await {
                match result {
                    Ok(pod) => {
                        created += 1;
                        self.record(Severity::Normal, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
                    }
                    Err(error) => failure = Some(error),
                }
            }
            match failure {
                Some(error) if error.is_namespace_terminating() => break,
                Some(error) => {
                    self.record(Severity::Warning, "FailedCreate", format!("Error creating: {error}"));
                    return (created, Err(error));
                }
                None => (pods, size) = (rest, size * 2),
            }
        }
        (created, Ok(()))
    }

    /// The patch has the resource version as precondition, so a pod that has just finished keeps its finalizer and is counted.
    async fn discard(&self, pod: &Cached<Pod>) -> Result<(), Error> {
        change(self.writer, pod, pods::without_finalizer).await?;
        self.delete(pod).await
    }

    async fn delete(&self, pod: &Pod) -> Result<(), Error> {
        let result = self.writer.delete(pod).await;
        match &result {
            Ok(()) => self.record(Severity::Normal, "SuccessfulDelete", format!("Deleted pod: {}", pod.name())),
            Err(error) => self.record(Severity::Warning, "FailedDelete", format!("Error deleting: {error}")),
        }
        result
    }

    async fn release(&self, pod: &Pod) -> Result<(), Error> {
        let mut patch = Map::new();
        let finalizers = Value::List(vec![Value::String(pods::FINALIZER.to_owned())]);
        patch.map_entry("metadata").insert("$deleteFromPrimitiveList/finalizers", finalizers);
        ignore_missing(self.writer.patch_with("", pod, Patch::Strategic(patch)).await)
    }
}
