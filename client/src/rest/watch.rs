//! Watches: one stream of changes, and a [`Watch`] that goes on where a stream was cut off.
//!
//! Promises of a [`Watch`]: every change after the resource version that it began with, in order, none twice, whatever
//! becomes of connections and servers; or [`Gap`] when changes are lost, and then nothing more. A stream that the server should
//! have ended is given up, so a dead connection shows within minutes even where nothing else tells. Never lists.
//! Does not: promise each state an object was in; servers may skip none today, but say nothing of it.
//! Source: client-go `tools/cache/reflector.go`, `rest/watch/decoder.go`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::resource_version::{Asked, ResourceVersion};
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_errors::chain;
use fairlead_stall::Stall;
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::Instant;

use super::Reporter;
use super::api::Api;
use super::error::{BoxError, Error};
use super::lanes::Place;
use super::options::{Selection, WatchOptions};
use super::protobuf::{Protobuf, take_frame};
use crate::chance::Backoff;
use crate::planted::{self, Bug};

/// An event's bytes; an object of the store has a few MB at most.
const EVENT_BYTES_MAX: usize = 64 << 20;

/// When the server is asked to end a stream: between once and twice this, so that not all end at once.
const STREAM_TIME: Duration = Duration::from_secs(300);

/// How much later than that we end it ourselves.
const STREAM_TIME_GRACE: Duration = Duration::from_secs(30);

/// A stream that ends earlier and empty counts as a failure.
const STREAM_TIME_LEAST: Duration = Duration::from_secs(1);

/// How often in a row an event may be unreadable before the changes count as lost.
const UNREADABLE_MAX: u32 = 3;

/// How long the server may fail every attempt to resume with an internal error or 403, before the changes count as lost.
const RESUME_PATIENCE: Duration = Duration::from_secs(5);

/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// The annotation of the bookmark behind the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

/// A change.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// An object is new, or newly selected.
    Added(Object),
    /// An object is different.
    Modified(Object),
    /// An object is gone, or no longer selected: its last state, at the resource version of its end.
    Deleted(Object),
    /// Nothing up to this resource version is still to come.
    Bookmark {
        /// The resource version.
        resource_version: String,
        /// Whether it stands behind the last of the initial events.
        initial_end: bool,
    },
}

impl Event {
    fn resource_version(&self) -> &str {
        match self {
            Event::Added(object) | Event::Modified(object) | Event::Deleted(object) => object.resource_version(),
            Event::Bookmark { resource_version, .. } => resource_version,
        }
    }
}

/// One stream of changes.
#[derive(Debug)]
pub struct Events {
    api: Api,
    path: String,
    body: Incoming,
    /// `None` for a stream of JSON.
    protobuf: Option<Arc<Protobuf>>,
    buffer: BytesMut,
    /// So far there is no line end in the buffer.
    searched: usize,
    _place: Place,
}

impl Events {
    pub(super) fn new(api: Api, path: String, body: Incoming, protobuf: Option<Arc<Protobuf>>, place: Place) -> Events {
        Events { api, path, body, protobuf, buffer: BytesMut::new(), searched: 0, _place: place }
    }

