//! Flags of a single member: listeners, limits, storage and logging.

use std::time::{Duration, Instant};

use fairlead_chaos_tests::page::Page;
use fairlead_etcd_client::{Error, Update, kv, pb};
use fairlead_test_support::wait::{PATIENCE, eventually};

use super::Seen;
use crate::node::{Node, READY, ports};
use crate::wire::{GOAWAY, Http2, PING, get};

fn fails_with<T>(result: Result<T, Error>, message: &str) -> bool {
    result.is_err_and(|error| error.message().contains(message))
}

pub(super) async fn listeners(seen: &mut Seen) {
    const HANDLING_SECONDS: &str = "grpc_server_handling_seconds";
    let [http, metrics] = ports();
    let shared = format!("--listen-metrics-urls=http://127.0.0.1:{metrics} --host-whitelist=good.test,127.0.0.1");
    let mut node = Node::new("http", &format!("{shared} --listen-client-http-urls=http://127.0.0.1:{http}"));
    node.add("--socket-reuse-port --socket-reuse-address --metrics=extensive");
    node.start().await;
    seen.check(&node, "listen-client-urls", node.client().put(kv::put("k", "v")).await.is_ok());
    seen.check(&node, "listen-peer-urls", get(node.peer_port, "other.test", "/version") == Some(200));
    let statuses = [http, node.client_port].map(|port| get(port, "good.test", "/version"));
    seen.check(&node, "listen-client-http-urls", statuses == [Some(200), Some(404)]);
    let statuses = ["/metrics", "/version"].map(|path| get(metrics, "other.test", path));
    seen.check(&node, "listen-metrics-urls", statuses == [Some(200), Some(404)]);

    let mut second = Node::new("http", &shared);
    let is_taken = second.fails_with("").await.contains("Address already in use");
    second.add("--socket-reuse-port");
    second.start().await;
    seen.check(&second, "socket-reuse-port", is_taken);
    for port in [http, second.client_port] {
        let statuses = ["good.test:2379", "other.test"].map(|host| get(port, host, "/version"));
        seen.check(&node, "host-whitelist", statuses == [Some(200), Some(421)]);
    }
    let extensive = Page::of(&format!("http://127.0.0.1:{http}")).await.unwrap().sum(HANDLING_SECONDS);
    seen.check(&node, "metrics", extensive >= 1.0 && second.metrics().await.kind(HANDLING_SECONDS).is_none());

    // The member closed the connections above, so they linger in TIME_WAIT on its ports.
    drop(second);
    node.args.retain(|arg| arg != "--socket-reuse-port" && !arg.starts_with("--listen-metrics-urls"));
    node.start().await;
    seen.check(&node, "socket-reuse-address", get(http, "good.test", "/version") == Some(200));
}

pub(super) async fn limits(seen: &mut Seen) {
    let mut node = Node::new("http", "--max-txn-ops=2 --max-request-bytes=10000 --quota-backend-bytes=200000");
    node.add("--max-concurrent-streams=7 --grpc-keepalive-min-time=1h --watch-progress-notify-interval=100ms");
    node.start().await;
    let client = node.client();
    let read = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(kv::key("k"))) };
    let txn = |operations| client.txn(pb::TxnRequest { success: vec![read.clone(); operations], ..Default::default() });
    seen.check(&node, "max-txn-ops", txn(2).await.is_ok() && fails_with(txn(3).await, "too many operations"));
    let put = |bytes| client.put(kv::put("k", vec![0; bytes]));
    seen.check(&node, "max-request-bytes", put(9_000).await.is_ok() && fails_with(put(11_000).await, "too large"));

    let mut watch = client.watch(kv::watch_key("idle").with_progress());
    let update = tokio::time::timeout(PATIENCE, watch.next()).await;
    seen.check(&node, "watch-progress-notify-interval", matches!(update, Ok(Ok(Update::Progress { .. }))));
    drop(watch);

    for _ in 0..30 {
        if put(9_000).await.is_err() {
            break;
        }
    }
    seen.check(&node, "quota-backend-bytes", fails_with(put(9_000).await, "database space exceeded"));

    let (mut as_client, mut as_peer) = (Http2::open(node.client_port), Http2::open(node.peer_port));
    let streams = (as_client.streams_max, as_peer.streams_max);
    seen.check(&node, "max-concurrent-streams", streams == (Some(7), None));
    for _ in 0..3 {
        for connection in [&mut as_client, &mut as_peer] {
            connection.send(PING, &[0; 8]);
            connection.receive(PING).unwrap();
        }
    }
    as_client.send(PING, &[0; 8]);
    as_peer.send(PING, &[0; 8]);
    let is_closed = as_client.receive(GOAWAY).is_some_and(|payload| payload.ends_with(b"too_many_pings"));
    seen.check(&node, "grpc-keepalive-min-time", is_closed && as_peer.receive(PING).is_some());
}

