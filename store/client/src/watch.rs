//! A watch that survives its connection.
//!
//! ```text
//! next() ─▶ open at an end-point ─▶ created ─▶ events, progress ─▶ …
//!              ▲                                     │ cut off, no leader, silence
//!              └──────── from the next revision ◀────┘
//! ```
//!
//! Promises: revision order, no gap, no repeat, a revision's events together (fragments are merged), whichever
//! end-points serve it. History that is gone ends it with [`Error::Compacted`]. Dropping it cancels it at the server.
//! Does: nothing but when [`Watch::next`] is awaited, so a slow reader holds back the server and not this process'
//! memory. Source: etcd `client/v3/watch.go` (what counts as progress), `server/etcdserver/api/v3rpc/watch.go`.

mod connections;

use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status, Streaming};

use fairlead_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use fairlead_proto::etcd::etcdserverpb::watch_client::WatchClient;

use connections::Connection;
pub(crate) use connections::Connections;
pub use connections::WatchMonitor;

use super::error::{Effect, Error};
use super::health::Endpoint;
use super::login::{PERMISSION_DENIED, Session};
use super::pb::watch_create_request::FilterType;
use super::pb::watch_request::RequestUnion;
use super::{Channel, Client, mvccpb, pb};

/// Requests on a stream that the connection has not taken yet: the creation, and progress requests.
const REQUESTS_BUFFERED_MAX: usize = 16;
/// How long an end-point may take to create a watch before the next one is tried. With stall timeouts it has as long as any call.
const CREATE_TIMEOUT: Duration = Duration::from_secs(5);
/// A proxy may lead each request on a connection to another member, so this many ask for the version of a stream's member.
const VERSION_REQUESTS_MAX: usize = 32;
/// First pause once every end-point has failed in a row; after [`QUICK_ROUNDS`] it doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// Together they outlast the election after a leader's crash.
const QUICK_ROUNDS: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What to watch, and how.
#[derive(Clone, Debug)]
pub struct WatchOptions {
    create: pb::WatchCreateRequest,
    require_leader: bool,
}

impl WatchOptions {
    /// Exactly this request; fragments are asked for whatever it says, since they are merged here.
    #[must_use]
    pub fn new(create: pb::WatchCreateRequest) -> Self {
        WatchOptions { create: pb::WatchCreateRequest { fragment: true, ..create }, require_leader: true }
    }

    /// Begin with this revision's events; 0, the default, is whatever comes next.
    #[must_use]
    pub fn from(mut self, revision: i64) -> Self {
        self.create.start_revision = revision;
        self
    }

    /// Bring the previous value with each event.
    #[must_use]
    pub fn with_previous(mut self) -> Self {
        self.create.prev_kv = true;
        self
    }

    /// Have the server say how far it is when there is nothing to deliver.
    #[must_use]
    pub fn with_progress(mut self) -> Self {
        self.create.progress_notify = true;
        self
    }

    /// Leave out events of this kind.
    #[must_use]
    pub fn without(mut self, kind: FilterType) -> Self {
        self.create.filters.push(kind as i32);
        self
    }

    /// Stay with a member that has lost its leader. By default the watch moves on to another end-point, since a member
    /// that is cut off from the others has nothing to deliver.
    #[must_use]
    pub fn without_leader(mut self) -> Self {
        self.require_leader = false;
        self
    }
}

/// What a watch delivers.
#[derive(Clone, Debug, PartialEq)]
pub enum Update {
    /// Whole revisions, in order.
    Events {
        /// The store's revision when they were sent; at least that of the last event.
        revision: i64,
        /// In revision order; never empty.
        events: Vec<mvccpb::Event>,
    },
    /// Everything up to this revision has been delivered.
    Progress {
        /// The store's revision.
        revision: i64,
    },
}

/// A watch. See the module's head for what it promises.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    options: WatchOptions,
    /// The first revision not delivered yet; 0 until the server has said where "now" is.
    next_revision: i64,
    /// Fragments so far of the response that is coming in.
    fragments: Vec<mvccpb::Event>,
    stream: Option<OpenStream>,
    /// End-points that have failed since something was last delivered.
    failures: u32,
    /// Times that the watch was created.
    created: u64,
    /// Whether the last attempt to create the watch was denied.
    was_denied: bool,
    monitor: WatchMonitor,
}

