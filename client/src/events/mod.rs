//! Tells people what happened to an object: `Event`s, as `kubectl describe` shows them.
//!
//! Promises: [`Recorder::record`] never waits; what happens again and again becomes one event with a count, and what differs
//! only in its words is told in one as well; the server is asked for at most [`QUEUE_MAX`] events that wait.
//! Does not promise that an event arrives: it is a courtesy, and the first thing to go when there is too much.
//! Source: client-go `tools/record/{event,events_cache}.go`.

mod correlator;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::time::Instant;
use fairlead_errors::chain;
use fairlead_typed::InstantExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::rest::{Api, Client, Error, Patch, Resource};
use correlator::{Correlator, Write};

const EVENTS: Resource = Resource::namespaced("", "v1", "events", "Event");

/// Events that wait to be sent.
pub const QUEUE_MAX: usize = 1_000;

/// The part of the queue that only warnings may use.
const WARNINGS_RESERVE: usize = QUEUE_MAX / 5;

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Counts and logs an event that is dropped because of overload.
pub fn count_dropped(reason: &str, cause: &str) {
    DROPPED.fetch_add(1, Ordering::Relaxed);
    tracing::warn!(reason, cause, "dropped an event");
}

/// Counts or logs an event that could not be written.
pub fn report_unsent(reason: &str, error: &Error) {
    match error {
        _ if error.is_namespace_terminating() => {}
        Error::Refused(status) if status.code == 429 => count_dropped(reason, "the apiserver is overloaded"),
        Error::Refused(_) => tracing::warn!(reason, error = chain(error), "the server rejected an event"),
        _ => tracing::warn!(reason, error = chain(error), "failed to send an event"),
    }
}

/// The number of events that this process has dropped, as a metric in Prometheus's text format.
pub fn dropped_metric() -> String {
    let (name, count) = ("fairlead_events_dropped_total", DROPPED.load(Ordering::Relaxed));
    format!("# HELP {name} Events dropped because of overload.\n# TYPE {name} counter\n{name} {count}\n")
}

/// Whether somebody has to look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Severity {
    /// As it should be.
    Normal,
    /// Somebody has to look.
    Warning,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Severity::Normal => "Normal",
            Severity::Warning => "Warning",
        })
    }
}

/// Which object an event is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reference {
    /// Its version.
    pub api_version: String,
    /// Its kind.
    pub kind: String,
    /// Its namespace; empty when it has none.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// The resource version in which it was seen.
    pub resource_version: String,
}

impl From<&Object> for Reference {
    fn from(object: &Object) -> Reference {
        Reference {
            api_version: object.kind.group_version().to_string(),
            kind: object.kind.kind.to_string(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
            resource_version: object.resource_version().to_owned(),
        }
    }
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Note {
    about: Reference,
    severity: Severity,
    reason: &'static str,
    message: String,
}

/// Takes down what happened; cheap to clone.
#[derive(Clone, Debug)]
pub struct Recorder {
    notes: mpsc::Sender<(Note, Instant)>,
}

/// Sends it.
#[derive(Debug)]
pub struct Reporter {
    events: Api,
    notes: mpsc::Receiver<(Note, Instant)>,
    correlator: Correlator,
}

/// A recorder for a component of that name, and what has to run for its events to arrive.
pub fn recorder(client: &Client, component: &str) -> (Recorder, Reporter) {
    let (sender, notes) = mpsc::channel(QUEUE_MAX);
    let reporter = Reporter { events: client.api(&EVENTS), notes, correlator: Correlator::new(component) };
    (Recorder { notes: sender }, reporter)
}

impl Recorder {
    /// Something happened to an object. `reason` is one word for programs, `message` a sentence for people.
    pub fn record(
        &self,
        about: impl Into<Reference>,
        severity: Severity,
        reason: &'static str,
        message: impl Into<String>,
    ) {
        let note = || (Note { about: about.into(), severity, reason, message: message.into() }, crate::clock::now());
        let gives_way = severity == Severity::Normal && self.notes.capacity() <= WARNINGS_RESERVE;
        // A closed queue means that the component is stopping.
        if (gives_way || self.notes.try_send(note()).is_err()) && !self.notes.is_closed() {
            count_dropped(reason, "the queue is full");
        }
    }
}

impl Reporter {
    /// Names the node that the component runs on as the events' source.
    #[must_use]
    pub fn on_host(mut self, host: &str) -> Reporter {
        host.clone_into(&mut self.correlator.host);
        self
    }

    /// Sends events until `shutdown`, or until the last recorder is gone.
    #[fairlead_task::compiled_once]
    pub async fn run(mut self, shutdown: CancellationToken) {
        let (mut last, mut ties) = (None, 0);
        loop {
            let note = tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                note = self.notes.recv() => note,
            };
            let Some((note, at)) = note else { return };
            // An event is named by its time, which a coarse clock repeats.
            ties = if last.replace(at) == Some(at) { ties + 1 } else { 0 };
            let reason = note.reason;
            let Some(write) = self.correlator.correlate(note, at.plus(Duration::from_nanos(ties))) else { continue };
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                () = self.send(write, reason) => {}
            }
        }
    }

    async fn send(&mut self, write: Write, reason: &str) {
        let written = match &write {
            Write::New(event) => self.events.create_unread(event).await,
            Write::Again { event, change } => {
                let events = self.events.within(event.namespace());
                match events.patch(event.name(), &Patch::Merge(change.clone())).await {
                    // It has had its time in the store.
                    Err(error) if error.is_not_found() => self.events.create_unread(event).await,
                    written => written.map(drop),
                }
            }
        };
        if let Err(error) = written {
            report_unsent(reason, &error);
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_typed::Kind as _;
    use fairlead_typed::core_v1::{Event, Pod};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn events_keep_the_time_at_which_they_were_queued() {
        let (server, then) = (crate::fake::Server::new([EVENTS]), Instant { seconds: 100, nanos: 0 });
        let ((recorder, reporter), pod) = (recorder(&server.client(1), "test"), Pod::named("a", "b"));
        for reason in ["First", "Second"] {
            let note = Note { about: (&*pod).into(), severity: Severity::Warning, reason, message: String::new() };
            recorder.notes.try_send((note, then)).unwrap();
        }
        drop(recorder);
        reporter.run(CancellationToken::new()).await;
        let times = server.list(&EVENTS).into_iter().map(|event| Event::from_object(event).last_timestamp());
        assert_eq!(times.collect::<Vec<_>>(), [Some(then); 2]);
    }

    #[test]
    fn normal_events_give_way_to_warnings_and_are_counted() {
        let (notes, queue) = mpsc::channel(QUEUE_MAX);
        let (recorder, pod) = (Recorder { notes }, Pod::named("a", "b"));
        for (severity, queued) in [(Severity::Normal, QUEUE_MAX - WARNINGS_RESERVE), (Severity::Warning, QUEUE_MAX)] {
            (0..QUEUE_MAX).for_each(|_| recorder.record(&*pod, severity, "Reason", ""));
            assert_eq!(queue.len(), queued);
        }
        assert!(dropped_metric().split_whitespace().last().unwrap().parse::<usize>().unwrap() >= QUEUE_MAX);

        // The counter is shared with other tests, which drop far fewer events.
        let (before, many) = (DROPPED.load(Ordering::Relaxed), 20_000);
        drop(queue);
        (0..many).for_each(|_| recorder.record(&*pod, Severity::Warning, "Reason", ""));
        assert!(DROPPED.load(Ordering::Relaxed) - before < many, "a closed queue is not full");
    }
}