pub(super) async fn keepalive(seen: &mut Seen) {
    let mut node = Node::new("http", "--grpc-keepalive-interval=1s --grpc-keepalive-timeout=100ms");
    node.start().await;
    let mut connection = Http2::open(node.client_port);
    seen.check(&node, "grpc-keepalive-interval", connection.receive(PING).is_some());
    let pinged = Instant::now();
    let is_closed = connection.receive(GOAWAY).is_some();
    seen.check(&node, "grpc-keepalive-timeout", is_closed && pinged.elapsed() < Duration::from_secs(19));
}

pub(super) async fn storage(seen: &mut Seen) {
    let mut node = Node::new("http", "--data-dir=data --wal-dir=wal --unsafe-no-fsync --log-segment-bytes=64KiB");
    node.add("--snapshot-count=50 --snapshot-catchup-entries=10");
    node.start().await;
    let segments = || {
        let paths = std::fs::read_dir(node.path("wal")).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect::<Vec<_>>()
    };
    seen.check(&node, "data-dir", node.path("data/member").is_dir() && !node.path("default.etcd").exists());
    let first = segments();
    seen.check(&node, "wal-dir", first.len() == 1 && !node.path("data/member/log").exists());
    seen.check(&node, "log-segment-bytes", first[0].metadata().unwrap().len() == 64 << 10);
    seen.check(&node, "unsafe-no-fsync", node.logs(&["probed the disk of the raft log", "\"fsync\":false"]).await);
    let client = node.client();
    for _ in 0..400 {
        client.put(kv::put("k", vec![0; 1_000])).await.unwrap();
    }
    seen.check(&node, "snapshot-count", node.logs(&["saved snapshot"]).await);
    seen.check(&node, "snapshot-catchup-entries", eventually(async || !first[0].exists()).await);
}

pub(super) async fn compaction(seen: &mut Seen) {
    let mut node = Node::new("http", "--compaction-batch-limit=2 --compaction-sleep-interval=100ms");
    node.start().await;
    let client = node.client();
    for _ in 0..20 {
        client.put(kv::put("k", "v")).await.unwrap();
    }
    let begun = Instant::now();
    client.compact(pb::CompactionRequest { revision: 21, physical: true }).await.unwrap();
    seen.check(&node, "compaction-sleep-interval", begun.elapsed() >= Duration::from_millis(500));
    let steps = node.metrics().await.sum("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds");
    seen.check(&node, "compaction-batch-limit", steps >= 5.0);

    // The revision mode first compacts after five minutes; here it only shows in how the retention is read.
    let mut node = Node::new("http", "--auto-compaction-retention=200ms --auto-compaction-mode=revision");
    node.start().await;
    let counts_revisions = node.log().contains("as many revisions as it has nanoseconds");
    let mut node = Node::new("http", "--auto-compaction-retention=200ms --auto-compaction-mode=periodic");
    node.start().await;
    let client = node.client();
    for _ in 0..2 {
        client.put(kv::put("k", "v")).await.unwrap();
    }
    let old = pb::RangeRequest { revision: 2, ..kv::key("k") };
    let is_compacted = eventually(async || fails_with(client.range(old.clone()).await, "compacted")).await;
    seen.check(&node, "auto-compaction-retention auto-compaction-mode", is_compacted && counts_revisions);
}

pub(super) async fn logging(seen: &mut Seen) {
    let mut node = Node::new("http", "--logger=zap --log-level=warn --log-format=console");
    node.add("--warning-apply-duration=1ns --warning-unary-request-duration=1ns");
    seen.check(&node, "logger", node.fails_with("--logger=other").await.contains("unknown logger"));
    node.spawn().await;
    let client = node.client();
    assert!(eventually(async || client.put(kv::put("k", "secret")).await.is_ok()).await);
    client.status().await.unwrap();
    for method in ["/etcdserverpb.KV/Put", "/etcdserverpb.Maintenance/Status"] {
        let is_logged = node.logs(&["request stats", "time spent", "127.0.0.1:", method]).await;
        seen.check(&node, "warning-unary-request-duration", is_logged);
    }
    seen.check(&node, "warning-apply-duration", node.logs(&["apply request took too long"]).await);
    let log = node.log();
    seen.check(&node, "log-outputs log-format", log.contains("\tWARN\t") && !log.starts_with('{'));
    seen.check(&node, "log-level", !log.contains("\tINFO\t") && !log.contains(READY));
    assert!(!log.contains("secret"), "{log}");
}

pub(super) async fn version(seen: &mut Seen) {
    let node = Node::new("http", "--version");
    let output = crate::fairlead(&["--version"]);
    seen.check(&node, "version", output.status.success() && output.stdout.starts_with(b"etcd Version: "));
}
