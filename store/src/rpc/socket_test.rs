//! Bursts of requests on client streams over a socket, with one DATA frame for each request, as Go's gRPC sends them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use prost::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::Context;
use super::testing::context;
use crate::base::config::{Config, Url};
use crate::base::net::{self, Listener, Options};
use crate::server::http::client::routes;

const REQUESTS: usize = 20_000;
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Opens a stream: `:method POST`, `:scheme http`, `:path` and `content-type`, by HPACK's static table.
fn headers(stream: u32, path: &str) -> Vec<u8> {
    let length = u8::try_from(path.len()).unwrap();
    let block = [&[0x83, 0x86, 0x04, length], path.as_bytes(), &[0x0f, 0x10, 16], b"application/grpc"].concat();
    frame(HEADERS, END_HEADERS, stream, &block)
}

fn data(stream: u32, message: &impl Message) -> Vec<u8> {
    let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
    frame(DATA, 0, stream, &[&[0][..], &length, &message.encode_to_vec()].concat())
}

/// Reads a frame and returns its type and payload. Panics if the server ends a stream or the connection.
async fn read_frame(socket: &mut BufReader<TcpStream>) -> (u8, Vec<u8>) {
    let mut header = [0; 9];
    socket.read_exact(&mut header).await.unwrap();
    let mut payload = vec![0; u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize];
    socket.read_exact(&mut payload).await.unwrap();
    assert!(!matches!(header[3], GOAWAY | RST_STREAM), "frame {}: {}", header[3], payload.escape_ascii());
    (header[3], payload)
}

/// Opens a stream to `path` for each of `streams` and sends `REQUESTS` copies of `request` on each, interleaved, before it
/// lets the server send any response. Returns when as many responses have been sent.
async fn burst(ctx: &Context, path: &str, streams: &[u32], request: &impl Message) {
    burst_then(ctx, path, streams, request, CancellationToken::new()).await;
}

/// Like [`burst`], and cancels `received` once the server's connection has read all requests, or has failed.
async fn burst_then(ctx: &Context, path: &str, streams: &[u32], request: &impl Message, received: CancellationToken) {
    let received = received.drop_guard();
    let listener = Listener::bind("--listen-client-urls", &[Url::localhost(0)], false).unwrap();
    let mut socket = BufReader::new(TcpStream::connect(listener.tcp_addresses()[0]).await.unwrap());
    let metrics = net::Metrics::new(&prometheus::Registry::new()).unwrap();
    let options = Options::new("client", &Config::default(), None, metrics);
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    fairlead_task::spawn(net::serve(listener, routes(ctx), options, stop));

    let stream_window = |bytes: u32| frame(SETTINGS, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat());
    let exchange = async {
        socket.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &stream_window(0)].concat()).await.unwrap();
        while read_frame(&mut socket).await.0 != WINDOW_UPDATE {}
        let mut bytes = frame(SETTINGS, 1, 0, &[]);
        bytes.extend(streams.iter().flat_map(|stream| headers(*stream, path)));
        bytes.extend(streams.iter().flat_map(|stream| data(*stream, request)).collect::<Vec<_>>().repeat(REQUESTS));
        bytes.extend(frame(PING, 0, 0, &[0; 8]));
        socket.write_all(&bytes).await.unwrap();
        while read_frame(&mut socket).await.0 != PING {}
        drop(received);

        let open = [stream_window(1 << 30), frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes())].concat();
        socket.write_all(&open).await.unwrap();
        let sent = &ctx.metrics.grpc.at(path).unwrap().sent;
        let mut received_bytes = 0;
        while sent.get() < (REQUESTS * streams.len()) as u64
            || received_bytes < ctx.metrics.network.client_grpc_sent_bytes_total.get()
        {
            if let (DATA, payload) = read_frame(&mut socket).await {
                received_bytes += payload.len() as u64;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(120), exchange).await.expect("every request gets its response");
}

#[tokio::test]
async fn burst_of_keep_alives_on_one_stream_is_answered() {
    burst(&context().0, KEEP_ALIVE, &[1], &pb::LeaseKeepAliveRequest { id: 7 }).await;
}

#[tokio::test]
async fn interleaved_bursts_on_two_watch_streams_are_answered() {
    // Each is rejected with one response, which keeps the test cheap.
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision: -1, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    burst(&context().0, WATCH, &[1, 3], &request).await;
}

#[test]
fn interleaved_bursts_are_answered_although_the_tasks_that_read_them_do_not_run() {
    const THREAD: &str = "delayed-reader";
    let (received, was_reached) = (CancellationToken::new(), Arc::new(AtomicBool::new(false)));
    let (until, reached) = (received.clone(), Arc::clone(&was_reached));
    let delay = move || {
        // Other tests of this process pass the failpoint too.
        if std::thread::current().name() == Some(THREAD) {
            reached.store(true, Ordering::SeqCst);
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(until.cancelled()));
        }
    };
    fail::cfg_callback("beforeReadRequestBody", delay).unwrap();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(4).thread_name(THREAD).enable_all().build().unwrap().block_on(async {
        burst_then(&context().0, KEEP_ALIVE, &[1, 3], &pb::LeaseKeepAliveRequest { id: 7 }, received).await;
    });
    fail::remove("beforeReadRequestBody");
    assert!(was_reached.load(Ordering::SeqCst));
}
