//! Follows one resource of a server: the whole state once, and then every change.
//!
//! ```text
//!             ┌──────────── Gap ────────────┐
//!             ▼                             │
//!  start ─▶ stream the state ──▶ Replaced ─▶ watch ─▶ Event …
//!             │ not offered          ▲
//!             └─▶ list in pages ─────┘
//! ```
//!
//! Promises: what [`Reflector::next`] gives adds up to the server's state; the first state is a consistent one, and a later one
//! is not older than what was seen. A restart of the server, a broken connection or a slow one costs no list; only lost changes
//! do, and lists in a row come ever more rarely, at random distances. Never gives up.
//! Does not: compare states; a reader of its changes does. Source: client-go `tools/cache/reflector.go`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::protobuf::ManagedFields;
use fairlead_api::status::Reason;
use fairlead_errors::chain;
use tokio::time::Instant;

use super::key::Key;
use super::staleness::Staleness;
use crate::chance::Backoff;
use crate::planted::{self, Bug};
use crate::rest::{Api, AsOf, Error, Event, Events, Gap, ListOptions, Reporter, Selection, Watch, WatchOptions};

/// How long a state that is being streamed may pause before it is listed instead.
const STREAMED_PAUSE_MAX: Duration = Duration::from_secs(30);

/// The stream that begins with the state lasts between this and twice as long, so that clients that start together renew apart.
const STREAM_TIME: Duration = Duration::from_secs(300);

/// After a state that was slow to arrive, or did not arrive in time, the next stream is longer, up to this.
const STREAM_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// A list that stayed usable for this long, and for [`LIST_COST_FACTOR`] times as long as it took, resets the back-off.
const LIST_USABLE_MIN: Duration = Duration::from_secs(5);
const LIST_COST_FACTOR: u32 = 20;

/// What a reflector has to tell.
#[derive(Debug)]
pub enum Change {
    /// This is all there is, whatever was told before.
    Replaced(Vec<Object>),
    /// One thing is different.
    Event(Event),
}

/// Follows one resource.
#[derive(Debug)]
pub struct Reflector {
    api: Api,
    selection: Selection,
    watch: Option<Watch>,
    /// What was seen last; empty before, and when it cannot be asked for.
    last: String,
    /// Whether the server streams states.
    streams: bool,
    stream_time: Duration,
    backoff: Backoff,
    not_before: Option<Instant>,
    /// A gap after this moment is not part of a series.
    stable_at: Instant,
    /// While there is no watch, which reports for itself.
    listing: Option<Reporter>,
    /// From the first call of [`Reflector::next`] on.
    staleness: Option<Arc<Staleness>>,
}

impl Reflector {
    /// Of the objects that are selected. One that cannot be decoded is logged, and comes as a placeholder: see
    /// [`Object::decode_error`].
    pub fn new(api: Api, selection: Selection) -> Reflector {
        Reflector::decoding(api, selection, ManagedFields::Decode)
    }

    /// Like [`Reflector::new`]. With [`ManagedFields::Skip`], objects may lack their `managedFields`.
    pub fn decoding(api: Api, selection: Selection, managed_fields: ManagedFields) -> Reflector {
        let api = api.salvaging().watching_protobuf(managed_fields);
        let backoff = Backoff::of_informers(api.client().chance().clone());
        let (last, stable_at) = (String::new(), Instant::now());
        Reflector {
            api,
            selection,
            watch: None,
            last,
            streams: true,
            stream_time: STREAM_TIME,
            backoff,
            not_before: None,
            stable_at,
            listing: None,
            staleness: None,
        }
    }

