//! Watch: one task per stream turns requests into watchers and what comes for them into responses.
//!
//! ```text
//! requests ──▶ watch::Stream: create, cancel, progress ──▶ answered at once
//! hub ───────▶ watch::Stream: events, progress, compacted ──▶ headers, prev_kv, fragments ──▶ responses
//! ```
//! Promises: "created" comes before that watcher's events, nothing comes after "canceled"; a response's revision covers its
//! events. The stream is driven by its client's reading: requests wait in `net::read_ahead` while responses are not taken,
//! so that what one client can make the member hold is that buffer and the hub's bound.
//! Does not: match, order or queue events (the hub does). A client that half-closes goes on receiving, as with etcd.
//! Source: etcd `server/etcdserver/api/v3rpc/watch.go`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::encoded;
use fairlead_proto::served::etcdserverpb as pb;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, Stream as Items, StreamExt, stream};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use pb::watch_server::Watch;
use prost::Message;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::{Code, Request, Response, Status, Streaming};

use super::Context;
use super::fitness::TRY_ANOTHER_MEMBER;
use super::leaderless::leaderless;
use super::sharing::Watching;
use super::status::{NO_LEADER, STOPPED, WATCH_CANCELED};
use crate::base::flow;
use crate::base::planted::{self, Bug};
use crate::state::auth::Identity;
use crate::state::watch::{Filters, KeyRange, Output, Refused, Spec, Stream};

/// The id of responses that belong to no watcher.
const NO_WATCH_ID: i64 = -1;

/// etcd's text where a range has no key.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";

/// Turns of the runtime that a stream leaves to others before it sends an event. A commit wakes every stream that watches
/// its keys; what a put still has to do passes before a thousand of them. Measured with 50 puts a second and 1,000 streams:
/// a put's median is 3.7 ms instead of 7.1, an event's 6.8 ms instead of 6.2; more turns gain nothing.
const TURNS_GIVEN: u32 = 3;

/// How long a member that stops goes on sending what is queued for a stream, up to its last progress notification.
const LAST_PROGRESS_WITHIN: Duration = Duration::from_millis(100);

/// The service.
#[derive(Clone)]
pub(crate) struct WatchService {
    ctx: Context,
}

impl WatchService {
    /// On `ctx`.
    #[must_use]
    pub(crate) fn new(ctx: Context) -> WatchService {
        WatchService { ctx }
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let leaderless = leaderless(&self.ctx, request.metadata());
        // A member that is catching up may not know yet that auth is on.
        self.ctx.reads_released().await;
        let session = Session::new(self.ctx.for_caller(&request), request.into_inner().boxed(), leaderless);
        Ok(Response::new(session.into_stream().boxed()))
    }
}

/// One stream of a client.
struct Session {
    ctx: Context,
    requests: BoxStream<'static, Result<pb::WatchRequest, Status>>,
    /// The client has said that it has no more requests.
    half_closed: bool,
    watchers: Stream,
    /// Whether the client has asked for the progress of the whole stream. Other clients do not expect such a response.
    has_requested_progress: bool,
    /// Whether it has created a watcher with `progress_notify`.
    has_notified_watcher: bool,
    /// Set once the member stops: when the stream ends at the latest.
    ends_at: Option<Instant>,
    /// By watcher.
    permits: BTreeMap<i64, Permit>,
    ticks: Interval,
    leaderless: BoxFuture<'static, ()>,
    left_behind: BoxFuture<'static, ()>,
    /// Made and not yet taken.
    ready: VecDeque<pb::WatchResponse>,
    /// What `ready` was last filled with, and when that work began.
    sending: Option<(Sending, Instant)>,
}

/// What a watcher was allowed to read.
struct Permit {
    key: Bytes,
    range_end: Bytes,
    /// With the auth revision of the last check. `None` if auth was off on this member.
    user: Option<Identity>,
    watching: Watching,
}

/// The kinds of responses that are timed apart.
enum Sending {
    Control,
    Watcher { events: usize },
}

