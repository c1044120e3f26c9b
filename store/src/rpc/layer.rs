//! What holds for every call: its series, the client's metadata, authorization by method, and what a learner serves.
//!
//! Promises: a call ends at its client's deadline at the latest; a call is counted as started once and as handled once, also when its client gives it up (Canceled) and when
//! it is refused here; the refusals come before any service sees the call.
//! Source: etcd `server/etcdserver/api/v3rpc/interceptor.go`; go-grpc-prometheus.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, RwLock};
use std::task::{Poll, ready};

use axum::body::Body;
use axum::response::IntoResponse;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, Request, Response, StatusCode, header};
use prometheus::IntCounter;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::Context;
use super::authorize::{self, Gate};
use super::body::{Answered, Asked, code_in};
use super::sharing::Held;
use super::status::{DEADLINE_EXCEEDED, INVALID_CLIENT_API_VERSION, NO_LEADER, NOT_SUPPORTED_FOR_LEARNER};
use super::{deadline, gzip, joining, spliced};
use crate::base::metrics::{Method, MethodMetrics, Shape};
use crate::base::net::{Connection, Remote};

// A name that is given as text is parsed at each lookup.
static CLIENT_VERSION: HeaderName = HeaderName::from_static("client-api-version");
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");

/// Client versions that are counted by name; those of more clients are counted together.
const CLIENT_VERSIONS_MAX: usize = 64;

/// Methods that a learner serves; of Range only serializable ones, which `kv` checks.
const SERVED_BY_LEARNERS: [&str; 8] = [
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.KV/Range",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/etcdserverpb.Auth/AuthStatus",
    "/fairlead.usage.v1.Usage/Flows",
];

/// Wraps the gRPC services.
#[derive(Clone)]
pub(super) struct CallLayer {
    ctx: Context,
    versions: Arc<Versions>,
}

impl CallLayer {
    pub(super) fn new(ctx: Context) -> CallLayer {
        CallLayer { ctx, versions: Arc::default() }
    }
}

impl<S> Layer<S> for CallLayer {
    type Service = Calls<S>;

    fn layer(&self, inner: S) -> Calls<S> {
        Calls { inner, layer: self.clone() }
    }
}

/// The wrapped services.
#[derive(Clone)]
pub(super) struct Calls<S> {
    inner: S,
    layer: CallLayer,
}

impl<S> Service<Request<Body>> for Calls<S>
where
    S: Service<Request<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Response: IntoResponse,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Result<(), Infallible>> {
        ready!(self.inner.poll_ready(cx))?;
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let remote = request.extensions().get::<Connection>().map(|connection| connection.remote);
        self.layer.serve(&mut self.inner, request, remote)
    }
}

