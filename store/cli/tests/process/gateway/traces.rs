//! OpenTelemetry traces, received by a mock collector.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::wire::{post, request};
use crate::flags::Seen;
use crate::node::{Node, ports};

fn varint(bytes: &mut &[u8]) -> usize {
    let length = bytes.iter().position(|byte| byte & 0x80 == 0).unwrap() + 1;
    bytes.split_off(..length).unwrap().iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f))
}

/// The strings and messages in a protobuf message that have the field number `number`.
fn fields(mut message: &[u8], number: usize) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let tag = varint(&mut message);
        let length = match tag & 7 {
            0 => message.iter().position(|byte| byte & 0x80 == 0).unwrap() + 1,
            1 => 8,
            2 => varint(&mut message),
            _ => 4,
        };
        found.extend(message.split_off(..length).filter(|_| tag == number << 3 | 2));
    }
    found
}

fn text(message: &[u8], number: usize) -> String {
    String::from_utf8(fields(message, number).concat()).unwrap()
}

/// A span's string attributes and those of its resource, with `name`, `trace`, `parent` and `error`.
type Span = BTreeMap<String, String>;

/// Field numbers: `opentelemetry/proto/trace/v1/trace.proto`.
fn spans_in(export: &[u8]) -> Vec<Span> {
    let attribute = |pair: &[u8]| (text(pair, 1), text(fields(pair, 2)[0], 1));
    let mut spans = Vec::new();
    for batch in fields(export, 1) {
        let resource = fields(fields(batch, 1)[0], 1);
        for span in fields(batch, 2).into_iter().flat_map(|scope| fields(scope, 2)) {
            let hex = |number| fields(span, number).concat().iter().map(|byte| format!("{byte:02x}")).collect();
            let error = text(&fields(span, 15).concat(), 2);
            let own = [("name", text(span, 5)), ("trace", hex(1)), ("parent", hex(4)), ("error", error)];
            let attributes = resource.iter().copied().chain(fields(span, 9)).map(attribute);
            spans.push(attributes.chain(own.map(|(name, value)| (name.to_owned(), value))).collect());
        }
    }
    spans
}

struct Collector {
    spans: Arc<Mutex<Vec<Span>>>,
    _task: AbortOnDropHandle<()>,
}

impl Collector {
    fn serve(listener: TcpListener) -> Collector {
        let spans = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&spans);
        let export = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let received = Arc::clone(&received);
            async move {
                assert_eq!(request.uri().path(), "/opentelemetry.proto.collector.trace.v1.TraceService/Export");
                if let Ok(body) = request.collect().await {
                    received.lock().unwrap().extend(spans_in(&body.to_bytes()[5..]));
                }
                let ok = http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]);
                let body = Full::new(Bytes::from_static(&[0; 5])).with_trailers(std::future::ready(Some(Ok(ok))));
                Ok::<_, Infallible>(http::Response::new(body))
            }
        });
        let task = fairlead_task::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                fairlead_task::spawn(server.serve_connection(TokioIo::new(socket), export.clone()));
            }
        });
        Collector { spans, _task: AbortOnDropHandle::new(task) }
    }

    fn find(&self, name: &str) -> Option<Span> {
        self.spans.lock().unwrap().iter().find(|span| span["name"] == name).cloned()
    }

    async fn span(&self, name: &str) -> Span {
        assert!(eventually(async || self.find(name).is_some()).await, "no span {name}");
        self.find(name).unwrap()
    }
}

