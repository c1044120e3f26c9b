//! One request and its response: recording, forwarding, and the rules that act on requests.
//!
//! A write runs in its own task, so its outcome is recorded even if its client has gone. A read ends with its client.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::status::Status;
use fairlead_client::rest::{FENCE_HEADER, FENCED_MEDIA_TYPE};
use fairlead_plane_history::{self as history, Content, Facts, Side, Verb, lock};
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::injected::Active;
use crate::proxy::Route;
use crate::record::{self, RESPONSE_BYTES_MAX};
use crate::request::RequestInfo;
use crate::rule::{Action, Candidate};
use crate::stale::{self, Cached};
use crate::upstream::Upstream;
use crate::watch;

const REQUEST_BYTES_MAX: usize = 8 << 20;

pub(crate) type Body = BoxBody<Bytes, io::Error>;
/// An error resets the stream.
type Reply = io::Result<Response<Body>>;

/// A client connection and its connection to an apiserver.
pub(crate) struct Connection {
    pub(crate) route: Arc<Route>,
    pub(crate) upstream: Upstream,
    /// Closes the client connection.
    pub(crate) closed: CancellationToken,
}

/// A request for a resource that has been recorded.
pub(crate) struct Exchange {
    pub(crate) connection: Arc<Connection>,
    pub(crate) info: RequestInfo,
    pub(crate) id: u64,
    /// Whether a Lease in the request's body has a holder.
    claims_lease: Option<bool>,
}

/// What the client gets.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum Outcome {
    /// A complete response, its record, and the side on which it is still to be recorded.
    Complete(Response<Bytes>, (history::Response, Content), Side),
    Watch(Response<Incoming>),
    StaleWatch(Cached, Arc<Active>),
    /// The stream is reset.
    Failed(io::Error, Side),
}

fn full(response: Response<Bytes>) -> Response<Body> {
    response.map(|bytes| Full::new(bytes).map_err(|never| match never {}).boxed())
}

fn status_response(status: &Status) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(body::encode(&status.to_object(), Form::Json).unwrap_or_default()));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(seconds) = status.details.as_ref().map(|details| details.retry_after_seconds).filter(|s| *s > 0) {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

/// Serves one request.
pub(crate) async fn handle(connection: Arc<Connection>, request: Request<Incoming>) -> Reply {
    let shared = connection.route.shared.clone();
    let Ok(permit) = shared.requests.clone().try_acquire_owned() else {
        return Ok(full(status_response(&Status::too_many_requests("the proxy has too many requests in flight", 1))));
    };
    let (parts, body) = request.into_parts();
    let body = match Limited::new(body, REQUEST_BYTES_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => {
            let status = Status::request_entity_too_large(&format!("the proxy's limit is {REQUEST_BYTES_MAX} bytes"));
            return Ok(full(status_response(&status)));
        }
        Err(error) => return Err(io::Error::other(error)),
    };
    let request = Request::from_parts(parts, body);
    let Some(mut info) = RequestInfo::parse(request.method(), request.uri()) else {
        return pass_through(&connection, request).await;
    };
    let id = shared.recorder.next_id();
    let (client, server) = (connection.route.client.clone(), connection.upstream.backend.clone());
    let (record, content) = record::request(&info, &request);
    let record = history::Request { id, client, server, ..record };
    info.name.clone_from(&record.key.name);
    let claims_lease = match record.body.as_ref().map(|body| &body.facts) {
        Some(Facts::Lease(lease)) => Some(!lease.holder.is_empty()),
        _ => None,
    };
    shared.record(record, &content);
    let (reply, replied) = oneshot::channel();
    shared.spawn(async move {
        Exchange { connection, info, id, claims_lease }.run(request, reply).await;
        drop(permit);
    });
    replied.await.map_err(io::Error::other)?
}

/// Forwards a request that is not about objects, streaming its response and joining upgraded connections.
async fn pass_through(connection: &Connection, mut request: Request<Bytes>) -> Reply {
    let client = hyper::upgrade::on(&mut request);
    let mut response = connection.upstream.send(request.map(Full::new)).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server = hyper::upgrade::on(&mut response);
        connection.route.shared.spawn(async move {
            if let Ok((client, server)) = tokio::try_join!(client, server) {
                drop(tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await);
            }
        });
    }
    Ok(response.map(|body| body.map_err(io::Error::other).boxed()))
}