    /// The next change; `None` when the server has ended the stream.
    ///
    /// # Errors
    /// What the server says instead of a change ([`Error::is_expired`] among it), an event that is none, a broken
    /// connection. Nothing comes after an error.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        // Megabytes may be buffered. Decoding them without a break would starve the tasks that answer pings and renew Leases.
        tokio::task::coop::consume_budget().await;
        loop {
            if let Some(event) = self.buffered_event() {
                return Some(event);
            }
            if self.buffer.len() > EVENT_BYTES_MAX {
                return Some(Err(self.unreadable("a watch event exceeds the size limit")));
            }
            if self.buffer.is_empty() {
                // An idle watch keeps no buffer.
                self.buffer = BytesMut::new();
            }
            match self.body.frame().await? {
                Ok(frame) => self.buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                Err(source) => {
                    let (method, path) = (Method::GET, self.path.clone());
                    return Some(Err(Error::Unanswered { method, path, source: source.into() }));
                }
            }
        }
    }

    /// Like [`Events::next`], but also `None` if not a byte arrives during one `pause`.
    pub(crate) async fn next_unless_stalled(&mut self, pause: Duration) -> Option<Result<Event, Error>> {
        loop {
            let buffered = self.buffer.len();
            match tokio::time::timeout(pause, self.next()).await {
                Ok(next) => return next,
                Err(_) if self.buffer.len() == buffered => return None,
                Err(_) => {}
            }
        }
    }

    fn buffered_event(&mut self) -> Option<Result<Event, Error>> {
        let Some(protobuf) = &self.protobuf else { return self.line().map(|line| self.event(&line)) };
        Some(match protobuf.decode(&take_frame(&mut self.buffer)?) {
            Ok((word, object)) => self.of_type(word, object),
            Err(error) => Err(self.unreadable(error)),
        })
    }

    fn line(&mut self) -> Option<BytesMut> {
        let found = memchr::memchr(b'\n', &self.buffer[self.searched..]);
        let Some(at) = found else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.buffer.split_to(self.searched + at + 1);
        self.searched = 0;
        Some(line)
    }

    fn unreadable(&self, source: impl Into<BoxError>) -> Error {
        Error::Unreadable { method: Method::GET, path: self.path.clone(), source: source.into() }
    }

    fn event(&self, line: &[u8]) -> Result<Event, Error> {
        let as_written = short(line).and_then(|(word, object)| Some((Cow::from(word), self.api.object(object).ok()?)));
        let (word, object) = match as_written {
            Some(event) => event,
            None => {
                let parsed = long(line);
                let (word, bytes) = match &parsed {
                    Ok((word, object)) => (word.as_str(), object.as_bytes()),
                    // The object may be nested too deeply.
                    Err(error) => short(line).ok_or_else(|| self.unreadable(error.to_string()))?,
                };
                let object = self.api.object(bytes).or_else(|error| self.api.salvage(bytes, &error).ok_or(error));
                (word.to_owned().into(), object.map_err(|error| self.unreadable(error))?)
            }
        };
        self.of_type(&word, object)
    }

    fn of_type(&self, word: &str, object: Object) -> Result<Event, Error> {
        match word {
            "ADDED" => Ok(Event::Added(object)),
            "MODIFIED" => Ok(Event::Modified(object)),
            "DELETED" => Ok(Event::Deleted(object)),
            "BOOKMARK" => Ok(Event::Bookmark {
                resource_version: object.resource_version().to_owned(),
                initial_end: object.annotations().any(|pair| pair == (INITIAL_EVENTS_END, "true")),
            }),
            "ERROR" => match Status::of_object(&object) {
                Some(status) => Err(Error::Refused(Box::new(status))),
                None => Err(self.unreadable("an ERROR event has no Status")),
            },
            other => Err(self.unreadable(format!("unknown watch event type {other:?}"))),
        }
    }
}

