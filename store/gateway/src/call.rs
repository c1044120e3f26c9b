//! One call through the gateway, whether it came by HTTP or by WebSocket: JSON objects in, JSON objects out.

use std::convert::Infallible;

use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use tokio::sync::mpsc;

use crate::error::{Code, Error};
use crate::grpc::{self, Responses};
use crate::split::Objects;
use crate::{Gateway, json, paths};

/// What the client gets. The first message decides the status, so a stream has no reply before it.
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    /// The whole body, or the first line of a stream; empty for a stream without messages.
    pub(crate) first: Bytes,
    /// The further lines of a stream.
    pub(crate) rest: Option<BoxStream<'static, Bytes>>,
}

impl Reply {
    fn succeeded(first: Bytes, rest: Option<BoxStream<'static, Bytes>>) -> Reply {
        let mut headers = HeaderMap::new();
        headers.insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc"));
        Reply { status: StatusCode::OK, headers, first, rest }
    }

    pub(crate) fn failed(error: &Error) -> Reply {
        let mut headers = HeaderMap::new();
        if error.code == Code::UNAUTHENTICATED
            && let Ok(challenge) = HeaderValue::from_bytes(error.message.as_bytes())
        {
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        Reply { status: error.code.http(), headers, first: error.body(), rest: None }
    }
}

/// Calls the method at the path of `head`.
pub(crate) async fn call(gateway: &Gateway, head: Parts, requests: Objects) -> Reply {
    let reply = match paths::method(head.uri.path()) {
        None => Err(Error::new(Code::NOT_FOUND, "Not Found")),
        Some(method) if method.is_server_streaming() => streaming(gateway, &method, head, requests).await,
        Some(method) => unary(gateway, &method, head, requests).await,
    };
    reply.unwrap_or_else(|error| Reply::failed(&error))
}

async fn unary(gateway: &Gateway, method: &MethodDescriptor, head: Parts, requests: Objects) -> Result<Reply, Error> {
    let request = single_request(method, requests).await?;
    let mut responses = grpc::start(&gateway.services, method, head, request).await?;
    let response = responses.next().await?.ok_or_else(|| Error::new(Code::INTERNAL, "the call had no response"))?;
    // Dropped before its status, the call would count as cancelled.
    responses.next().await?;
    let json = json::print(method.output(), response).await?;
    Ok(Reply::succeeded(responses.end_with(json), None))
}

async fn single_request(method: &MethodDescriptor, requests: Objects) -> Result<Body, Error> {
    let message = json::parse(method.input(), requests.single().await?).await?;
    Ok(grpc::frame(&message)?.into())
}

async fn streaming(
    gateway: &Gateway,
    method: &MethodDescriptor,
    head: Parts,
    requests: Objects,
) -> Result<Reply, Error> {
    let (report, rejected) = mpsc::channel(1);
    let requests = if method.is_client_streaming() {
        request_stream(method.input(), requests, report)
    } else {
        single_request(method, requests).await?
    };
    let responses = grpc::start(&gateway.services, method, head, requests).await?;
    let outlives_requests = method.name() == "Watch";
    let mut lines = Lines { responses, kind: method.output(), rejected, outlives_requests };
    Ok(match lines.next().await {
        Ok(Some(first)) => Reply::succeeded(first, Some(lines.into_stream())),
        Ok(None) => Reply::succeeded(Bytes::new(), Some(futures::stream::empty().boxed())),
        Err(error) => {
            Reply { first: error.line(), rest: Some(futures::stream::empty().boxed()), ..Reply::failed(&error) }
        }
    })
}

/// The body of a call with many requests. A malformed one ends it, and its error goes to `report`.
fn request_stream(kind: MessageDescriptor, requests: Objects, report: mpsc::Sender<Error>) -> Body {
    let frames = futures::stream::unfold((kind, requests, report), |(kind, mut requests, report)| async move {
        match next_frame(&kind, &mut requests).await {
            Ok(frame) => Some((frame?, (kind, requests, report))),
            Err(error) => {
                // Fails only if the client is gone.
                report.try_send(error).ok();
                None
            }
        }
    });
    Body::from_stream(frames.fuse().map(Ok::<_, Infallible>))
}

async fn next_frame(kind: &MessageDescriptor, requests: &mut Objects) -> Result<Option<Bytes>, Error> {
    let Some(object) = requests.next().await? else { return Ok(None) };
    grpc::frame(&json::parse(kind.clone(), object).await?).map(Some)
}

/// The responses of a streaming call, a line each.
struct Lines {
    responses: Responses,
    kind: MessageDescriptor,
    /// Why a request was rejected.
    rejected: mpsc::Receiver<Error>,
    /// The call goes on after its last request, so a rejection cannot wait for the call's end.
    outlives_requests: bool,
}

impl Lines {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let response = tokio::select! {
            biased;
            Some(error) = self.rejected.recv(), if self.outlives_requests => return Err(error),
            response = self.responses.next() => response?,
        };
        let Some(response) = response else { return self.rejected.try_recv().map_or(Ok(None), Err) };
        let json = json::print(self.kind.clone(), response).await?;
        // One piece, so one HTTP chunk: some clients parse each chunk on its own.
        Ok(Some([b"{\"result\":", json.as_ref(), b"}\n"].concat().into()))
    }

    fn into_stream(self) -> BoxStream<'static, Bytes> {
        let lines = futures::stream::unfold(Some(self), |lines| async move {
            let mut lines = lines?;
            match lines.next().await {
                Ok(line) => Some((line?, Some(lines))),
                Err(error) => Some((error.line(), None)),
            }
        });
        lines.fuse().boxed()
    }
}
