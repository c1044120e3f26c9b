//! Reports each write to the change journal, also one whose outcome is unknown or whose client has left.

use std::sync::{Arc, OnceLock};

use fairlead_api::object::Object;
use fairlead_apiserver_base::recorder::{Recorder, Summary, Written};
use fairlead_apiserver_base::timeline;
use fairlead_sync::Mutex;
use tokio::time::Instant;

use super::store::Store;
use super::terms::{Place, Terms};
use crate::storage::{Decoded, Error, Revision, Swapped, Write};

/// The journal of all stores, if the apiserver has one.
pub(crate) type SharedRecorder = Arc<OnceLock<Arc<dyn Recorder>>>;

/// One request's writes to one object.
#[derive(Debug)]
pub(crate) struct Recording<'a> {
    store: &'a Store,
    place: &'a Place,
    terms: &'a Terms,
    summary: Mutex<Summary>,
}

impl<'a> Recording<'a> {
    pub(crate) fn new(store: &'a Store, place: &'a Place, terms: &'a Terms) -> Recording<'a> {
        Recording { store, place, terms, summary: Mutex::default() }
    }

    /// Notes what the next write will change.
    pub(crate) fn change(&self, old: Option<&Object>, new: &Object) {
        if let Some(recorder) = self.store.0.recorder.get() {
            *self.summary.lock() = recorder.summarize(old, new);
        }
    }

    pub(crate) fn begin(&self, expected: Option<Revision>, write: &Write) -> Commit<'_> {
        let (previous, is_deleted) = (expected.map_or(0, Revision::get), *write == Write::Delete);
        Commit { recording: self, previous, is_deleted, start: Instant::now(), revision: Some(0) }
    }
}

/// A write in flight. It is recorded when it is dropped.
pub(crate) struct Commit<'a> {
    recording: &'a Recording<'a>,
    previous: u64,
    is_deleted: bool,
    start: Instant,
    /// 0 while the outcome is unknown, and `None` if nothing was written.
    revision: Option<u64>,
}

impl Commit<'_> {
    pub(crate) fn finish(mut self, outcome: &Result<Swapped<Decoded>, Error>) {
        self.revision = match outcome {
            Ok(Swapped::Done(revision)) => Some(revision.get()),
            Err(error) if error.is_outcome_unknown() => Some(0),
            _ => None,
        };
    }
}

impl Drop for Commit<'_> {
    fn drop(&mut self) {
        let took = timeline::step("Raft commit", self.start);
        let Recording { store, place, terms, summary } = self.recording;
        let (Some(revision), Some(recorder)) = (self.revision, store.0.recorder.get()) else { return };
        let mut summary = summary.lock();
        recorder.record(&Written {
            revision,
            previous: self.previous,
            is_deleted: self.is_deleted,
            end: self.start + took,
            kind: store.kind(),
            resource: &place.resource.resource,
            subresource: &terms.subresource,
            namespace: if store.is_namespaced() { &place.namespace } else { "" },
            name: &place.name,
            user: &terms.user,
            call: &terms.call,
            summary: &summary,
        });
        // A deletion without a grace period marks the object and then removes it.
        summary.paths.clear();
        summary.conditions.clear();
    }
}
