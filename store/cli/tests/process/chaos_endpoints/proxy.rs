//! A gRPC proxy in front of a store, which breaks one thing. The break starts after the first Watch, which ends the preflight.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fairlead_proto::etcd::etcdserverpb::WatchResponse;
use futures::StreamExt as _;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, BodyStream, Empty, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

type Body = UnsyncBoxBody<Bytes, hyper::Error>;

/// Protobuf field numbers in etcd's `rpc.proto`.
const RANGE_REVISION: u64 = 4;
const RANGE_SERIALIZABLE: u64 = 7;
const WATCH_CREATED: u64 = 3;
const WATCH_CANCELED: u64 = 4;
const WATCH_EVENTS: u64 = 11;
/// The field `TTL` of a LeaseGrantRequest with the value 3600. The last occurrence of a field counts.
const TTL_OF_AN_HOUR: [u8; 3] = [0x08, 0x90, 0x1c];
/// A flag and a length precede each gRPC message.
const HEADER_BYTES: usize = 5;
/// Of one watch. The proxy stops reading beyond this.
const HELD_MESSAGES_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum How {
    Errors,
    Silence,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Break {
    Nothing,
    /// Every request of a kind, by its name in the run's table.
    Requests(&'static str, How),
    Events(How),
    LateEvents(Duration),
    /// Progress notifications are dropped.
    Progress,
    /// One lease in so many gets a TTL of an hour.
    LongLeases(u64),
    /// Events lack `prev_kv`.
    PrevKv,
    /// Events lack the key's lease.
    EventLease,
    /// One event in twenty cancels its watch as compacted.
    FalseCompaction,
}

struct State {
    broken: Break,
    is_active: AtomicBool,
    grants: AtomicU64,
}

/// Returns the proxy's address. It serves until the handle is dropped.
pub(crate) async fn start(store: &str, broken: Break) -> (String, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, store) = (listener.local_addr().unwrap(), store.trim_start_matches("http://").to_owned());
    let state = Arc::new(State { broken, is_active: AtomicBool::new(false), grants: AtomicU64::new(0) });
    let task = fairlead_task::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let member = TcpStream::connect(&store).await.unwrap();
            client.set_nodelay(true).and(member.set_nodelay(true)).unwrap();
            let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(member)).await.unwrap();
            let state = Arc::clone(&state);
            let service = hyper::service::service_fn(move |request| {
                let (state, sender) = (Arc::clone(&state), sender.clone());
                async move { Ok::<_, Infallible>(forward(&state, sender, request).await.unwrap_or_else(error)) }
            });
            let mut server = Builder::new(TokioExecutor::new());
            server.max_concurrent_streams(None).max_pending_accept_reset_streams(10_000);
            fairlead_task::spawn(connection);
            fairlead_task::spawn(server.serve_connection(TokioIo::new(client), service));
        }
    });
    (address.to_string(), AbortOnDropHandle::new(task))
}

/// `None` stands for an error.
async fn forward(state: &State, mut store: SendRequest<Body>, request: Request<Incoming>) -> Option<Response<Body>> {
    let (mut head, body) = request.into_parts();
    let mut kind = head.uri.path().rsplit('/').next()?.to_owned();
    let is_active = state.is_active.fetch_or(kind == "Watch", Ordering::Relaxed);
    let broken = if is_active { state.broken } else { Break::Nothing };
    let body = match kind.as_str() {
        "Range" | "LeaseGrant" => {
            let mut message = body.collect().await.ok()?.to_bytes().to_vec();
            if kind == "Range" && has_field(&message, RANGE_REVISION) {
                kind += " (at a revision)";
            } else if kind == "Range" && has_field(&message, RANGE_SERIALIZABLE) {
                kind += " (serializable)";
            } else if let (Break::LongLeases(every), "LeaseGrant") = (broken, kind.as_str())
                && state.grants.fetch_add(1, Ordering::Relaxed).is_multiple_of(every)
            {
                message.extend(TTL_OF_AN_HOUR);
                message[HEADER_BYTES - 1] += TTL_OF_AN_HOUR.len() as u8;
                head.headers.remove("content-length");
            }
            Full::from(message).map_err(|never| match never {}).boxed_unsync()
        }
        _ => body.boxed_unsync(),
    };
    match broken {
        Break::Requests(name, How::Errors) if name == kind => return None,
        Break::Requests(name, How::Silence) if name == kind => std::future::pending().await,
        _ => {}
    }
    let response = store.send_request(Request::from_parts(head, body)).await.ok()?;
    Some(response.map(|body| if kind == "Watch" { watch_responses(body, broken) } else { body.boxed_unsync() }))
}

