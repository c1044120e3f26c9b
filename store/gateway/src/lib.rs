//! etcd's JSON gateway: HTTP and WebSocket requests under `/v3`, translated to gRPC calls.
//!
//! ```text
//! request body or WebSocket ─► split into JSON objects ─► protobuf ─► gRPC services, in process
//!        response or chunks ◄──────── one JSON object per message ◄─────────────┘
//! ```
//! Guarantees: a request is bounded in size and depth; a stream is read only as fast as its client reads; a client that
//! disconnects cancels its call. Authentication, validation and metrics are those of the gRPC services.

mod call;
mod error;
mod grpc;
mod json;
mod paths;
mod split;
mod websocket;

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderValue, Method, StatusCode, header};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::call::Reply;
use crate::error::{Code, Error};
use crate::split::Objects;

/// How much larger than its protobuf form a JSON request may be: base64, field names and indentation.
const JSON_OVERHEAD: usize = 4;

/// WebSocket connections at once. They leave the listener's own count when they are upgraded.
const WEBSOCKETS_MAX: usize = 4096;

/// The gateway in front of one member's gRPC services.
pub struct Gateway {
    services: Router,
    json_bytes_max: usize,
    websockets: Arc<Semaphore>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Gateway {
    /// A gateway to `services`, which accept messages of up to `message_bytes_max`. WebSocket connections run in `tasks`
    /// and are closed at `shutdown`.
    #[must_use]
    pub fn new(services: Router, message_bytes_max: usize, tasks: TaskTracker, shutdown: CancellationToken) -> Gateway {
        let json_bytes_max = message_bytes_max.saturating_mul(JSON_OVERHEAD);
        Gateway { services, json_bytes_max, websockets: Arc::new(Semaphore::new(WEBSOCKETS_MAX)), tasks, shutdown }
    }

    /// The routes under `/v3` and `/v3beta`.
    pub fn into_router(self) -> Router {
        let mut router = Router::new();
        for prefix in ["/v3/", "/v3beta/"] {
            router = router.route(prefix, any(serve)).route(&format!("{prefix}{{*path}}"), any(serve));
        }
        let redirect = || async { (StatusCode::MOVED_PERMANENTLY, [(header::LOCATION, "/v3/")]) };
        router.route("/v3", any(redirect)).with_state(Arc::new(self))
    }
}

async fn serve(State(gateway): State<Arc<Gateway>>, request: Request) -> Response {
    if websocket::is_requested(request.headers()) {
        return websocket::accept(gateway, request).unwrap_or_else(|error| respond(Reply::failed(&error)));
    }
    let (head, body) = request.into_parts();
    if head.method != Method::POST && paths::method(head.uri.path()).is_some() {
        return respond(Reply::failed(&Error::new(Code::UNIMPLEMENTED, "Method Not Allowed")));
    }
    let chunks = body.into_data_stream().map_err(|error| Error::invalid(format!("cannot read the request: {error}")));
    respond(call::call(&gateway, head, Objects::of_body(chunks.boxed(), gateway.json_bytes_max)).await)
}

fn respond(reply: Reply) -> Response {
    let body = match reply.rest {
        None => Body::from(reply.first),
        Some(rest) => {
            let first = futures::stream::iter(Some(reply.first).filter(|first| !first.is_empty()));
            Body::from_stream(first.chain(rest).map(Ok::<_, Infallible>))
        }
    };
    let mut response = (reply.status, reply.headers, body).into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Runs the request parser on arbitrary bytes, for fuzzing. The first byte chooses the path, the second the chunk size.
///
/// # Panics
/// If the result depends on the chunking, or an accepted request changes on its way through JSON and back.
#[cfg(any(test, fuzzing))]
pub fn fuzz(bytes: &[u8]) {
    let [path, chunk, body @ ..] = bytes else { return };
    let objects = split::in_chunks(body, usize::from(*chunk) + 1, 4096);
    assert_eq!(objects, split::in_chunks(body, body.len().max(1), 4096));
    let (path, _) = paths::PATHS[usize::from(*path) % paths::PATHS.len()];
    let input = paths::method(&format!("/v3/{path}")).expect("every path has a method").input();
    for object in objects.into_iter().flatten() {
        let Ok(wire) = json::to_protobuf(&input, &object) else { continue };
        let json = json::from_protobuf(&input, wire.clone()).expect("we encoded this message");
        assert_eq!(json::to_protobuf(&input, &json), Ok(wire));
    }
}

#[cfg(test)]
#[path = "gateway_test.rs"]
mod tests;
