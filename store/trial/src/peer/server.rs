//! The peer listener's routes.
//!
//! Guarantees: the statuses are those of [`Rejection`], 200 and 204. None is 403 or 410, at which an etcd member believes that
//! it was removed, and exits. `/members/hashkv` is not found, like every other route, so etcd's corruption check skips the trial.
//! Every request that has a body has a time limit, because etcd has none.

use std::convert::Infallible;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Body;
use fairlead_store::base::config::Config;
use fairlead_store::base::net::{self, Listener, tls};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::transfer::Transfers;
use super::{CLUSTER_ID, RAFT_TO, SERVER_VERSION, is_of_cluster};
use crate::cluster::Version;
use crate::follower::Inbox;
use crate::shared::Shared;
use crate::wire::{MESSAGE_BYTES_MAX, Message};

const CONNECTIONS_MAX: usize = 256;
/// Posted messages that are read at once. A member posts up to four, and only while it has no stream to the trial.
const POSTS_MAX: usize = 4;
const POST_TIMEOUT: Duration = Duration::from_secs(5);
/// Responses that wait for one member. Further ones are dropped.
const STREAM_MESSAGES_MAX: usize = 4_096;
/// etcd closes a stream that is silent for 5 s.
const LINK_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Why a request fails.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rejection {
    NotFound,
    OtherCluster,
    OtherMember,
    Malformed,
    Unavailable,
}

impl Rejection {
    /// etcd matches the texts of status 412.
    fn response(self) -> Response<Body> {
        let (status, text) = match self {
            Rejection::NotFound => (StatusCode::NOT_FOUND, "not found\n"),
            Rejection::OtherCluster => (StatusCode::PRECONDITION_FAILED, "cluster ID mismatch\n"),
            Rejection::OtherMember => (StatusCode::PRECONDITION_FAILED, "to field mismatch\n"),
            Rejection::Malformed => (StatusCode::BAD_REQUEST, "error reading raft message\n"),
            Rejection::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "unavailable\n"),
        };
        with_status(status, text.into())
    }
}

fn with_status(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}

/// The routes of a member.
#[derive(Debug)]
pub(crate) struct Routes {
    shared: Arc<Shared>,
    inbox: Inbox,
    posts: Semaphore,
    transfers: Transfers,
    /// Another cluster has this URL among its members. `/version` does not say who asks, and could lower that one's version.
    has_stranger: AtomicBool,
}

/// What the listener serves.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// It has only `/raft/probing` until the member has its ID.
    pub(crate) routes: OnceLock<Routes>,
    is_called: AtomicBool,
}

impl Slot {
    /// Whether some member of etcd has dialled this URL while it had no routes.
    pub(crate) fn is_called(&self) -> bool {
        self.is_called.load(Relaxed)
    }
}

/// Serves until the future is dropped.
pub(crate) fn serve(
    listener: Listener,
    tls: Option<tls::Server>,
    slot: Arc<Slot>,
) -> std::io::Result<impl Future<Output = ()>> {
    let metrics = net::Metrics::new(&Default::default()).map_err(std::io::Error::other)?;
    let mut options = net::Options::new("peer", &Config::default(), tls, metrics);
    (options.limits.connections_max, options.limits.concurrent_streams_max) = (CONNECTIONS_MAX, 16);
    let router = axum::Router::new().fallback(move |request: Request<Body>| {
        let slot = Arc::clone(&slot);
        let is_early = slot.routes.get().is_none() && request.uri().path().starts_with("/raft/stream/");
        slot.is_called.fetch_or(is_early, Relaxed);
        async move { respond(slot.routes.get(), request).await }
    });
    Ok(net::serve(listener, router, options, CancellationToken::new()))
}

async fn respond(routes: Option<&Routes>, request: Request<Body>) -> Response<Body> {
    if request.uri().path() == "/raft/probing" {
        return Response::new(
            serde_json::json!({"OK": true, "Now": jiff::Timestamp::now().to_string()}).to_string().into(),
        );
    }
    let Some(routes) = routes else { return Rejection::Unavailable.response() };
    let mut response = routes.route(request).await.unwrap_or_else(Rejection::response);
    let version = routes.shared.lock().record.version;
    // etcd panics at a version that it cannot parse, so this one is never copied from a peer's text.
    for (name, value) in [(CLUSTER_ID, format!("{:x}", routes.shared.cluster)), (SERVER_VERSION, version.to_string())] {
        response
            .headers_mut()
            .extend(HeaderValue::try_from(value).ok().map(|value| (http::HeaderName::from_static(name), value)));
    }
    response
}