/// A member that exports to the returned listener.
async fn traced(args: &str, environment: &[(&str, &str)]) -> (Node, TcpListener) {
    // A reserved port is still free when a test binds it again.
    let [port] = ports();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut node = Node::new("http", "--unsafe-no-fsync --enable-distributed-tracing");
    node.add(&format!("--distributed-tracing-address={address} {args}"));
    let environment = [("OTEL_BSP_SCHEDULE_DELAY", "20")].iter().chain(environment);
    node.environment.extend(environment.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    node.start().await;
    (node, listener)
}

const ALL: &str = "--distributed-tracing-sampling-rate=1000000";
const KEY: &str = r#"{"key":"YQ=="}"#;
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";

pub(super) async fn export(seen: &mut Seen) {
    let names = "--distributed-tracing-service-name=store --distributed-tracing-instance-id=one";
    let (node, listener) = traced(&format!("{ALL} {names}"), &[]).await;
    let (collector, port) = (Collector::serve(listener), node.client_port);
    request(port, "POST /v3/kv/deleterange", &format!("traceparent: 00-{TRACE}-{PARENT}-00\r\n"), KEY);
    node.client().put(kv::put("a", "b")).await.unwrap();
    request(port, "POST /v3/kv/range", "", "{}");
    request(port, "POST /v3/election/leader", "", r#"{"name":"dg=="}"#);
    request(port, "POST /v3/watch", "", r#"{"create_request":{"key":"YQ=="}}"#);

    let put = collector.span("etcdserverpb.KV/Put").await;
    seen.check(&node, "enable-distributed-tracing distributed-tracing-address", put["rpc.system.name"] == "grpc");
    seen.check(&node, "distributed-tracing-service-name", put["service.name"] == "store");
    seen.check(&node, "distributed-tracing-instance-id", put["service.instance.id"] == "one");
    seen.check(&node, "distributed-tracing-sampling-rate", put["parent"].is_empty());
    for (name, code, error) in [
        ("etcdserverpb.KV/Put", "OK", ""),
        ("etcdserverpb.KV/Range", "INVALID_ARGUMENT", ""),
        ("v3electionpb.Election/Leader", "UNKNOWN", "election: no leader"),
        ("etcdserverpb.Watch/Watch", "CANCELLED", ""),
    ] {
        let span = collector.span(name).await;
        let found = ["rpc.method", "rpc.response.status_code", "error", "server.address"].map(|key| span[key].as_str());
        assert_eq!(found, [name, code, error, "127.0.0.1"]);
    }
    assert_eq!(collector.find("etcdserverpb.KV/DeleteRange"), None, "its client decided against sampling");
    assert!(node.fails_with("--distributed-tracing-sampling-rate=1000001").await.contains("from 0 to 1000000"));
}

#[tokio::test]
async fn by_default_only_calls_that_their_client_samples_are_traced() {
    let (node, listener) = traced("", &[]).await;
    let collector = Collector::serve(listener);
    post(node.client_port, "kv/put", KEY);
    request(node.client_port, "POST /v3/kv/txn", "traceparent: nonsense\r\n", "{}");
    request(node.client_port, "POST /v3/kv/range", &format!("traceparent: 00-{TRACE}-{PARENT}-01\r\n"), KEY);
    let span = collector.span("etcdserverpb.KV/Range").await;
    assert_eq!(["trace", "parent", "service.name"].map(|key| span[key].as_str()), [TRACE, PARENT, "etcd"]);
    assert_eq!(collector.spans.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_collector_that_stalls_or_is_down_costs_only_spans() {
    let small_queue = [("OTEL_BSP_MAX_QUEUE_SIZE", "4"), ("OTEL_EXPORTER_OTLP_TIMEOUT", "1000")];
    let (node, stalled) = traced(ALL, &small_queue).await;
    let write = || (0..50).for_each(|_| drop(post(node.client_port, "kv/put", KEY)));
    write();
    assert!(node.logs(&["cannot export traces"]).await, "{}", node.log());
    let address = stalled.local_addr().unwrap();
    drop(stalled);
    write();

    let collector = Collector::serve(TcpListener::bind(address).await.unwrap());
    let has_recovered = eventually(async || {
        post(node.client_port, "kv/range", KEY);
        collector.find("etcdserverpb.KV/Range").is_some()
    });
    assert!(has_recovered.await);
    assert!(collector.spans.lock().unwrap().iter().filter(|span| span["name"] == "etcdserverpb.KV/Put").count() < 100);
}