/// Type and object of an event as all servers write it: in this order and without spaces. Does not look whether it is JSON.
fn short(line: &[u8]) -> Option<(&str, &[u8])> {
    const BETWEEN: &[u8] = br#"","object":"#;
    let rest = line.trim_ascii_end().strip_suffix(b"}")?.strip_prefix(br#"{"type":""#)?;
    let end = rest.iter().position(|byte| *byte == b'"')?;
    Some((std::str::from_utf8(&rest[..end]).ok()?, rest[end..].strip_prefix(BETWEEN)?))
}

/// The same of any JSON.
fn long(line: &[u8]) -> Result<(String, Box<str>), BoxError> {
    let ty = Schema::builtin().find_kind("meta.k8s.io", "v1", "WatchEvent").expect("the schema has events");
    let mut fields = json::decode(ty, line, Unknown::Ignore)?.fields;
    match (fields.remove("type"), fields.remove("object")) {
        (Some(Value::String(word)), Some(Value::Raw(object))) => Ok((word, object)),
        _ => Err("a watch event has no type or no object".into()),
    }
}

/// Changes were lost: only a list tells what there is now.
#[derive(Debug, thiserror::Error)]
pub enum Gap {
    /// The server no longer keeps them.
    #[error("the changes after resource version {after} are no longer available")]
    Expired {
        /// The last one known.
        after: String,
    },
    /// The same event could not be read again and again, by this client or by the server, or the watch stays forbidden.
    #[error("an event after resource version {after} cannot be read")]
    Unreadable {
        /// The last one known.
        after: String,
        /// What is wrong with it.
        #[source]
        source: Box<Error>,
    },
    /// The store is behind what it has told us before: it was restored from a copy, or events came out of order.
    #[error("the server went back from resource version {after} to {now}")]
    Backwards {
        /// The last one known.
        after: String,
        /// The server's.
        now: String,
    },
}

/// Changes, from stream to stream.
#[derive(Debug)]
pub struct Watch {
    api: Api,
    selection: Selection,
    after: String,
    /// False without a resource version to start from: the synthetic first events come in any order.
    is_ordered: bool,
    stream: Option<Stream>,
    not_before: Option<Instant>,
    backoff: Backoff,
    unreadable: u32,
    /// Runs from an internal error of the server, or a 403, until the next event.
    resuming: Stall,
    reporter: Reporter,
}

#[derive(Debug)]
struct Stream {
    events: Events,
    opened: Instant,
    given_up: Instant,
    empty: bool,
}

impl Watch {
    /// The changes after a resource version.
    pub fn new(api: Api, selection: Selection, after: String) -> Watch {
        let backoff = Backoff::of_informers(api.client().chance().clone());
        let is_ordered = matches!(ResourceVersion::parse(&after), Ok(Asked::At(_)));
        let (reporter, resuming) = (Reporter::new(&api), Stall::default());
        Watch {
            api,
            selection,
            after,
            is_ordered,
            stream: None,
            not_before: None,
            backoff,
            unreadable: 0,
            resuming,
            reporter,
        }
    }

    /// The same, where a stream is open already.
    pub(crate) fn resumed(api: Api, selection: Selection, after: String, events: Events) -> Watch {
        let mut watch = Watch::new(api, selection, after);
        let now = Instant::now();
        // Its last event was the bookmark that brought us here.
        watch.stream =
            Some(Stream { events, opened: now, given_up: now + 2 * STREAM_TIME + STREAM_TIME_GRACE, empty: false });
        watch
    }

    /// The next change comes from a new stream, which begins after the last one that was given out.
    pub(crate) fn close_stream(&mut self) {
        self.stream = None;
    }

    /// The last resource version that was seen.
    pub fn resource_version(&self) -> &str {
        &self.after
    }

    /// The next change, waiting for servers and connections as long as it takes.
    ///
    /// # Errors
    /// [`Gap`] when changes are lost; the watch is over then.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Event, Gap> {
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                None => match self.open().await? {
                    Some(stream) => self.stream.insert(stream),
                    None => continue,
                },
            };
            let event = tokio::time::timeout_at(stream.given_up, stream.events.next()).await;
            match event {
                Ok(Some(Ok(event))) => {
                    stream.empty = false;
                    return self.seen(event);
                }
                Ok(Some(Err(error))) => self.failed(error)?,
                Ok(None) if stream.empty && stream.opened.elapsed() < STREAM_TIME_LEAST => {
                    self.stream = None;
                    self.wait("the server closed the watch immediately");
                }
                Ok(None) => {
                    self.stream = None;
                    self.resuming.end();
                }
                Err(_) => {
                    self.stream = None;
                    tracing::warn!(resource = %self.api.resource().name, "a watch outlasted its timeout; reopening it");
                }
            }
        }
    }

    fn seen(&mut self, event: Event) -> Result<Event, Gap> {
        let version = event.resource_version();
        // Some aggregated API servers send a deleted object at its last stored version.
        if matches!(event, Event::Deleted(_)) && is_before(version, &self.after) {
            return Ok(event);
        }
        if (self.is_ordered || matches!(event, Event::Bookmark { .. })) && is_before(version, &self.after) {
            return Err(Gap::Backwards { after: self.after.clone(), now: version.to_owned() });
        }
        version.clone_into(&mut self.after);
        self.backoff.succeeded();
        self.unreadable = 0;
        self.resuming.end();
        Ok(event)
    }

    async fn open(&mut self) -> Result<Option<Stream>, Gap> {
        if let Some(at) = self.not_before {
            tokio::time::sleep_until(at).await;
        }
        let length = self.api.client().chance().between(STREAM_TIME, 2 * STREAM_TIME);
        let options = WatchOptions {
            selection: self.selection.clone(),
            after: self.after.clone(),
            initial: None,
            seconds_max: length.as_secs(),
        };
        let opened = Instant::now();
        match self.api.watch(&options).await {
            Ok(events) => {
                self.not_before = None;
                self.reporter.report(None);
                Ok(Some(Stream { events, opened, given_up: opened + length + STREAM_TIME_GRACE, empty: true }))
            }
            Err(error) => self.failed(error).map(|()| None),
        }
    }

    fn failed(&mut self, error: Error) -> Result<(), Gap> {
        self.stream = None;
        if error.needs_json() {
            return Ok(());
        }
        self.reporter.report(Some(&error));
        if error.is_expired() {
            return Err(Gap::Expired { after: self.after.clone() });
        }
        if matches!(error, Error::Unreadable { .. }) {
            self.unreadable += 1;
            if self.unreadable == UNREADABLE_MAX {
                return Err(Gap::Unreadable { after: self.after.clone(), source: Box::new(error) });
            }
        }
        // Resuming is cheap for the server too, and a long back-off would outlast its outage.
        if error.is_unavailable() {
            let details = error.status().and_then(|status| status.details.as_ref());
            let asked = Duration::from_secs(details.map_or(0, |details| details.retry_after_seconds).into());
            self.not_before = Some(Instant::now() + self.backoff.unreachable().max(asked.min(RETRY_AFTER_MAX)));
            if self.backoff.is_news() {
                tracing::info!(resource = %self.api.resource().name, error = chain(&error), "failed to watch; retrying");
            }
            return Ok(());
        }
        // A user who may only list learns of changes by listing again.
        let may_last = error.is_forbidden() || error.status().is_some_and(|status| status.code >= 500);
        if may_last && !planted::is(Bug::WatchFailsOnReplacedRevision) {
            self.resuming.begin();
            if self.resuming.takes_step(RESUME_PATIENCE, 1) {
                return Err(Gap::Unreadable { after: self.after.clone(), source: Box::new(error) });
            }
        }
        self.wait(&chain(&error));
        Ok(())
    }

    fn wait(&mut self, why: &str) {
        let wait = self.backoff.failed();
        self.not_before = Some(Instant::now() + wait);
        tracing::info!(resource = %self.api.resource().name, why, ?wait, "a watch was interrupted; resuming after a backoff");
    }
}

