//! GET of a collection's changes, as a stream or as messages of a WebSocket.
//!
//! Promises: an event is encoded once, however many watch; a watch ends at its time, after a last bookmark, if these are
//! wanted. History that is gone is said in the stream, as upstream does.
//! Source: apiserver `pkg/endpoints/handlers/{get,watch}.go`.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersion;
use fairlead_api::object::{Map, Object};
use fairlead_api::protobuf::envelope;
use fairlead_api::resource_version::Asked;
use fairlead_api::schema::Definition;
use fairlead_api::status::Status;
use fairlead_client::planted::{self, Bug};
use futures::{FutureExt as _, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use tokio::time::{Instant, Sleep, sleep_until};

use super::negotiate::{Meta, Shown};
use super::pace::Pace;
use super::parameters::ReadOptions;
use super::sent::Sent;
use super::show::{Held, Showing};
use super::table::{self, Frame, Include};
use super::{Ask, gzip_stream, tenancy};
use crate::metrics::Labels;
use crate::registry::views::{self, View};
use crate::server::SendLimit;
use crate::storage::{Error, Event, Revision, Watch, WatchFrom, WatchOptions};
use crate::websocket::{self, Messages};

/// What marks the bookmark behind the initial state.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";
/// How long after a watch's deadline the client may take to read the rest, before the response is aborted.
const DEADLINE_GRACE: Duration = Duration::from_secs(2);
/// A client that still reads has this long for each event, also beyond that. Socket buffers hide its progress for many seconds.
const EVENT_GRACE: Duration = Duration::from_secs(30);
/// The longest that a watch runs, whatever its `timeoutSeconds`.
const LIFE_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

pub(crate) async fn watch(ask: &Ask, definition: &Definition) -> Result<Response<Body>, Status> {
    let showing = ask.showing(definition, true)?;
    let form = showing.wish.form;
    let messages = if form == Form::Protobuf { Messages::Binary } else { Messages::Text };
    let socket = websocket::accept(&ask.headers, messages)?;
    let options = ReadOptions::read(&ask.parameters, true, &**showing.store.model(), &showing.kind)?;
    let include = table::include(&ask.parameters)?;
    let place = ask.place(&showing.kind);
    let life = options
        .seconds
        .map_or_else(|| life(ask.api.watch_life_min, ask.api.stores.world().random()), Duration::from_secs);
    let deadline = Instant::now() + life.min(LIFE_MAX);
    let mut refusal = None;
    let (from, asked) = match (options.version, options.initial_events) {
        (Asked::At(version), None | Some(false)) => {
            let asked = Revision::new(version.get());
            let start = tenancy::watch_start(ask, &showing.store, &place, asked).await.unwrap_or_else(|status| {
                refusal = Some(if status.code == 410 { status } else { not_ready() });
                asked
            });
            (WatchFrom::After(start), version.get())
        }
        (Asked::At(version), _) => (WatchFrom::After(Revision::new(version.get())), version.get()),
        (_, Some(false)) => (WatchFrom::After(showing.store.revision(&place).await?), 0),
        (Asked::Unset, _) => (WatchFrom::MostRecent, 0),
        (Asked::Any, _) => (WatchFrom::Any, 0),
    };
    let how = WatchOptions {
        scope: showing.store.scope(&place)?,
        from,
        predicate: Arc::new(options.selector),
        bookmarks: options.bookmarks,
        initial_events: options.initial_events == Some(true),
        deadline: Some(deadline),
    };
    let watch = showing.store.watch_converted(&place, how, showing.is_conversion_optional()).await?;
    let has_end = options.initial_events == Some(true);
    let is_compressed = has_end && options.bookmarks && showing.wish.takes_gzip;
    let labels = Labels::of(&ask.method, &ask.info, "");
    let is_past_state = !has_end && matches!(from, WatchFrom::After(_));
    let watching = Watching {
        refusal,
        watch,
        showing,
        include,
        has_told_columns: false,
        has_bookmarks: options.bookmarks,
        asked,
        is_past_state,
        deadline: Box::pin(sleep_until(deadline)),
        is_over: false,
        pace: Pace::default(),
        sent: Sent::new(&ask.api.metrics, &labels, has_end),
    };
    // Boxed, since it is moved several times for each event.
    let events = stream::unfold(Box::new(watching), Watching::next);
    let limit = SendLimit::Until(deadline + DEADLINE_GRACE);
    if let Some(mut socket) = socket {
        socket.extensions_mut().insert(limit);
        // Messages need no length before them.
        let begins = if messages == Messages::Binary { envelope::WATCH_LENGTH_BYTES } else { 0 };
        let events = events.map(move |event| event.map(|event| event.slice(begins..)));
        return Ok(socket.map(|()| Body::from_stream(events)));
    }
    let mut response =
        if is_compressed { gzip_stream::response(events.boxed()) } else { Response::new(Body::from_stream(events)) };
    response.extensions_mut().insert(limit);
    let media_type = match form {
        Form::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        Form::Json | Form::Yaml => "application/json",
    };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    Ok(response)
}

/// Watches end at different times, so that they do not all come back at once.
fn life(least: Duration, random: u128) -> Duration {
    const STEPS: u128 = 1_000;
    least + least * u32::try_from(random % STEPS).unwrap_or_default() / STEPS as u32
}

/// A watch that is being served.
struct Watching {
    watch: Box<dyn Watch>,
    /// Its only event, if it may not begin where it has asked to.
    refusal: Option<Status>,
    showing: Showing,
    include: Include,
    has_told_columns: bool,
    has_bookmarks: bool,
    /// The resourceVersion that the client named; 0 for none.
    asked: u64,
    /// Whether the events are known to be changes, and no longer the initial state.
    is_past_state: bool,
    deadline: Pin<Box<Sleep>>,
    is_over: bool,
    sent: Sent,
    pace: Pace,
}

impl Watching {
    async fn next(mut self: Box<Self>) -> Option<(Result<Bytes, Infallible>, Box<Self>)> {
        if let Some(status) = self.refusal.take() {
            return self.fail(&status);
        }
        while !self.is_over {
            match self.event().await? {
                Ok(Event::Bookmark { .. }) if !self.has_bookmarks => {}
                Ok(event) => match self.encode(&event) {
                    Ok(bytes) => {
                        let is_end = matches!(event, Event::Bookmark { initial_events_end: true, .. });
                        self.is_past_state |= is_end;
                        let cutoff = (self.deadline.deadline() + DEADLINE_GRACE).max(Instant::now() + EVENT_GRACE);
                        SendLimit::Until(cutoff).start();
                        self.pace.count_event();
                        self.sent.count(bytes.len(), is_end);
                        return Some((Ok(bytes), self));
                    }
                    Err(status) => return self.undeliverable(&status),
                },
                // The client goes on from where it is.
                Err(Error::TooSlow | Error::Ended) => return None,
                Err(error @ Error::Undecodable(_)) => return self.undeliverable(&explain(&error, 0)),
                Err(error) => {
                    let status = explain(&error, self.asked);
                    return self.fail(&status);
                }
            }
        }
        None
    }

    /// What happens next; `None` when the time is up.
    async fn event(&mut self) -> Option<Result<Event, Error>> {
        // The timer below is polled only when there is no event, which for a slow client is never.
        let now = Instant::now();
        if now >= self.deadline.deadline() {
            return None;
        }
        let mut next = self.watch.next();
        // Without a waker, so that no event wakes the task during a pause.
        if let Some(event) = (&mut next).now_or_never() {
            return Some(event);
        }
        if let Some(end) = self.pace.end_batch(now) {
            self.sent.tell();
            sleep_until(end).await;
        }
        poll_fn(|cx| match next.poll_unpin(cx) {
            Poll::Ready(event) => Poll::Ready(Some(event)),
            Poll::Pending => {
                self.sent.tell();
                self.deadline.poll_unpin(cx).map(|()| None)
            }
        })
        .await
    }

    /// Ends the watch before an event that cannot be sent. Resuming would fail at the same revision even after the object is
    /// repaired, so the client is sent to list. The initial state is such a list, and fails as one.
    fn undeliverable(self: Box<Self>, cause: &Status) -> Option<(Result<Bytes, Infallible>, Box<Self>)> {
        if !self.is_past_state || planted::is(Bug::WatchFailsOnReplacedRevision) {
            return self.fail(cause);
        }
        self.fail(&Status::expired(format!("the watch cannot deliver its next event: {}", cause.message)))
    }

    /// The last event: what has gone wrong.
    fn fail(mut self: Box<Self>, status: &Status) -> Option<(Result<Bytes, Infallible>, Box<Self>)> {
        self.is_over = true;
        let object = body::encode(&status.to_object(), if self.is_protobuf() { Form::Protobuf } else { Form::Json });
        let event = framed("ERROR", &object.unwrap_or_default(), self.is_protobuf());
        Some((Ok(event), self))
    }

    fn is_protobuf(&self) -> bool {
        self.showing.wish.form == Form::Protobuf
    }

    fn encode(&mut self, event: &Event) -> Result<Bytes, Status> {
        let bookmark;
        let (word, object) = match event {
            Event::Added(object) => ("ADDED", object),
            Event::Modified(object) => ("MODIFIED", object),
            Event::Deleted(object) => ("DELETED", object),
            Event::Bookmark { revision, initial_events_end } => {
                bookmark = self.bookmark(*revision, *initial_events_end)?;
                ("BOOKMARK", &bookmark)
            }
        };
        let (form, version) = match (self.showing.wish.shown, self.is_protobuf()) {
            (Shown::Table(meta), _) => return self.rows(word, object, meta),
            (Shown::Metadata(meta), false) => (&views::Form::Metadata, GroupVersion::of("meta.k8s.io", meta.version())),
            (Shown::Metadata(meta), true) => {
                (&views::Form::MetadataProtobuf, GroupVersion::of("meta.k8s.io", meta.version()))
            }
            (Shown::Object, false) => (&views::Form::Json, self.showing.kind.group_version()),
            (Shown::Object, true) => (&views::Form::Protobuf, self.showing.kind.group_version()),
        };
        let make = || {
            let encoded = self.showing.encoded(object)?;
            Ok::<_, Status>(View::Bytes(framed(word, &encoded, self.is_protobuf())))
        };
        match self.showing.store.view(object, views::Form::Event(word.as_bytes()[0], form), &version, make)? {
            View::Bytes(bytes) => Ok(bytes),
            _ => unreachable!("this form is bytes"),
        }
    }

    /// A table of one row; the first one tells the columns.
    fn rows(&mut self, word: &str, object: &Held, meta: Meta) -> Result<Bytes, Status> {
        let metadata = format!("{{\"resourceVersion\":\"{}\"}}", object.revision);
        let has_columns = !self.has_told_columns;
        // What ends the initial state is told in the metadata, whether it is wanted or not.
        let include = if word == "BOOKMARK" { Include::Metadata } else { self.include };
        let frame = Frame { meta, include, metadata: &metadata, has_columns };
        let table = table::table(&self.showing, &frame, std::slice::from_ref(object), self.showing.store.now())?;
        self.has_told_columns = true;
        Ok(framed(word, &table.join(), false))
    }

    /// An object that says only how far the watch is.
    fn bookmark(&self, revision: Revision, is_end: bool) -> Result<Held, Status> {
        // Nobody has to convert it.
        let of_request = self.showing.store.model().converter().map(|_| &self.showing.kind);
        let kind = of_request.unwrap_or(self.showing.store.kind()).clone();
        let mut object = Object { kind, fields: Map::new() };
        object.set_resource_version(&revision.to_string());
        if is_end {
            object.metadata_mut().map_entry("annotations").insert(INITIAL_EVENTS_END, "true");
        }
        Ok(self.showing.store.hold(object))
    }
}

/// Upstream's response while a cache does not follow the store.
pub(super) fn not_ready() -> Status {
    Status::too_many_requests("storage is (re)initializing", 1)
}

/// What the last event says; `asked` is the resourceVersion that the client named, 0 for none.
fn explain(error: &Error, asked: u64) -> Status {
    match error {
        Error::Expired { requested, compacted, .. } => {
            let asked = if asked > 0 { asked } else { requested.get() };
            let oldest = compacted.unwrap_or_default();
            Status::expired(format!("too old resource version: {asked} ({oldest})"))
        }
        // Informers come again from where they are. After any other error, and after a watch that ended at once, they list.
        Error::NotReady { .. } | Error::Unavailable { .. } => not_ready(),
        Error::TooLargeRevision { requested, current } => {
            Status::too_large_resource_version(requested.get(), current.get(), 1)
        }
        Error::Undecodable(cause) if let Some(of_webhook) = cause.source.downcast_ref::<Status>() => of_webhook.clone(),
        error => Status::internal(&error.to_string()),
    }
}

/// An event around an encoded object.
fn framed(word: &str, object: &[u8], is_protobuf: bool) -> Bytes {
    let mut frame = Vec::with_capacity(object.len() + 48);
    if is_protobuf {
        envelope::watch_frame(&mut frame, word, object);
    } else {
        frame.extend_from_slice(b"{\"type\":\"");
        frame.extend_from_slice(word.as_bytes());
        frame.extend_from_slice(b"\",\"object\":");
        frame.extend_from_slice(object);
        frame.extend_from_slice(b"}\n");
    }
    frame.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watch_whose_changes_are_gone_sends_its_client_to_list() {
        let expired =
            |requested| Error::Expired { requested: Revision::new(requested), compacted: None, continue_token: None };
        for (error, asked, code, message) in [
            (expired(4), 3, 410, "too old resource version: 3 (0)"),
            (expired(4), 0, 410, "too old resource version: 4 (0)"),
            (Error::NotReady { prefix: "/registry/pods/".into() }, 3, 429, "storage is (re)initializing"),
            (Error::unavailable("no leader"), 3, 429, "storage is (re)initializing"),
        ] {
            let status = explain(&error, asked);
            assert_eq!((status.code, status.message.as_str()), (code, message));
        }
    }
}