    /// The next change, waiting as long as it takes.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped; a list that was under way begins anew.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Change {
        let staleness = self.staleness.get_or_insert_with(|| Staleness::register(self.api.resource())).clone();
        let change = self.receive().await;
        staleness.reset();
        change
    }

    async fn receive(&mut self) -> Change {
        loop {
            if let Some(watch) = &mut self.watch {
                match watch.next().await {
                    Ok(event) => {
                        watch.resource_version().clone_into(&mut self.last);
                        return Change::Event(event);
                    }
                    Err(gap) => self.lost(&gap),
                }
            }
            self.listing.get_or_insert_with(|| Reporter::new(&self.api));
            if let Some(at) = self.not_before {
                tokio::time::sleep_until(at).await;
            }
            let begun = Instant::now();
            match self.state().await {
                Ok((objects, watch)) => {
                    self.stable_at = Instant::now() + LIST_USABLE_MIN.max(begun.elapsed() * LIST_COST_FACTOR);
                    self.not_before = None;
                    watch.resource_version().clone_into(&mut self.last);
                    (self.watch, self.listing) = (Some(watch), None);
                    return Change::Replaced(objects);
                }
                Err(error) if error.needs_json() => {}
                Err(error) => self.failed(&error),
            }
        }
    }

    /// For a pause: a stream that nobody reads would use up the window of its connection, which other requests share.
    pub(super) fn close_stream(&mut self) {
        self.watch.iter_mut().for_each(Watch::close_stream);
    }

    /// The resource version of the last change.
    pub(super) fn resource_version(&self) -> &str {
        &self.last
    }

    fn lost(&mut self, gap: &Gap) {
        self.watch = None;
        if matches!(gap, Gap::Backwards { .. }) {
            self.last.clear();
        }
        let is_polling = matches!(gap, Gap::Unreadable { source, .. } if source.is_forbidden());
        if Instant::now() >= self.stable_at && !is_polling {
            self.backoff.succeeded();
        }
        let wait = self.backoff.failed();
        self.not_before = Some(Instant::now() + wait);
        tracing::warn!(resource = %self.api.resource().name, why = chain(gap), ?wait, "the watch missed changes; listing again");
    }

    fn failed(&mut self, error: &Error) {
        self.listing.iter_mut().for_each(|listing| listing.report(Some(error)));
        if matches!(error, Error::Unreachable { .. }) {
            self.not_before = Some(Instant::now() + self.backoff.unreachable());
            if self.backoff.is_news() {
                tracing::warn!(resource = %self.api.resource().name, error = chain(error), "failed to list; retrying");
            }
            return;
        }
        if error.is_expired() || error.is_too_large_resource_version() {
            // This server cannot tell what was then: the most recent state will do, and is not older.
            self.last.clear();
        }
        let wait = self.backoff.failed();
        self.not_before = Some(Instant::now() + wait);
        tracing::warn!(resource = %self.api.resource().name, why = chain(error), ?wait, "failed to list and watch; retrying");
    }

    /// The whole state, and the changes after it.
    async fn state(&mut self) -> Result<(Vec<Object>, Watch), Error> {
        let first = if planted::is(Bug::FirstListStale) { AsOf::Any } else { AsOf::Now };
        let as_of = if self.last.is_empty() { first } else { AsOf::NotOlderThan(self.last.clone()) };
        if self.streams {
            match self.streamed(as_of.clone()).await {
                Err(error) if is_not_offered(&error) => self.streams = false,
                // kube-apiserver responds so if its etcd cannot report watch progress.
                Err(error) if error.reason() == Some(Reason::InternalError) => {}
                // The user may be allowed to list, but not to watch.
                Err(error) if error.is_forbidden() => {}
                Ok(None) => {
                    tracing::warn!(resource = %self.api.resource().name, "the initial events of the watch stalled; falling back to a list")
                }
                Ok(Some(state)) => return Ok(state),
                Err(error) => return Err(error),
            }
        }
        let options = ListOptions { selection: self.selection.clone(), as_of, ..ListOptions::default() };
        let list = self.api.pages(&options, false).await?;
        Ok((list.items, Watch::new(self.api.clone(), self.selection.clone(), list.resource_version)))
    }

    /// The same in one request. `None` when it did not come to an end.
    async fn streamed(&mut self, as_of: AsOf) -> Result<Option<(Vec<Object>, Watch)>, Error> {
        let selection = self.selection.clone();
        let initial = Some(as_of);
        let seconds_max = self.api.client().chance().between(self.stream_time, 2 * self.stream_time).as_secs();
        let options = WatchOptions { selection, initial, seconds_max, ..WatchOptions::default() };
        let opened = Instant::now();
        let mut events = self.api.watch(&options).await?;
        let state = collected(&mut events).await;
        self.stream_time = (4 * opened.elapsed()).clamp(self.stream_time, STREAM_TIME_MAX);
        let Some((objects, after)) = state? else { return Ok(None) };
        Ok(Some((objects, Watch::resumed(self.api.clone(), self.selection.clone(), after, events))))
    }
}

async fn collected(events: &mut Events) -> Result<Option<(Vec<Object>, String)>, Error> {
    let mut objects = HashMap::new();
    loop {
        match events.next_unless_stalled(STREAMED_PAUSE_MAX).await {
            Some(Ok(Event::Added(object) | Event::Modified(object))) => {
                objects.insert(Key::of(&object), object);
            }
            Some(Ok(Event::Deleted(object))) => {
                objects.remove(&Key::of(&object));
            }
            Some(Ok(Event::Bookmark { resource_version, initial_end: true })) => {
                return Ok(Some((objects.into_values().collect(), resource_version)));
            }
            Some(Ok(Event::Bookmark { .. })) => {}
            Some(Err(error)) => return Err(error),
            None => return Ok(None),
        }
    }
}

/// An older server, or one where streaming is switched off.
fn is_not_offered(error: &Error) -> bool {
    matches!(error.reason(), Some(Reason::Invalid | Reason::BadRequest))
}