#[derive(Debug)]
struct OpenStream {
    endpoint: Arc<Endpoint>,
    connection: Arc<Connection>,
    /// The connection, with the stream's auth token.
    channel: Channel,
    /// Who serves it; 0 if a proxy does not tell.
    member_id: u64,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    opened: Instant,
}

impl Client {
    /// Watches keys. Nothing is sent until [`Watch::next`] or [`Watch::open`] is awaited.
    #[must_use]
    pub fn watch(&self, options: WatchOptions) -> Watch {
        Watch {
            client: self.clone(),
            next_revision: options.create.start_revision,
            options,
            fragments: Vec::new(),
            stream: None,
            failures: 0,
            created: 0,
            was_denied: false,
            monitor: WatchMonitor::default(),
        }
    }
}

impl Watch {
    /// What comes next. Waits as long as it takes, through any number of lost connections.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::Cancelled`] and [`Error::Refused`] end the watch; awaiting it again tries anew from
    /// the same revision.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Update, Error> {
        loop {
            self.open().await?;
            if let Some(update) = self.receive().await? {
                return Ok(update);
            }
        }
    }

    /// Returns once the watch exists at a member: from here on nothing is missed.
    ///
    /// # Errors
    /// As for [`Watch::next`].
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn open(&mut self) -> Result<(), Error> {
        while self.stream.is_none() {
            self.pause().await;
            self.create().await?;
        }
        Ok(())
    }

    /// Asks the server how far it is; the answer is an [`Update::Progress`], and may not come while events are still on
    /// their way.
    ///
    /// # Errors
    /// As for [`Watch::next`].
    #[fairlead_task::compiled_once]
    pub async fn request_progress(&mut self) -> Result<(), Error> {
        self.open().await?;
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        if let Some(stream) = &self.stream
            && stream.requests.send(pb::WatchRequest { request_union: Some(progress) }).await.is_err()
        {
            self.cut_off();
        }
        Ok(())
    }

    /// The first revision that has not been delivered yet; 0 while the server has not said where "now" is.
    #[must_use]
    pub fn next_revision(&self) -> i64 {
        self.next_revision
    }

    /// Whether the watch has a stream to a member.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    /// Closes the stream, if there is one. The next stream starts at `revision`, even if that has been delivered already.
    pub fn restart_from(&mut self, revision: i64) {
        self.close();
        self.next_revision = revision;
    }

    /// Reports to `monitor` from the next stream on.
    pub fn set_monitor(&mut self, monitor: WatchMonitor) {
        self.monitor = monitor;
    }

    /// The version of the member that serves the open stream; `None` if there is none, or if only other members respond. It
    /// waits as long as it takes, and is true of that stream only.
    ///
    /// # Errors
    /// As for [`Client::status`].
    pub fn member_version(&self) -> BoxFuture<'static, Result<Option<String>, Error>> {
        let stream = self.stream.as_ref().map(|it| (it.endpoint.name.clone(), it.channel.clone(), it.member_id));
        Box::pin(async move {
            let Some((name, channel, member_id)) = stream else { return Ok(None) };
            let mut stub = MaintenanceClient::<Channel>::new(channel);
            for _ in 0..VERSION_REQUESTS_MAX {
                let status = stub.status(pb::StatusRequest {}).await;
                let status = status.map_err(|status| Error::from_status(Effect::Read, &name, status))?.into_inner();
                if member_id == 0 || status.header.is_some_and(|header| header.member_id == member_id) {
                    return Ok(Some(status.version));
                }
            }
            Ok(None)
        })
    }

    /// How often the watch had to be created anew.
    #[must_use]
    pub fn resumes(&self) -> u64 {
        self.created.saturating_sub(1)
    }

    /// The same as a stream that ends after an error.
    pub fn into_stream(self) -> impl Stream<Item = Result<Update, Error>> {
        futures::stream::unfold(Some(self), |watch| async {
            let mut watch = watch?;
            match watch.next().await {
                Ok(update) => Some((Ok(update), Some(watch))),
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    /// One try at one end-point; `Ok` with the stream still closed when the next one is to be tried.
    async fn create(&mut self) -> Result<(), Error> {
        let session = match self.client.session().await {
            Ok(session) => session,
            Err(error) if error.is_transient() => {
                self.cut_off();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let endpoint = Arc::clone(self.client.endpoint());
        let connection = match self.client.has_watch_connections {
            true => endpoint.watch_connections.take(&endpoint.channel, endpoint.generation()),
            false => Connection::new(endpoint.channel.clone(), endpoint.generation()),
        };
        self.monitor.opens(&endpoint, &connection);
        let limit = self.client.patience.map_or(CREATE_TIMEOUT, |_| self.client.options.request_timeout);
        let opening = timeout(limit, self.open_at(Arc::clone(&endpoint), Arc::clone(&connection), &session));
        let opened = tokio::select! {
            biased;
            opened = opening => opened.ok(),
            () = self.client.abandoned(&endpoint) => None,
            () = endpoint.replaced(connection.generation) => None,
        };
        let (stream, first) =
            match opened.unwrap_or_else(|| Err(Status::unavailable("timed out opening the watch stream"))) {
                Ok(opened) => opened,
                Err(status) if session.discard_if_stale(status.message()) => {
                    self.cut_off();
                    return Ok(());
                }
                Err(status) => return self.failed(&endpoint, &connection, status),
            };
        endpoint.answered();
        if self.needs_login(&session, &first.cancel_reason) {
            self.cut_off();
            return Ok(());
        }
        self.stream = Some(stream);
        self.created += 1;
        match self.accept(first)? {
            None => Ok(()),
            // The first response always only says "created"; anything else would be lost here.
            Some(_) => {
                self.end(Error::Cancelled { reason: "the server did not confirm the creation of the watch".to_owned() })
            }
        }
    }

    /// Whether a new token may cure the reason for which the creation was cancelled. Discards the old token if so.
    fn needs_login(&mut self, session: &Session, reason: &str) -> bool {
        if !reason.ends_with(PERMISSION_DENIED) {
            self.was_denied = false;
            return session.discard_if_stale(reason);
        }
        // etcd 3.4 reports a stale token as a missing permission, so only a second denial in a row is final.
        self.was_denied = !self.was_denied && session.discard();
        self.was_denied
    }

    /// The stream and its first response.
    async fn open_at(
        &self,
        endpoint: Arc<Endpoint>,
        connection: Arc<Connection>,
        session: &Session,
    ) -> Result<(OpenStream, pb::WatchResponse), Status> {
        let (requests, outgoing) = mpsc::channel(REQUESTS_BUFFERED_MAX);
        let create = pb::WatchCreateRequest { start_revision: self.next_revision, ..self.options.create.clone() };
        let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.try_send(create).expect("the channel is new and has room");
        let mut request = Request::new(ReceiverStream::new(outgoing));
        if self.options.require_leader {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        let channel = session.channel(&connection.channel);
        let transfer = self.client.transfer(&endpoint).map(|transfer| transfer.counting(&self.monitor.bulk_bytes));
        let mut stub =
            WatchClient::<Channel>::new(channel.clone().observed(transfer)).max_decoding_message_size(usize::MAX);
        let mut responses = stub.watch(request).await?.into_inner();
        let first = responses.message().await?.ok_or_else(|| Status::unavailable("the watch stream was closed"))?;
        let member_id = first.header.map_or(0, |header| header.member_id);
        Ok((
            OpenStream { endpoint, connection, channel, member_id, requests, responses, opened: Instant::now() },
            first,
        ))
    }

    /// Like [`Watch::next`], but reads one response only and never opens a stream: `None` when the response has nothing to
    /// deliver, or when [`Watch::is_open`] is or has become false. For callers that check something before they resume.
    ///
    /// # Errors
    /// As for [`Watch::next`].
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn receive(&mut self) -> Result<Option<Update>, Error> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let (endpoint, connection) = (Arc::clone(&stream.endpoint), Arc::clone(&stream.connection));
        let message = tokio::select! {
            biased;
            message = stream.responses.message() => message,
            () = self.client.abandoned(&endpoint) => Err(Status::unavailable("the member is unresponsive")),
            () = endpoint.replaced(connection.generation) => Err(Status::unavailable("the connection was replaced")),
        };
        match message {
            Ok(Some(response)) => self.accept(response),
            Ok(None) => {
                self.failed(&endpoint, &connection, Status::unavailable("the watch stream was closed")).map(|()| None)
            }
            Err(status) => self.failed(&endpoint, &connection, status).map(|()| None),
        }
    }

    fn accept(&mut self, response: pb::WatchResponse) -> Result<Option<Update>, Error> {
        if response.compact_revision != 0 {
            return self.end(Error::Compacted { compact_revision: response.compact_revision });
        }
        if response.canceled {
            return self.end(Error::Cancelled { reason: response.cancel_reason });
        }
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            // A watch from "now" has a place from here on, and keeps it whoever serves it next.
            if self.next_revision == 0 {
                self.next_revision = revision + 1;
            }
            return Ok(None);
        }
        self.failures = 0;
        let is_progress = response.events.is_empty() && self.fragments.is_empty();
        self.fragments.extend(response.events);
        if is_progress && !response.fragment {
            self.next_revision = self.next_revision.max(revision + 1);
            return Ok(Some(Update::Progress { revision }));
        }
        // etcd puts up to a thousand revisions into one fragmented response. Only the last one so far can be incomplete.
        let incomplete = self.fragments.last().filter(|_| response.fragment).map_or(i64::MAX, mod_revision);
        let rest = self.fragments.split_off(self.fragments.partition_point(|event| mod_revision(event) < incomplete));
        let mut events = std::mem::replace(&mut self.fragments, rest);
        events.retain(|event| mod_revision(event) >= self.next_revision);
        let Some(last) = events.last() else { return Ok(None) };
        self.next_revision = mod_revision(last) + 1;
        Ok(Some(Update::Events { revision, events }))
    }

    /// What a failed stream means: an error if it would fail anywhere, else another end-point.
    fn failed(&mut self, endpoint: &Endpoint, connection: &Connection, status: Status) -> Result<(), Error> {
        match status.code() {
            Code::InvalidArgument
            | Code::PermissionDenied
            | Code::Unauthenticated
            | Code::Unimplemented
            | Code::OutOfRange => self.end(Error::from_status(Effect::Read, &endpoint.name, status)),
            _ => {
                tracing::debug!(endpoint = endpoint.name, %status, self.next_revision, "watch was cut off");
                connection.avoid();
                endpoint.failed();
                self.cut_off();
                Ok(())
            }
        }
    }

    fn cut_off(&mut self) {
        // A quiet watch delivers nothing, and must not add up failures that are far apart.
        if self.stream.as_ref().is_some_and(|stream| stream.opened.elapsed() >= PAUSE_MAX) {
            self.failures = 0;
        }
        self.close();
        self.failures = self.failures.saturating_add(1);
    }

    fn end<T>(&mut self, error: Error) -> Result<T, Error> {
        self.close();
        Err(error)
    }

    /// A response of which only some fragments have come will come again whole.
    fn close(&mut self) {
        self.stream = None;
        self.fragments.clear();
    }

    /// None while there are end-points that have not been tried.
    async fn pause(&self) {
        let endpoints = u32::try_from(self.client.endpoint_count()).unwrap_or(u32::MAX);
        if let Some(rounds) = (self.failures / endpoints).checked_sub(1) {
            let pause = PAUSE_MIN.saturating_mul(1 << rounds.saturating_sub(QUICK_ROUNDS).min(10));
            tokio::time::sleep(pause.min(PAUSE_MAX)).await;
        }
    }
}

fn mod_revision(event: &mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

#[cfg(test)]
mod watch_test;