/// Whether the one is an earlier revision than the other; of what is no revision nobody knows.
fn is_before(one: &str, other: &str) -> bool {
    match (ResourceVersion::parse(one), ResourceVersion::parse(other)) {
        (Ok(Asked::At(one)), Ok(Asked::At(other))) => one < other,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_event_older_than_the_last_is_a_gap_unless_it_may_be_synthetic() {
        const PODS: crate::rest::Resource = crate::rest::Resource::namespaced("", "v1", "pods", "Pod");
        let api = crate::fake::Server::new([PODS]).client(1).api(&PODS);
        let pod = |version: &str| {
            let text = format!(r#"{{"kind":"Pod","apiVersion":"v1","metadata":{{"resourceVersion":"{version}"}}}}"#);
            api.object(text.as_bytes()).unwrap()
        };
        for (start, is_gap) in [("350", true), ("0", false), ("", false)] {
            let mut watch = Watch::new(api.clone(), Selection::default(), start.to_owned());
            // One transaction may change several objects.
            assert!(watch.seen(Event::Deleted(pod("352"))).is_ok() && watch.seen(Event::Deleted(pod("352"))).is_ok());
            assert!(watch.seen(Event::Deleted(pod("120"))).is_ok());
            assert_eq!(watch.resource_version(), "352");
            assert_eq!(matches!(watch.seen(Event::Added(pod("351"))), Err(Gap::Backwards { .. })), is_gap, "{start}");
        }
    }

    #[test]
    fn an_event_is_read_however_it_is_written() {
        let object = r#"{"kind":"Pod","apiVersion":"v1"}"#;
        let usual = format!("{{\"type\":\"ADDED\",\"object\":{object}}}\n");
        assert_eq!(short(usual.as_bytes()), Some(("ADDED", object.as_bytes())));
        let other = format!("{{ \"object\": {object}, \"type\": \"ADDED\" }}\n");
        assert_eq!(short(other.as_bytes()), None);
        for line in [usual, other] {
            assert_eq!(long(line.as_bytes()).unwrap(), ("ADDED".to_owned(), object.into()), "{line}");
        }
        for line in ["", "{}", "[]", "{\"type\":\"ADDED\"}", "{\"type\":\"ADDED\",\"object\":{}"] {
            assert!(long(line.as_bytes()).is_err(), "{line}");
        }
    }
}