impl Exchange {
    async fn run(self, request: Request<Bytes>, mut reply: oneshot::Sender<Reply>) {
        let gone = || Outcome::Failed(io::Error::other("the client has gone"), Side::Client);
        let mut outcome = std::pin::pin!(self.outcome(request));
        let outcome = tokio::select! {
            outcome = &mut outcome => outcome,
            () = reply.closed() => {
                self.deliver(gone(), reply).await;
                // The apiserver may still act on a write, and the history needs to know.
                if self.info.verb.is_write()
                    && let Outcome::Complete(_, record, Side::Both) = outcome.await
                {
                    self.record(record, Side::Server);
                }
                return;
            }
        };
        self.deliver(outcome, reply).await;
    }

    async fn deliver(&self, outcome: Outcome, reply: oneshot::Sender<Reply>) {
        let bare = |code, message| (history::Response { code, message, ..Default::default() }, Content::default());
        let response = match outcome {
            Outcome::Complete(response, record, side) => {
                self.record(record, side);
                Ok(full(response))
            }
            Outcome::Failed(error, side) => {
                self.record(bare(0, error.to_string()), side);
                Err(error)
            }
            Outcome::StaleWatch(cached, rule) => {
                self.record(bare(200, String::new()), Side::Client);
                Ok(cached.watch(self, rule))
            }
            Outcome::Watch(response) => {
                self.record(bare(200, String::new()), Side::Both);
                let (response, pump) = watch::intercept(self, response);
                drop(reply.send(Ok(response)));
                return pump.await;
            }
        };
        drop(reply.send(response));
    }

    fn record(&self, (response, content): (history::Response, Content), side: Side) {
        self.connection.route.shared.record(history::Response { id: self.id, side, ..response }, &content);
    }

