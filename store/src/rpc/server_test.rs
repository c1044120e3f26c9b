//! The router as a client meets it: over gRPC's own framing, in process.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use http::header;
use http_body_util::BodyExt;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use prost::Message;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tonic::{Code, Status};
use tower::ServiceExt;

use super::*;
use crate::rpc::testing::{context, context_with};
use crate::server::http::client::routes;

const SECOND: Duration = Duration::from_secs(1);

fn put(value: Vec<u8>) -> pb::PutRequest {
    pb::PutRequest { key: "k".into(), value: value.into(), ..Default::default() }
}

fn with(name: &'static str, value: &'static [u8]) -> tonic::Request<pb::RangeRequest> {
    let mut headers = http::HeaderMap::new();
    headers.insert(name, http::HeaderValue::from_bytes(value).unwrap());
    let metadata = tonic::metadata::MetadataMap::from_headers(headers);
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    tonic::Request::from_parts(metadata, tonic::Extensions::default(), range)
}

fn refused(status: &Status) -> (Code, &str) {
    (status.code(), status.message())
}

async fn page(router: Router, request: Request<Body>) -> (StatusCode, String) {
    let response = router.oneshot(request).await.unwrap();
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn a_client_puts_and_reads_and_its_calls_are_counted() {
    let (ctx, _) = context();
    let mut kv = KvClient::new(routes(&ctx));
    kv.put(put(b"v".to_vec())).await.unwrap();
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(kv.range(range).await.unwrap().into_inner().kvs[0].value, "v");
    kv.put(pb::PutRequest::default()).await.unwrap_err();
    let stream = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut stream = kv.range_stream(stream).await.unwrap().into_inner();
    while stream.message().await.unwrap().is_some() {}
    let at = |path: &str| ctx.metrics.grpc.at(path).unwrap().clone();
    let put = at("/etcdserverpb.KV/Put");
    assert_eq!((put.started.get(), put.received.get(), put.sent.get()), (2, 2, 1));
    assert_eq!((put.handled(Code::Ok).get(), put.handled(Code::InvalidArgument).get()), (1, 1));
    assert_eq!(put.handling.get_sample_count(), 2);
    let stream = at("/etcdserverpb.KV/RangeStream");
    assert_eq!((stream.started.get(), stream.sent.get(), stream.handled(Code::Ok).get()), (1, 1, 1));
    assert!(ctx.metrics.network.client_grpc_received_bytes_total.get() > 20);
    assert!(ctx.metrics.network.client_grpc_sent_bytes_total.get() > 20);
    let unary = ctx.metrics.server.client_requests_total.with_label_values(&["unary", "unknown"]);
    assert_eq!(unary.get(), 3);
}

#[tokio::test]
async fn a_message_above_the_receive_limit_is_refused_with_the_text_of_gos_library() {
    let (ctx, single) = context_with(|parts| parts.limits.request_bytes_max = 100);
    let mut kv = KvClient::new(routes(&ctx));
    let limit = ctx.limits.receive_bytes_max();
    let large = kv.put(put(vec![b'v'; limit])).await.unwrap_err();
    let text = format!("grpc: received message larger than max ({} vs. {limit})", limit + 7);
    assert_eq!(refused(&large), (Code::ResourceExhausted, text.as_str()));
    let below = kv.put(put(vec![b'v'; limit - 100])).await.unwrap_err();
    assert_eq!(refused(&below), (Code::InvalidArgument, "etcdserver: request is too large"));
    assert_eq!(single.proposed(), 0);
    assert_eq!(ctx.metrics.grpc.at("/etcdserverpb.KV/Put").unwrap().handled(Code::ResourceExhausted).get(), 1);
}

#[tokio::test]
async fn a_message_of_five_megabytes_passes_where_the_limit_allows() {
    let (ctx, _) = context_with(|parts| parts.limits.request_bytes_max = 6 << 20);
    KvClient::new(routes(&ctx)).put(put(vec![b'v'; 5 << 20])).await.unwrap();
}

#[tokio::test]
async fn a_client_that_needs_a_leader_is_refused_without_one() {
    let (ctx, single) = context();
    let mut kv = KvClient::new(routes(&ctx));
    kv.range(with("hasleader", b"true")).await.unwrap();
    single.set_status(|status| status.leader = None);
    let status = kv.range(with("hasleader", b"true")).await.unwrap_err();
    assert_eq!(refused(&status), (Code::Unavailable, "etcdserver: no leader"));
    kv.range(with("hasleader", b"false")).await.unwrap();
    kv.range(with("other", b"true")).await.unwrap();
}

#[tokio::test]
async fn client_versions_are_counted_and_must_be_text() {
    let (ctx, _) = context();
    let mut kv = KvClient::new(routes(&ctx));
    kv.range(with("client-api-version", b"3.7")).await.unwrap();
    let status = kv.range(with("client-api-version", b"\xff")).await.unwrap_err();
    assert_eq!(refused(&status), (Code::InvalidArgument, "etcdserver: invalid client api version"));
    assert_eq!(ctx.metrics.server.client_requests_total.with_label_values(&["unary", "3.7"]).get(), 1);
}

#[tokio::test]
async fn a_learner_serves_status_and_serializable_reads() {
    let (ctx, single) = context();
    single.set_status(|status| status.learner = true);
    let mut kv = KvClient::new(routes(&ctx));
    let text = (Code::FailedPrecondition, "etcdserver: rpc not supported for learner");
    assert_eq!(refused(&kv.put(put(b"v".to_vec())).await.unwrap_err()), text);
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(refused(&kv.range(range.clone()).await.unwrap_err()), text);
    kv.range(pb::RangeRequest { serializable: true, ..range }).await.unwrap();
    MaintenanceClient::new(routes(&ctx)).status(pb::StatusRequest {}).await.unwrap();
}

#[tokio::test]
async fn what_is_not_served_is_refused_in_the_language_it_was_asked_in() {
    let (ctx, _) = context();
    let grpc =
        |path: &str| Request::post(path).header(header::CONTENT_TYPE, "application/grpc").body(Body::empty()).unwrap();
    for (path, text) in [
        ("/etcdserverpb.KV/Nothing", "unknown method Nothing for service etcdserverpb.KV"),
        ("/nobody.Nothing/Call", "unknown service nobody.Nothing"),
    ] {
        let response = routes(&ctx).oneshot(grpc(path)).await.unwrap();
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(refused(&status), (Code::Unimplemented, text));
    }
    let get = |path: &str| Request::get(path).body(Body::empty()).unwrap();
    for path in ["/nothing", "/etcdserverpb.KV/Range"] {
        assert_eq!(page(routes(&ctx), get(path)).await, (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()));
    }
}

#[tokio::test]
async fn a_call_that_its_client_gives_up_is_counted_as_canceled() {
    let (ctx, _) = context();
    let mut kv = KvClient::new(routes(&ctx));
    for at in 0..30u8 {
        kv.put(pb::PutRequest { key: vec![b'k', at].into(), ..Default::default() }).await.unwrap();
    }
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut stream = kv.range_stream(all).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    drop(stream);
    let method = ctx.metrics.grpc.at("/etcdserverpb.KV/RangeStream").unwrap();
    assert_eq!((method.handled(Code::Cancelled).get(), method.handled(Code::Ok).get()), (1, 0));
}

fn until<T>(time: Duration, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(time);
    request
}

#[tokio::test(start_paused = true)]
async fn a_call_is_given_up_at_its_clients_deadline() {
    let (ctx, single) = context();
    let mut kv = KvClient::new(routes(&ctx));
    kv.put(until(SECOND, put(b"v".to_vec()))).await.unwrap();
    single.stalled.store(true, Ordering::SeqCst);
    let begun = Instant::now();
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let late = kv.put(until(SECOND, put(b"v".to_vec()))).await.unwrap_err();
    assert_eq!((refused(&late), begun.elapsed()), ((Code::DeadlineExceeded, "context deadline exceeded"), SECOND));
    let late = kv.range(until(SECOND, range.clone())).await.unwrap_err();
    assert_eq!((refused(&late), begun.elapsed()), ((Code::DeadlineExceeded, "context deadline exceeded"), 2 * SECOND));
    kv.range(until(SECOND, pb::RangeRequest { serializable: true, ..range })).await.unwrap();
    let put = ctx.metrics.grpc.at("/etcdserverpb.KV/Put").unwrap();
    assert_eq!((put.handled(Code::DeadlineExceeded).get(), put.handled(Code::Cancelled).get()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_at_its_clients_deadline() {
    let (ctx, _) = context();
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::once(create).chain(tokio_stream::pending());
    let begun = Instant::now();
    let mut watch = WatchClient::new(routes(&ctx)).watch(until(SECOND, requests)).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    assert_eq!(ctx.hub.stats().watchers, 1);
    let late = watch.message().await.unwrap_err();
    assert_eq!((refused(&late), begun.elapsed()), ((Code::DeadlineExceeded, "context deadline exceeded"), SECOND));
    assert_eq!(ctx.hub.stats().watchers, 0, "its watchers are gone");
    assert_eq!(ctx.metrics.grpc.at("/etcdserverpb.Watch/Watch").unwrap().handled(Code::DeadlineExceeded).get(), 1);
}

/// A gRPC message with its prefix.
fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

fn gzipped(message: &impl Message) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut encoder, &message.encode_to_vec()).unwrap();
    framed(1, &encoder.finish().unwrap())
}

/// Sends `body` in pieces of three bytes with `grpc-encoding: gzip`; returns the response's status and messages.
async fn call_gzip(ctx: &Context, path: &str, body: &[u8]) -> (Status, bytes::Bytes) {
    let pieces: Vec<_> = body.chunks(3).map(|piece| Ok::<_, Infallible>(piece.to_vec())).collect();
    let request = Request::post(path).header(header::CONTENT_TYPE, "application/grpc").header("grpc-encoding", "gzip");
    let request = request.body(Body::from_stream(tokio_stream::iter(pieces))).unwrap();
    let (head, body) = routes(ctx).oneshot(request).await.unwrap().into_parts();
    let body = body.collect().await.unwrap();
    (Status::from_header_map(body.trailers().unwrap_or(&head.headers)).unwrap(), body.to_bytes())
}

#[tokio::test]
async fn gzip_requests_are_served() {
    let (ctx, _) = context();
    let (status, _) = call_gzip(&ctx, "/etcdserverpb.KV/Put", &gzipped(&put(vec![b'v'; 5000]))).await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    assert_eq!(KvClient::new(routes(&ctx)).range(range).await.unwrap().into_inner().kvs[0].value, vec![b'v'; 5000]);

    // A stream may mix compressed and plain messages.
    let keep_alive = pb::LeaseKeepAliveRequest { id: 7 };
    let body = [gzipped(&keep_alive), framed(0, &keep_alive.encode_to_vec()), gzipped(&keep_alive)];
    let (status, responses) = call_gzip(&ctx, "/etcdserverpb.Lease/LeaseKeepAlive", &body.concat()).await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    let response = pb::LeaseKeepAliveResponse::decode(&responses[5..responses.len() / 3]).unwrap();
    assert_eq!((response.id, responses.to_vec()), (7, framed(0, &response.encode_to_vec()).repeat(3)));
}

#[tokio::test]
async fn gzip_request_that_is_too_large_or_damaged_is_rejected() {
    let (ctx, single) = context_with(|parts| parts.limits.request_bytes_max = 100);
    let limit = ctx.limits.receive_bytes_max();
    let whole = gzipped(&put(b"v".to_vec()));
    for (body, code, text) in [
        (gzipped(&put(vec![0; limit])), Code::ResourceExhausted, "after decompression larger than max"),
        (gzipped(&put(vec![0; 1000])), Code::InvalidArgument, "request is too large"),
        (vec![1, 0xff, 0xff, 0xff, 0xff], Code::ResourceExhausted, "received message larger than max"),
        (framed(1, b"this is not gzip"), Code::Internal, "failed to decompress"),
        (framed(1, &whole[5..whole.len() - 4]), Code::Internal, "failed to decompress"),
        (whole[..whole.len() - 1].to_vec(), Code::Internal, "unexpected EOF"),
    ] {
        let (status, _) = call_gzip(&ctx, "/etcdserverpb.KV/Put", &body).await;
        assert!(status.code() == code && status.message().contains(text), "{text}: {status}");
    }
    assert_eq!(single.proposed(), 0);
}

#[tokio::test(start_paused = true)]
async fn deadline_does_not_truncate_a_message() {
    let (ctx, _) = context();
    for at in 0..10 {
        let large = pb::PutRequest { key: vec![b'k', at].into(), ..put(vec![b'v'; 100_000]) };
        KvClient::new(routes(&ctx)).put(large).await.unwrap();
    }
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let request = Request::post("/etcdserverpb.KV/Range").header(header::CONTENT_TYPE, "application/grpc");
    let request = request.header("grpc-timeout", "1S").body(Body::from(framed(0, &all.encode_to_vec()))).unwrap();
    let mut body = routes(&ctx).oneshot(request).await.unwrap().into_body();
    let first = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert!(first.len() < 1_000_000, "the message comes in several pieces");
    tokio::time::advance(2 * SECOND).await;
    let message = [first, body.collect().await.unwrap().to_bytes()].concat();
    assert_eq!(message, framed(0, &message[5..]));
    assert_eq!(pb::RangeResponse::decode(&message[5..]).unwrap().kvs.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_requires_a_leader_waits_for_as_long_as_a_handover_takes() {
    use crate::rpc::leaderless::{LEADER_WAIT_MAX, LeaderWait};

    for (handover, elected, waited) in [(9, 4, 4), (3, 9, 3)] {
        let leader = tokio::sync::watch::Sender::new(None);
        let (calls, start) = (LeaderWait::new(leader.subscribe()), tokio::time::Instant::now());
        let call = async {
            calls.wait(|| start.elapsed() < LEADER_WAIT_MAX * handover).await;
            start.elapsed()
        };
        let election = async {
            tokio::time::sleep(LEADER_WAIT_MAX * elected).await;
            leader.send_replace(Some(crate::raft::MemberId(2)));
        };
        assert_eq!(tokio::join!(call, election).0, LEADER_WAIT_MAX * waited);
    }
}