/// What happened on a stream.
enum Happened {
    Requested(Option<Result<pb::WatchRequest, Status>>),
    Came(Output),
    Ticked,
    Stopping,
}

impl Session {
    fn new(
        ctx: Context,
        requests: BoxStream<'static, Result<pb::WatchRequest, Status>>,
        leaderless: BoxFuture<'static, ()>,
    ) -> Session {
        let period = ctx.hub.progress_interval();
        let mut ticks = interval_at(Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watchers = ctx.hub.open();
        Session {
            left_behind: Box::pin(ctx.clone().left_behind()),
            ctx,
            requests,
            half_closed: false,
            watchers,
            has_requested_progress: false,
            has_notified_watcher: false,
            ends_at: None,
            permits: BTreeMap::new(),
            ticks,
            leaderless,
            ready: VecDeque::new(),
            sending: None,
        }
    }

    /// The responses; dropping them ends the watchers.
    fn into_stream(self) -> impl Items<Item = Result<pb::WatchResponse, Status>> {
        stream::try_unfold(self, |mut session| async move {
            let response = session.next().await?;
            Ok(Some((response, session)))
        })
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                fail::fail_point!("beforeSendWatchResponse");
                return Ok(response);
            }
            self.observe_sent();
            let happened = tokio::select! {
                biased;
                () = self.ctx.stopping().draining.cancelled() => Happened::Stopping,
                () = &mut self.leaderless => return Err(NO_LEADER.into()),
                () = &mut self.left_behind => return Err(TRY_ANOTHER_MEMBER.into()),
                request = self.requests.next(), if !self.half_closed => Happened::Requested(request),
                output = self.watchers.next() => Happened::Came(output),
                _ = self.ticks.tick() => Happened::Ticked,
            };
            match happened {
                Happened::Requested(None) => self.half_closed = true,
                Happened::Requested(Some(request)) => {
                    self.requested(request.map_err(|status| {
                        self.ctx.stream_failed("watch", &status);
                        ended(status)
                    })?);
                    self.sending = (!self.ready.is_empty()).then(|| (Sending::Control, Instant::now()));
                }
                Happened::Came(output) => {
                    for _ in 0..TURNS_GIVEN {
                        tokio::task::yield_now().await;
                    }
                    let begun = Instant::now();
                    if self.authorize_late(&output) {
                        self.came(output).await?;
                    }
                    let events = self.ready.iter().map(|response| response.events.len()).sum();
                    self.sending = Some((Sending::Watcher { events }, begun));
                }
                Happened::Stopping => {
                    let output = self.last_output().ok_or(STOPPED)?;
                    if self.authorize_late(&output) {
                        self.came(output).await?;
                    }
                }
                Happened::Ticked => {
                    let begun = Instant::now();
                    self.watchers.tick();
                    self.ctx.metrics.watch.progress_duration_seconds.observe(begun.elapsed().as_secs_f64());
                }
            }
        }
    }

    /// What a stream still gets when the member stops. A last progress notification lets a quiet watcher resume at another member
    /// even if its last revision has been compacted.
    fn last_output(&mut self) -> Option<Output> {
        if !self.has_requested_progress && !self.has_notified_watcher {
            return None;
        }
        let ends_at = *self.ends_at.get_or_insert_with(|| {
            if self.has_requested_progress {
                self.watchers.request_progress();
            } else {
                // The first tick only starts the quiet period of a watcher that has had events.
                self.watchers.tick();
                self.watchers.tick();
            }
            Instant::now() + LAST_PROGRESS_WITHIN
        });
        tokio::task::unconstrained(self.watchers.next()).now_or_never().filter(|_| Instant::now() < ends_at)
    }

    /// Records how long the last responses took, now that the transport has taken them and polls for more.
    fn observe_sent(&mut self) {
        let Some((sent, begun)) = self.sending.take() else { return };
        let (metrics, seconds) = (&self.ctx.metrics.watch, begun.elapsed().as_secs_f64());
        match sent {
            Sending::Control => metrics.control_stream_duration_seconds.observe(seconds),
            Sending::Watcher { events } => {
                metrics.watch_stream_duration_seconds.observe(seconds);
                if events > 0 {
                    metrics.watch_stream_duration_per_event_seconds.observe(seconds / events as f64);
                }
            }
        }
    }

    fn requested(&mut self, request: pb::WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let answer = self.create(create);
                self.ready.push_back(answer);
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.has_requested_progress = true;
                self.watchers.request_progress();
            }
            None => {}
        }
    }

    /// A cancel without a watcher has no answer.
    fn cancel(&mut self, watch_id: i64) {
        self.permits.remove(&watch_id);
        if self.watchers.cancel(watch_id) {
            let header = Some(self.ctx.header(self.watchers.revision()));
            self.ready.push_back(pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() });
        }
    }

    fn create(&mut self, r: pb::WatchCreateRequest) -> pb::WatchResponse {
        if r.start_revision < 0 {
            return self.refused(Refused::NegativeStart.to_string());
        }
        let permit = match authorize(&self.ctx, &r.key, &r.range_end) {
            Ok(user) => {
                let watching = self.ctx.sharing().accounts.watch(&self.ctx.flow(flow::shared_prefix(&r.key)));
                Permit { key: r.key.clone(), range_end: r.range_end.clone(), user, watching }
            }
            Err(reason) => return self.refused(reason),
        };
        let Some(range) = KeyRange::from_wire(r.key, r.range_end) else { return self.refused(EMPTY_RANGE.to_owned()) };
        let drops = |kind: FilterType| r.filters.contains(&(kind as i32));
        let spec = Spec {
            range,
            filters: Filters { no_put: drops(FilterType::Noput), no_delete: drops(FilterType::Nodelete) },
            previous: r.prev_kv,
            progress_notify: r.progress_notify,
            fragment: r.fragment,
            start_revision: r.start_revision,
        };
        match self.watchers.create(r.watch_id, spec) {
            Ok(made) => {
                self.has_notified_watcher |= r.progress_notify;
                self.permits.insert(made.watch_id, permit);
                let header = Some(self.ctx.header(made.revision));
                pb::WatchResponse { header, watch_id: made.watch_id, created: true, ..Default::default() }
            }
            Err(refused) => self.refused(refused.to_string()),
        }
    }

    /// Authorizes the watcher of `output` again if auth has changed. Cancels it and returns `false` if it is denied.
    fn authorize_late(&mut self, output: &Output) -> bool {
        let watch_id = match output {
            Output::Events(delivery) if self.ctx.auth.is_enabled() => delivery.watch_id(),
            Output::Events(_) | Output::Progress { .. } => return true,
            Output::Compacted { watch_id, .. } => {
                self.permits.remove(watch_id);
                return true;
            }
        };
        let Some(Permit { key, range_end, user, .. }) = self.permits.get_mut(&watch_id) else { return true };
        if user.as_ref().is_some_and(|it| it.revision == self.ctx.auth.revision()) {
            return true;
        }
        // A token expires under a healthy watch, so it counts only until its user is known.
        let ctx = user.clone().map_or_else(|| self.ctx.clone(), |it| self.ctx.for_user(it));
        let cancel_reason = match authorize(&ctx, key, range_end) {
            Ok(checked) => {
                *user = checked.or(user.take());
                return true;
            }
            Err(reason) => reason,
        };
        self.permits.remove(&watch_id);
        self.watchers.cancel(watch_id);
        let header = Some(self.ctx.header(self.watchers.revision()));
        self.ready.push_back(pb::WatchResponse {
            header,
            watch_id,
            canceled: true,
            cancel_reason,
            ..Default::default()
        });
        false
    }

    /// A watcher that was not made is told as created and canceled in one, and the stream goes on.
    fn refused(&self, cancel_reason: String) -> pb::WatchResponse {
        pb::WatchResponse {
            header: Some(self.ctx.header(self.watchers.revision())),
            watch_id: NO_WATCH_ID,
            created: true,
            canceled: true,
            cancel_reason,
            ..Default::default()
        }
    }

    async fn came(&mut self, output: Output) -> Result<(), Status> {
        match output {
            Output::Events(delivery) => {
                let events = delivery.events(self.ctx.hub.source()).await.map_err(|error| {
                    tracing::error!(%error, "failed to read prev_kv");
                    Status::internal(error.to_string())
                })?;
                self.ctx.metrics.mvcc.events_total.inc_by(events.len() as u64);
                if let Some(permit) = self.permits.get(&delivery.watch_id()) {
                    permit.watching.count(events.len(), events.iter().map(|event| event.0.len()).sum());
                }
                let header = Some(self.ctx.header(delivery.revision()));
                let whole = pb::WatchResponse { header, watch_id: delivery.watch_id(), events, ..Default::default() };
                match delivery.fragment() {
                    true => self.ready.extend(fragments(whole, self.ctx.limits.receive_bytes_max())),
                    false if planted::is(Bug::RevisionSplit) => self.ready.extend(one_by_one(whole)),
                    false => self.ready.push_back(whole),
                }
            }
            Output::Progress { watch_id, revision } => {
                let header = Some(self.ctx.header(revision));
                self.ready.push_back(pb::WatchResponse { header, watch_id, ..Default::default() });
            }
            Output::Compacted { watch_id, compact_revision } => {
                let header = Some(self.ctx.header(0));
                let ended = pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() };
                self.ready.push_back(pb::WatchResponse { compact_revision, ..ended });
            }
        }
        Ok(())
    }
}