    pub(crate) fn candidate(&self) -> Candidate<'_> {
        Candidate::request(&self.connection.route.client, &self.connection.upstream.backend, &self.info)
    }

    fn select(&self, relevant: impl Fn(Action) -> bool) -> Option<Arc<Active>> {
        self.connection.route.shared.rules.select(self.candidate(), relevant)
    }

    fn inject(&self, status: &Status) -> Outcome {
        let response = status_response(status);
        let record = record::response(&self.info, &response);
        Outcome::Complete(response, record, Side::Client)
    }

    fn time_out(&self) -> Outcome {
        self.inject(&Status::timeout("request did not complete within the allotted timeout (injected)", 0))
    }

    /// Applies the rules that act before the request is forwarded.
    async fn outcome(&self, mut request: Request<Bytes>) -> Outcome {
        let route = &self.connection.route;
        if let Some((rule, revision)) = route.shared.rules.stale_cache(self.candidate()) {
            let outcome = self.read_stale(request, rule, revision).await;
            return outcome.unwrap_or_else(|error| Outcome::Failed(error, Side::Client));
        }
        let streams_list = self.info.verb == Verb::Watch && self.info.flag("sendInitialEvents");
        let rule = self.select(|action| match action {
            Action::Fail(_) | Action::Hang | Action::Delay(_) | Action::Hold => true,
            Action::StaleCache { revision } => streams_list || self.info.accepts_cache_at(revision),
            _ => false,
        });
        let Some(rule) = rule else { return self.forward(request, Side::Both).await };
        if !(streams_list && matches!(rule.action(), Action::StaleCache { .. })) {
            rule.count_effect();
        }
        if rule.is_unfenced() {
            if request.headers().get(ACCEPT).is_some_and(|accept| accept == FENCED_MEDIA_TYPE) {
                return self.inject(&Status::not_acceptable(&["application/json"]));
            }
            request.headers_mut().remove(FENCE_HEADER);
        }
        match rule.action() {
            Action::Fail(failure) => return self.inject(&failure.status(&self.info)),
            Action::Delay(delay) => tokio::time::sleep(delay).await,
            Action::StaleCache { .. } if streams_list => {
                let message = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
                return self.inject(&Status { message: message.to_owned(), ..Status::unprocessable() });
            }
            Action::StaleCache { revision } => {
                return match format!("{}?{}", request.uri().path(), self.info.query_at(revision)).parse() {
                    Ok(uri) => {
                        *request.uri_mut() = uri;
                        self.forward(request, Side::Client).await
                    }
                    Err(error) => Outcome::Failed(io::Error::other(error), Side::Client),
                };
            }
            action => {
                rule.ended().await;
                if action == Action::Hang || rule.is_discarded() {
                    return self.time_out();
                }
            }
        }
        self.forward(request, Side::Both).await
    }

    /// Serves a get or a watch from the state at a revision.
    async fn read_stale(&self, request: Request<Bytes>, rule: Arc<Active>, revision: u64) -> io::Result<Outcome> {
        let list = stale::as_list(&self.info, request.clone(), revision)?;
        let response = self.connection.upstream.send(list.map(Full::new)).await?;
        // A client may have the right to get an object, and not to list it.
        if response.status() != StatusCode::OK {
            drop(response);
            return Ok(self.forward(request, Side::Both).await);
        }
        let list = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
        let cached = Cached::decode(&list.to_bytes(), revision)?;
        rule.count_effect();
        if self.info.verb == Verb::Watch {
            return Ok(Outcome::StaleWatch(cached, rule));
        }
        let response = cached.get(&self.info).unwrap_or_else(|status| status_response(&status));
        let record = record::response(&self.info, &response);
        Ok(Outcome::Complete(response, record, Side::Client))
    }

    /// Forwards the request and applies the rules that act on a successful response.
    async fn forward(&self, mut request: Request<Bytes>, side: Side) -> Outcome {
        if self.info.verb == Verb::Watch {
            request.headers_mut().remove(ACCEPT_ENCODING);
        }
        let (parts, body) = match self.connection.upstream.send(request.map(Full::new)).await {
            Ok(response) if self.info.verb == Verb::Watch && response.status() == StatusCode::OK => {
                return Outcome::Watch(response);
            }
            Ok(response) => response.into_parts(),
            Err(error) => return Outcome::Failed(error, side),
        };
        let response = match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => Response::from_parts(parts, body.to_bytes()),
            Err(error) => return Outcome::Failed(io::Error::other(error), side),
        };
        let record = record::response(&self.info, &response);
        if !record.0.is_success() || side != Side::Both {
            return Outcome::Complete(response, record, side);
        }
        self.note_lease(&record.0);
        let after_effect =
            |action| matches!(action, Action::TimeoutAfterEffect | Action::ResetAfterEffect | Action::HangAfterEffect);
        let Some(rule) = self.select(after_effect) else { return Outcome::Complete(response, record, side) };
        self.record(record.clone(), Side::Server);
        rule.count_effect();
        match rule.action() {
            Action::HangAfterEffect => {
                rule.ended().await;
                if rule.is_discarded() { self.time_out() } else { Outcome::Complete(response, record, Side::Client) }
            }
            Action::ResetAfterEffect => {
                self.connection.closed.cancel();
                Outcome::Failed(io::Error::other("connection closed after the effect (injected)"), Side::Client)
            }
            _ => self.time_out(),
        }
    }

    fn note_lease(&self, response: &history::Response) {
        let (Some(claims), Some(lease)) = (self.claims_lease, &response.object) else { return };
        let route = &self.connection.route;
        let mut holders = lock(&route.shared.holders);
        let last = holders.entry(lease.name.clone()).or_default();
        // Responses can overtake each other; a holder's renewal is believed in any case, as revisions restart at a restore.
        if lease.rv >= last.0 || claims {
            *last = (lease.rv, claims.then(|| route.client.clone()));
        }
    }
}
