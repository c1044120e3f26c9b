//! Creating, deleting and counting pods.

use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_client::controller::{Next, Writer};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, InstantExt as _};
use futures::future::join_all;

/// Runs writes in batches of 1, 2, 4 and so on, and stops after a batch with a failure. A quota or a webhook that rejects
/// every pod then costs one request.
pub(crate) async fn slow_start<E>(mut writes: Vec<impl Future<Output = Result<(), E>>>) -> Result<(), E> {
    let mut size = 1;
    while !writes.is_empty() {
        let rest = writes.split_off(size.min(writes.len()));
        all_at_once(writes).await?;
        (writes, size) = (rest, size * 2);
    }
    Ok(())
}

/// Runs all writes to their end and returns the first failure.
pub(crate) async fn all_at_once<E>(writes: Vec<impl Future<Output = Result<(), E>>>) -> Result<(), E> {
    join_all(writes).await.into_iter().collect()
}

/// Writes interchangeable pods and records the outcome as events of their owner.
#[derive(Clone, Copy)]
pub(crate) struct PodWriter<'a> {
    pub(crate) writer: &'a Writer,
    pub(crate) recorder: &'a Recorder,
    pub(crate) owner: &'a Object,
}

impl PodWriter<'_> {
    pub(crate) async fn create(self, pod: &Pod) -> Result<(), rest::Error> {
        let result = self.writer.create(pod).await;
        match &result {
            Ok(pod) => self.record(Severity::Normal, "SuccessfulCreate", format!("Created pod: {}", pod.name())),
            Err(error) if error.is_namespace_terminating() => {}
            Err(error) => self.record(Severity::Warning, "FailedCreate", format!("Error creating: {error}")),
        }
        result.map(drop)
    }

    pub(crate) async fn delete(self, pod: &Pod) -> Result<(), rest::Error> {
        let result = self.writer.delete(pod).await;
        match &result {
            Ok(()) => self.record(Severity::Normal, "SuccessfulDelete", format!("Deleted pod: {}", pod.name())),
            Err(error) => self.record(Severity::Warning, "FailedDelete", format!("Error deleting: {error}")),
        }
        result
    }

    pub(crate) fn record(self, severity: Severity, reason: &'static str, message: String) {
        self.recorder.record(self.owner, severity, reason, message);
    }
}

/// A namespace that is being deleted rejects new objects, and will soon delete their owner too.
pub(crate) fn unless_namespace_terminating(result: Result<(), rest::Error>) -> Result<(), rest::Error> {
    result.or_else(|error| if error.is_namespace_terminating() { Ok(()) } else { Err(error) })
}

/// How far a pod is from serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    NotReady,
    /// Ready for less than `minReadySeconds`.
    Ready,
    Available,
}

/// The time of one reconcile, and the earliest time at which its outcome changes without an event.
#[derive(Debug)]
pub(crate) struct Timer {
    pub(crate) now: Instant,
    wake: Option<Instant>,
}

impl Timer {
    pub(crate) fn new(now: Instant) -> Timer {
        Timer { now, wake: None }
    }

    /// Whether `time` has come. If not, the next reconcile is due then at the latest.
    pub(crate) fn has_reached(&mut self, time: Instant) -> bool {
        if time > self.now {
            self.wake = Some(self.wake.map_or(time, |wake| wake.min(time)));
        }
        time <= self.now
    }

    /// A pod's health; the next reconcile is due when it becomes available.
    pub(crate) fn health(&mut self, pod: &Pod, min_ready_seconds: i64) -> Health {
        let Some(ready) = pod.status().condition("Ready").filter(|ready| ready.status() == "True") else {
            return Health::NotReady;
        };
        let is_available = min_ready_seconds == 0
            || ready
                .last_transition_time()
                .is_some_and(|since| self.has_reached(since.plus_seconds(min_ready_seconds)));
        if is_available { Health::Available } else { Health::Ready }
    }

    /// When to reconcile again, given the time after this reconcile's writes.
    pub(crate) fn next(&self, now: Instant) -> Next {
        self.wake.map_or(Next::Done, |wake| Next::After(wake.since(now).max(Duration::from_millis(1))))
    }
}
