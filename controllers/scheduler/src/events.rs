//! The `Scheduled` and `Preempted` events. Each occurs once for a pod, so they need no correlation and are sent concurrently,
//! which keeps up with the bindings. Beyond [`QUEUE_MAX`] waiting events, new ones are dropped.

use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::clock::Clock;
use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::core_v1::{Event, ObjectReference, Pod};
use fairlead_typed::{Instant, Kind as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::cache::PodInfo;

const QUEUE_MAX: usize = 20_000;
/// Well below the writes that the apiserver executes at once, so that bindings need not wait.
const CONCURRENT_WRITES: usize = 8;

/// The longest object name, less a dot and 16 digits.
const NAME_PREFIX_MAX: usize = 236;

struct Note {
    key: Key,
    uid: Box<str>,
    scheduler: String,
    reason: &'static str,
    action: &'static str,
    message: String,
    related: Option<ObjectReference>,
}

/// Queues events; cheap to clone.
#[derive(Clone)]
pub(crate) struct Announcer(mpsc::Sender<Note>);

impl Announcer {
    /// The announcer, and the future that sends its events.
    pub(crate) fn new(client: &Client, clock: Clock) -> (Announcer, impl Future<Output = ()> + Send + use<>) {
        let (sender, notes) = mpsc::channel(QUEUE_MAX);
        (Announcer(sender), send(Api::new(client), notes, clock))
    }

    pub(crate) fn scheduled(&self, pod: &PodInfo, scheduler: &str, node: &str) {
        let message = format!("Successfully assigned {} to {node}", pod.key);
        self.queue(pod, scheduler, ("Scheduled", "Binding"), message, None);
    }

    pub(crate) fn preempted(&self, victim: &Arc<PodInfo>, by: &Pod, node: &str) {
        let message = format!("Preempted by pod {} on node {node}", by.uid());
        self.queue(
            victim,
            by.spec().scheduler_name(),
            ("Preempted", "Preempting"),
            message,
            Some(by.object_reference()),
        );
    }

    fn queue(
        &self,
        pod: &PodInfo,
        scheduler: &str,
        (reason, action): (&'static str, &'static str),
        message: String,
        related: Option<ObjectReference>,
    ) {
        let note = Note {
            key: pod.key.clone(),
            uid: pod.uid.clone(),
            scheduler: scheduler.to_owned(),
            reason,
            action,
            message,
            related,
        };
        if let Err(mpsc::error::TrySendError::Full(_)) = self.0.try_send(note) {
            fairlead_client::events::count_dropped(reason, "the queue is full");
        }
    }
}

async fn send(events: Api<Event>, mut notes: mpsc::Receiver<Note>, clock: Clock) {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut writes = JoinSet::new();
    while let Some(note) = notes.recv().await {
        if writes.len() == CONCURRENT_WRITES {
            writes.join_next().await;
        }
        let (events, event) = (events.clone(), event(note, host.as_str(), clock.now()));
        writes.spawn_boxed(async move {
            if let Err(error) = events.untyped().create_unread(&event).await {
                fairlead_client::events::report_unsent(event.reason(), &error);
            }
        });
    }
}

fn event(note: Note, host: &str, now: Instant) -> Event {
    let (namespace, name) = (note.key.namespace(), note.key.name());
    let prefix = name.get(..NAME_PREFIX_MAX).unwrap_or(name).trim_end_matches(['.', '-']);
    let nanos = i128::from(now.seconds) * 1_000_000_000 + i128::from(now.nanos);
    let about =
        ObjectReference::default().with_api_version("v1").with_kind("Pod").with_namespace(namespace).with_name(name);
    let mut event = Event::named(namespace, &format!("{prefix}.{nanos:x}"))
        .with_involved_object(about.with_uid(note.uid))
        .with_type("Normal")
        .with_reason(note.reason)
        .with_action(note.action)
        .with_message(note.message)
        .with_count(1)
        .with_first_timestamp(now)
        .with_last_timestamp(now)
        .with_reporting_instance(format!("{}-{host}", note.scheduler))
        .with_reporting_component(&note.scheduler);
    event.source_mut().set_component(note.scheduler);
    if let Some(related) = note.related {
        event.set_related(related);
    }
    event
}