impl Routes {
    pub(crate) fn new(shared: Arc<Shared>, inbox: Inbox) -> Routes {
        let (transfers, has_stranger) = Default::default();
        Routes { shared, inbox, posts: Semaphore::new(POSTS_MAX), transfers, has_stranger }
    }

    async fn route(&self, request: Request<Body>) -> Result<Response<Body>, Rejection> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        if path == "/version" && !self.has_stranger.load(Relaxed) {
            return Ok(Response::new(self.versions().into()));
        }
        let Some(route) = path.strip_prefix("/raft") else { return Err(Rejection::NotFound) };
        if !is_of_cluster(&head.headers, self.shared.cluster) {
            self.has_stranger.store(true, Relaxed);
            return Err(Rejection::OtherCluster);
        }
        match (&head.method, route) {
            (&Method::POST, "") => {
                timeout(POST_TIMEOUT, self.post(body)).await.map_err(|_| Rejection::Unavailable)??
            }
            (&Method::POST, "/snapshot") => self.transfers.receive(&self.shared, &self.inbox, body).await?,
            (&Method::GET, _) => return self.stream(route, head.headers.get(RAFT_TO)),
            _ => return Err(Rejection::NotFound),
        }
        Ok(with_status(StatusCode::NO_CONTENT, Body::empty()))
    }

    /// The cluster version is the lowest of the members' versions, so the newest one's changes nothing.
    fn versions(&self) -> String {
        let inner = self.shared.lock();
        let cluster = inner.cluster_version.as_deref().and_then(Version::parse).map(|it| it.to_string());
        let cluster = cluster.as_deref().unwrap_or("not_decided");
        serde_json::json!({"etcdserver": inner.record.version.to_string(), "etcdcluster": cluster}).to_string()
    }

    async fn post(&self, body: Body) -> Result<(), Rejection> {
        let _permit = self.posts.acquire().await.map_err(|_| Rejection::Unavailable)?;
        let bytes = Limited::new(body, MESSAGE_BYTES_MAX).collect().await.map_err(|_| Rejection::Malformed)?;
        let message = Message::parse(bytes.to_bytes()).map_err(|_| Rejection::Malformed)?;
        if !self.shared.is_peer(message.from) {
            return Err(Rejection::NotFound);
        }
        self.inbox.deliver(message, None).await;
        Ok(())
    }

    /// A member's new stream ends its previous one. On `msgapp` only a leader sends more than heartbeats.
    fn stream(&self, route: &str, to: Option<&HeaderValue>) -> Result<Response<Body>, Rejection> {
        let (kind, from) = route.rsplit_once('/').ok_or(Rejection::NotFound)?;
        let from =
            u64::from_str_radix(from, 16).ok().filter(|id| self.shared.is_peer(*id)).ok_or(Rejection::NotFound)?;
        if to.is_none_or(|to| *to != format!("{:x}", self.shared.id)) {
            return Err(Rejection::OtherMember);
        }
        let (sender, receiver) = mpsc::channel(STREAM_MESSAGES_MAX);
        let (heartbeat, unused) = match kind {
            "/stream/msgapp" => (Bytes::from_static(&[0]), Some(sender)),
            "/stream/message" => {
                self.shared.lock().streams.insert(from, sender);
                (Message::link_heartbeat().frame(), None)
            }
            _ => return Err(Rejection::NotFound),
        };
        let frames =
            futures::stream::unfold((receiver, heartbeat, unused), |(mut receiver, heartbeat, unused)| async {
                let frame = timeout(LINK_HEARTBEAT_INTERVAL, receiver.recv())
                    .await
                    .unwrap_or_else(|_| Some(heartbeat.clone()))?;
                Some((Ok::<_, Infallible>(frame), (receiver, heartbeat, unused)))
            });
        Ok(Response::new(Body::from_stream(frames)))
    }
}

#[cfg(test)]
#[path = "server_test.rs"]
mod tests;