impl CallLayer {
    /// Serves one call with `inner`. `remote` is `None` for a call that did not come over a socket.
    pub(super) fn serve<S>(
        &self,
        inner: &mut S,
        request: Request<Body>,
        remote: Option<Remote>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>>
    where
        S: Service<Request<Body>, Error = Infallible> + Clone + Send + 'static,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        let deadline = deadline::given(request.headers()).map(|time| Instant::now() + time);
        let is_held = self.is_held(&request);
        if !is_held && !self.lacks_leader(request.headers()) {
            return self.serve_now(inner, request, remote, deadline);
        }
        let (layer, mut inner, accepted) = (self.clone(), inner.clone(), self.ctx.stopping().calls.token());
        Box::pin(async move {
            let _accepted = accepted;
            match layer.released_by(is_held, deadline).await {
                Ok(()) => layer.serve_now(&mut inner, request, remote, deadline).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }

    /// Whether the call waits for the member to join. A learner may have been promoted while it was down.
    fn is_held(&self, request: &Request<Body>) -> bool {
        let (path, headers) = (request.uri().path(), request.headers());
        self.ctx.hold().is_on()
            && is_grpc(headers)
            && (!joining::is_local(path)
                || needs_leader(headers)
                || (self.ctx.consensus.status().learner && !SERVED_BY_LEARNERS.contains(&path)))
    }

    fn lacks_leader(&self, headers: &HeaderMap) -> bool {
        needs_leader(headers) && self.ctx.consensus.status().leader.is_none()
    }

    /// Waits for the member to join if the call `is_held`, and otherwise for a leader.
    async fn released_by(&self, is_held: bool, deadline: Option<Instant>) -> Result<(), Status> {
        let released = async {
            if is_held {
                return self.ctx.joined().await;
            }
            self.ctx.leader_wait().wait(|| self.ctx.consensus.is_handing_over()).await;
            Ok(())
        };
        match deadline {
            None => released.await,
            Some(at) => tokio::time::timeout_at(at, released).await.map_err(|_| DEADLINE_EXCEEDED)?,
        }
    }

    fn serve_now<S>(
        &self,
        inner: &mut S,
        request: Request<Body>,
        remote: Option<Remote>,
        deadline: Option<Instant>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>>
    where
        S: Service<Request<Body>, Error = Infallible>,
        S::Response: IntoResponse,
        S::Future: Send + 'static,
    {
        let ctx = &self.ctx;
        if !is_grpc(request.headers()) {
            return Box::pin(async { Ok((StatusCode::NOT_FOUND, "404 page not found\n").into_response()) });
        }
        let Some(method) = ctx.metrics.grpc.at(request.uri().path()) else {
            let refused = unknown_method(request.uri().path());
            return Box::pin(async move { Ok(refused) });
        };
        let mut call = Call::begin(ctx, method, remote);
        if let Err(status) = self.check(method, &request) {
            call.end(status.code());
            return Box::pin(async move { Ok(status.into_http()) });
        }
        let gate = Gate::of(ctx, authorize::rule(method.method.service, method.method.name), &request);
        let receive_bytes_max = ctx.limits.receive_bytes_max();
        let mut asked = request.map(|body| Body::new(Asked::new(body, call.counters.clone(), receive_bytes_max)));
        if gzip::take_encoding(asked.headers_mut()) {
            asked = asked.map(|body| Body::new(gzip::Decompressed::new(body, receive_bytes_max)));
        }
        let answer = inner.call(asked);
        Box::pin(async move {
            // A service does nothing before its future is polled.
            let answer = async {
                if let Some(gate) = gate
                    && let Err(status) = Box::pin(gate.pass()).await
                {
                    return Ok(status.into_http());
                }
                answer.await.map(IntoResponse::into_response)
            };
            let answer = match deadline {
                None => answer.await,
                Some(at) => match tokio::time::timeout_at(at, answer).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        call.end(DEADLINE_EXCEEDED.code);
                        return Ok(Status::from(DEADLINE_EXCEEDED).into_http());
                    }
                },
            };
            let response = spliced::restore(answer?);
            // The gateway keeps the extensions for as long as its own form of the response.
            call.unsent = response.extensions().get().cloned();
            match code_in(response.headers()) {
                Some(code) => {
                    call.end(code);
                    Ok(response)
                }
                None => {
                    call.handler_returned(Code::Ok);
                    Ok(response.map(|body| Body::new(Answered::new(body, call, deadline))))
                }
            }
        })
    }

    fn check(&self, method: &MethodMetrics, request: &Request<Body>) -> Result<(), Status> {
        let status = self.ctx.consensus.status();
        if status.learner && !SERVED_BY_LEARNERS.contains(&request.uri().path()) {
            return Err(NOT_SUPPORTED_FOR_LEARNER.into());
        }
        let headers = request.headers();
        let version = headers.get(&CLIENT_VERSION).map_or(Ok("unknown"), |value| {
            std::str::from_utf8(value.as_bytes()).map_err(|_| Status::from(INVALID_CLIENT_API_VERSION))
        })?;
        let kind = if method.method.shape == Shape::Unary { "unary" } else { "stream" };
        self.versions.count(&self.ctx, kind, version);
        if needs_leader(headers) && status.leader.is_none() {
            return Err(NO_LEADER.into());
        }
        self.ctx
            .require_progress()
            .or_else(|status| if super::fitness::needs_apply(request.uri().path()) { Err(status) } else { Ok(()) })
    }
}

/// Counters by client version, so that a client cannot make series without bound.
#[derive(Default)]
struct Versions {
    counters: RwLock<Vec<(&'static str, String, IntCounter)>>,
}

impl Versions {
    fn count(&self, ctx: &Context, kind: &'static str, version: &str) {
        let is_wanted =
            |(of_kind, of_version, _): &&(&str, String, IntCounter)| *of_kind == kind && of_version == version;
        if let Some((.., counter)) = self.counters.read().expect("no holder of the lock panics").iter().find(is_wanted)
        {
            return counter.inc();
        }
        let mut counters = self.counters.write().expect("no holder of the lock panics");
        let label = if counters.len() < CLIENT_VERSIONS_MAX { version } else { "other" };
        let counter = ctx.metrics.server.client_requests_total.with_label_values(&[kind, label]);
        counter.inc();
        if counters.len() < CLIENT_VERSIONS_MAX {
            counters.push((kind, version.to_owned(), counter));
        }
    }
}

/// The handles that a call's bodies count in.
#[derive(Clone)]
pub(super) struct Counters {
    method: Arc<MethodMetrics>,
    ctx: Context,
}

impl Counters {
    pub(super) fn received(&self, messages: u64, bytes: usize) {
        self.method.received.inc_by(messages);
        self.ctx.metrics.network.client_grpc_received_bytes_total.inc_by(bytes as u64);
    }

    pub(super) fn sent(&self, messages: u64, bytes: usize) {
        self.method.sent.inc_by(messages);
        self.ctx.metrics.network.client_grpc_sent_bytes_total.inc_by(bytes as u64);
    }
}

/// A call in progress. Dropped without an end, its client gave it up.
pub(super) struct Call {
    pub(super) counters: Counters,
    remote: Option<Remote>,
    begun: std::time::Instant,
    in_handler: bool,
    ended: bool,
    /// Counts a large response until its body is dropped.
    unsent: Option<Arc<Held>>,
    /// A planned stop waits for it.
    _accepted: Option<TaskTrackerToken>,
}

impl Call {
    fn begin(ctx: &Context, method: &Arc<MethodMetrics>, remote: Option<Remote>) -> Call {
        method.started.inc();
        let counters = Counters { method: method.clone(), ctx: ctx.clone() };
        let accepted = (method.method.shape != Shape::BidiStream).then(|| ctx.stopping().calls.token());
        Call {
            counters,
            remote,
            begun: std::time::Instant::now(),
            in_handler: true,
            ended: false,
            unsent: None,
            _accepted: accepted,
        }
    }

    /// Logs a unary call whose handler was slow, once. The time that the client takes to read the response is left out.
    fn handler_returned(&mut self, code: Code) {
        let Method { service, name, shape } = self.counters.method.method;
        if !std::mem::take(&mut self.in_handler) || shape != Shape::Unary {
            return;
        }
        let spent = self.begun.elapsed();
        if spent > self.counters.ctx.limits.slow_request {
            tracing::warn!(
                "time spent" = ?spent,
                remote = self.remote.map(tracing::field::display),
                "response type" = %format_args!("/{service}/{name}"),
                ?code,
                "request stats"
            );
        }
    }

    /// Counts the end; a second one is none.
    pub(super) fn end(&mut self, code: Code) {
        if !std::mem::replace(&mut self.ended, true) {
            self.handler_returned(code);
            self.counters.method.handled(code).inc();
            self.counters.method.handling.observe(self.begun.elapsed().as_secs_f64());
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end(Code::Cancelled);
    }
}

fn needs_leader(headers: &HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value == "true")
}

/// Whether a request claims to be gRPC.
pub(super) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// What Go's gRPC library says of a path that is not served.
pub(super) fn unknown_method(path: &str) -> Response<Body> {
    let (service, method) = path.trim_start_matches('/').rsplit_once('/').unwrap_or((path, ""));
    let known = crate::base::metrics::METHODS.iter().any(|known| known.service == service);
    let text = if known {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    };
    Status::unimplemented(text).into_http()
}