/// The user as whom the client may watch a range, while auth is on. A denial is in Go's rendering of a status, which etcd's
/// client matches to renew its token.
fn authorize(ctx: &Context, key: &[u8], range_end: &[u8]) -> Result<Option<Identity>, String> {
    // An empty key stands for the smallest one.
    let key = if key.is_empty() { b"\0" } else { key };
    let permitted = ctx.access().and_then(|access| access.read(key, range_end).map(|()| access.into_identity()));
    permitted.map_err(|error| {
        let status = Status::from(error);
        format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
    })
}

/// Cuts a response of `bytes_max` or more between events; all pieces but the last are marked.
fn fragments(mut whole: pb::WatchResponse, bytes_max: usize) -> Vec<pb::WatchResponse> {
    if whole.encoded_len() < bytes_max || whole.events.len() < 2 {
        return vec![whole];
    }
    let events = std::mem::take(&mut whole.events);
    let empty_bytes = pb::WatchResponse { fragment: true, ..whole.clone() }.encoded_len();
    let (mut pieces, mut piece, mut bytes) = (Vec::new(), Vec::new(), empty_bytes);
    for event in events {
        let event_bytes = framed_len(&event);
        if !piece.is_empty() && bytes + event_bytes >= bytes_max {
            let events = std::mem::take(&mut piece);
            pieces.push(pb::WatchResponse { events, fragment: true, ..whole.clone() });
            bytes = empty_bytes;
        }
        bytes += event_bytes;
        piece.push(event);
    }
    pieces.push(pb::WatchResponse { events: piece, ..whole });
    pieces
}

/// A response for each event.
fn one_by_one(mut whole: pb::WatchResponse) -> Vec<pb::WatchResponse> {
    let events = std::mem::take(&mut whole.events);
    events.into_iter().map(|event| pb::WatchResponse { events: vec![event], ..whole.clone() }).collect()
}

/// Bytes of an event within a response: tag, length, itself.
fn framed_len(event: &encoded::Event) -> usize {
    1 + prost::length_delimiter_len(event.0.len()) + event.0.len()
}

/// How a stream ends whose client went away; other errors stay as they are.
fn ended(status: Status) -> Status {
    if status.code() == Code::Cancelled { WATCH_CANCELED.into() } else { status }
}

#[cfg(test)]
#[path = "watch_test.rs"]
mod tests;