fn status() -> HeaderMap {
    let headers = [("grpc-status", "14"), ("grpc-message", "broken by the proxy")];
    headers.into_iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

fn error() -> Response<Body> {
    let mut response = Response::new(Empty::new().map_err(|never| match never {}).boxed_unsync());
    *response.headers_mut() = status();
    response.headers_mut().insert("content-type", "application/grpc".parse().unwrap());
    response
}

/// Passes on the messages of a watch in their order, each when it is due.
fn watch_responses(body: Incoming, broken: Break) -> Body {
    let (sender, receiver) = mpsc::channel(HELD_MESSAGES_MAX);
    let reader = AbortOnDropHandle::new(fairlead_task::spawn(async move {
        let (mut frames, mut buffer) = (BodyStream::new(body), BytesMut::new());
        while let Some(Ok(frame)) = frames.next().await {
            match frame.into_data() {
                Ok(data) => buffer.extend_from_slice(&data),
                Err(trailers) => drop(sender.send((Instant::now(), trailers)).await),
            }
            while let Some(message) = next_message(&mut buffer) {
                let is_control = has_field(&message, WATCH_CREATED) || has_field(&message, WATCH_CANCELED);
                let due = match broken {
                    _ if is_control => Instant::now(),
                    Break::Events(How::Errors) => {
                        return drop(sender.send((Instant::now(), Frame::trailers(status()))).await);
                    }
                    Break::Events(How::Silence) => continue,
                    Break::Progress if !has_field(&message, WATCH_EVENTS) => continue,
                    Break::LateEvents(delay) => Instant::now() + delay,
                    _ => Instant::now(),
                };
                sender.send((due, Frame::data(falsified(message, broken)))).await.ok();
            }
        }
    }));
    let frames = ReceiverStream::new(receiver).then(move |(due, frame)| {
        let _ends_with_the_stream = &reader;
        async move {
            sleep_until(due).await;
            Ok(frame)
        }
    });
    StreamBody::new(frames).boxed_unsync()
}

fn falsified(message: Bytes, broken: Break) -> Bytes {
    let mut response = WatchResponse::decode(&message[HEADER_BYTES..]).unwrap();
    let revision = response.events.first().and_then(|it| it.kv.as_ref()).map_or(1, |it| it.mod_revision);
    match broken {
        Break::PrevKv => response.events.iter_mut().for_each(|it| it.prev_kv = None),
        Break::EventLease => response.events.iter_mut().flat_map(|it| &mut it.kv).for_each(|it| it.lease = 0),
        Break::FalseCompaction if revision % 20 == 0 => {
            (response.events, response.canceled, response.compact_revision) = (Vec::new(), true, revision + 1);
        }
        _ => return message,
    }
    [&[0][..], &(response.encoded_len() as u32).to_be_bytes(), &response.encode_to_vec()].concat().into()
}

fn next_message(buffer: &mut BytesMut) -> Option<Bytes> {
    let length = HEADER_BYTES + u32::from_be_bytes(buffer.get(1..HEADER_BYTES)?.try_into().unwrap()) as usize;
    (buffer.len() >= length).then(|| buffer.split_to(length).freeze())
}

/// Whether a gRPC message has a field. etcd's messages have only varints and fields with a length.
fn has_field(message: &[u8], number: u64) -> bool {
    let mut rest = &message[HEADER_BYTES..];
    while !rest.is_empty() {
        let (tag, value) = (varint(&mut rest), varint(&mut rest));
        if tag >> 3 == number {
            return true;
        }
        if tag & 7 == 2 {
            rest = &rest[value as usize..];
        }
    }
    false
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let number;
    (number, *bytes) = bytes.split_at(bytes.iter().position(|byte| *byte < 0x80).unwrap() + 1);
    number.iter().rev().fold(0, |value, byte| (value << 7) | u64::from(byte & 0x7f))
}
