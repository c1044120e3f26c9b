//! A span for each gRPC call (`--enable-distributed-tracing`). With tracing off, nothing is wrapped.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use bytes::Bytes;
use fairlead_diagnostics::traces::{Span, Tracer};
use fairlead_task::SpawnBoxed as _;
use http::uri::Authority;
use http::{HeaderMap, Request, header};
use http_body::Frame;

use crate::base::net::Shortcut;
use crate::rpc::Context;

/// Time at shutdown for the last spans to reach the collector.
const FLUSH_TIME_MAX: Duration = Duration::from_millis(300);

/// Adds spans to what serves gRPC, if the member traces.
pub(crate) struct Traces(Option<Tracer>);

impl Traces {
    /// Starts the exporter, which runs until the member stops.
    pub(crate) fn start(ctx: &Context) -> Result<Traces, String> {
        let Some(settings) = &ctx.config.http.tracing else { return Ok(Traces(None)) };
        let ratio = f64::from(settings.samples_per_million) / 1e6;
        let tracer = Tracer::start(&settings.address, &settings.service_name, &settings.instance_id, ratio)?;
        tracing::info!(
            address = settings.address,
            "sampling-rate" = settings.samples_per_million,
            "distributed tracing enabled"
        );
        let (stopping, shutdown) = (tracer.clone(), ctx.shutdown.clone());
        ctx.tasks().spawn_boxed(async move {
            shutdown.cancelled().await;
            // A panic there has been logged.
            fairlead_task::spawn_blocking(move || stopping.stop(FLUSH_TIME_MAX)).await.ok();
        });
        Ok(Traces(Some(tracer)))
    }

    pub(crate) fn router(&self, router: Router) -> Router {
        let Some(tracer) = self.0.clone() else { return router };
        router.layer(from_fn(move |request: Request<Body>, next: Next| {
            let span = begin(&tracer, &request);
            async move { follow(span, next.run(request).await) }
        }))
    }

    pub(crate) fn shortcut(&self, mut shortcut: Shortcut) -> Shortcut {
        let Some(tracer) = self.0.clone() else { return shortcut };
        let inner = shortcut.handler;
        shortcut.handler = Arc::new(move |request, caller| {
            let span = begin(&tracer, &request);
            let response = inner(request, caller);
            Box::pin(async move { Ok(follow(span, response.await?)) })
        });
        shortcut
    }
}

fn begin<B>(tracer: &Tracer, request: &Request<B>) -> Option<Span> {
    let headers = request.headers();
    if !super::is_grpc(headers) {
        return None;
    }
    let mut span =
        tracer.call(request.uri().path().trim_start_matches('/'), |name| headers.get(name)?.to_str().ok())?;
    let host = || Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok();
    if let Some(server) = request.uri().authority().cloned().or_else(host) {
        span.set_server(server.host(), server.port_u16());
    }
    Some(span)
}

/// Ends `span` when the status of `response` is known: in its headers, or else in its trailers.
fn follow(mut span: Option<Span>, response: Response) -> Response {
    finish(&mut span, response.headers());
    if span.is_none() { response } else { response.map(|body| Body::new(Traced { body, span })) }
}

fn finish(span: &mut Option<Span>, headers: &HeaderMap) {
    if span.is_some()
        && let Some(status) = tonic::Status::from_header_map(headers)
        && let Some(span) = span.take()
    {
        span.finish(status.code() as usize, status.message());
    }
}

struct Traced {
    body: Body,
    span: Option<Span>,
}

impl http_body::Body for Traced {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(trailers) = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.trailers_ref()) {
            finish(&mut self.span, trailers);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
