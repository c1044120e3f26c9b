//! Flags of the audit log and the audit webhook.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use serde_json::Value;

use super::harness::{Apiserver, Checks, SETTLE};
use crate::remote::mock::{self, Mock, eventually};

/// Starts an apiserver that writes one event for each request of the user `joe`, before it serves the request.
fn spawn(checks: &Checks, flags: &str) -> Apiserver {
    let rules = "omitStages: [ResponseComplete]\nrules:\n- level: Metadata\n  users: [joe]\n  namespaces:\n";
    checks.write("policy", format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{rules}"));
    checks.spawn(&format!("--audit-policy-file=$/policy {flags}"))
}

async fn cause_events(server: &Apiserver, count: usize) {
    for _ in 0..count {
        assert_ne!(server.get("joe", "/version").await.code, 0);
    }
}

fn logged(checks: &Checks, name: &str) -> Vec<String> {
    fs::read_to_string(checks.path(name)).unwrap().lines().map(str::to_owned).collect()
}

/// The number of events in each batch that the webhook received.
fn batches(webhook: &Mock) -> Vec<usize> {
    let size = |body: &str| serde_json::from_str::<Value>(body).unwrap()["items"].as_array().unwrap().len();
    webhook.calls().iter().map(|call| size(&call.body)).collect()
}

pub(super) async fn audit_file_flags(checks: &Checks) {
    let full = "x".repeat(1 << 20);
    let [expired, surplus] = ["logs/audit-2002-01-01T00-00-00.000.log", "logs/audit-2001-01-01T00-00-00.000.log"];
    fs::create_dir(checks.path("logs")).unwrap();
    for (name, content) in [("logs/audit.log", full.as_str()), (expired, ""), (surplus, "")] {
        checks.write(name, content);
    }
    let three_days_ago = SystemTime::now() - Duration::from_secs(3 * 86_400);
    fs::File::options().write(true).open(checks.path(expired)).unwrap().set_modified(three_days_ago).unwrap();
    let server = spawn(
        checks,
        "--audit-log-path=$/logs/audit.log --audit-log-maxsize=1 --audit-log-maxbackup=2 --audit-log-maxage=1 \
         --audit-log-compress",
    );
    server.get("admin", "/version").await;
    cause_events(&server, 1).await;
    let lines = logged(checks, "logs/audit.log");
    let user = |line: &String| serde_json::from_str::<Value>(line).unwrap_or_default()["user"]["username"].clone();
    checks.equal(
        "audit-policy-file audit-log-path audit-log-maxsize",
        lines.iter().map(user).collect::<Vec<_>>(),
        ["joe"],
    );
    checks.equal("audit-log-maxage", checks.path(expired).exists(), false);
    checks.equal("audit-log-maxbackup", checks.path(surplus).exists(), false);
    let mut files = fs::read_dir(checks.path("logs")).unwrap().map(|entry| entry.unwrap().path());
    checks.equal("audit-log-compress", files.any(|path| path.extension().is_some_and(|each| each == "gz")), true);
    drop(server);

    // A full log that has vanished cannot be rotated, so the event cannot be written.
    checks.write("strict.log", &full);
    let server = spawn(checks, "--audit-log-path=$/strict.log --audit-log-maxsize=1 --audit-log-mode=blocking-strict");
    fs::remove_file(checks.path("strict.log")).unwrap();
    checks.equal("audit-log-mode", server.get("joe", "/version").await.code, 500);
}

pub(super) async fn audit_webhook_flags(checks: &Checks) {
    // Over plain HTTP. With the default backoff, the three failures would take 47 s; the default wait is 30 s.
    let count = AtomicUsize::new(0);
    let webhook = Mock::http(move |_| {
        let status = if count.fetch_add(1, Ordering::SeqCst) < 3 { 500 } else { 200 };
        std::future::ready(http::Response::builder().status(status).body(Bytes::new()).ok())
    })
    .await;
    checks.write_kubeconfig("webhook", &webhook);
    let server = spawn(
        checks,
        "--audit-webhook-config-file=$/webhook --audit-webhook-initial-backoff=10ms --audit-webhook-batch-max-wait=10ms \
         --audit-webhook-batch-throttle-enable=false --audit-webhook-batch-throttle-qps=0.001 \
         --audit-webhook-batch-throttle-burst=1",
    );
    for (flags, calls) in [
        ("audit-webhook-config-file audit-webhook-batch-max-wait audit-webhook-initial-backoff", 4),
        ("audit-webhook-batch-throttle-enable", 5),
    ] {
        cause_events(&server, 1).await;
        checks.that(flags, eventually(async || batches(&webhook) == vec![1; calls]).await, batches(&webhook));
    }
    assert_eq!(webhook.accepted(), 1, "the webhook's connection is reused");
}

/// Starts an apiserver whose log and webhook are both batched, with these `--audit-*-batch-` settings.
async fn batched(checks: &Checks, settings: &[&str]) -> (Apiserver, Mock) {
    let webhook = Mock::https(&checks.ca, async |_| mock::json("{}")).await;
    checks.write_kubeconfig("webhook", &webhook);
    let both = |setting: &&str| format!("--audit-log-batch-{setting} --audit-webhook-batch-{setting}");
    let settings: Vec<String> = settings.iter().map(both).collect();
    let sinks = "--audit-log-path=$/audit.log --audit-log-mode=batch --audit-webhook-config-file=$/webhook";
    (spawn(checks, &format!("{sinks} {}", settings.join(" "))), webhook)
}

pub(super) async fn audit_batch_flags(checks: &Checks) {
    let settings = ["max-size=3", "max-wait=1h", "throttle-enable", "throttle-qps=0.5", "throttle-burst=1"];
    let (server, webhook) = batched(checks, &settings).await;
    cause_events(&server, 2).await;
    tokio::time::sleep(SETTLE).await;
    checks.equal("audit-log-batch-max-wait audit-log-batch-max-size", logged(checks, "audit.log").len(), 0);

    let start = Instant::now();
    cause_events(&server, 4).await;
    let (log, sent) = tokio::join!(
        async { eventually(async || logged(checks, "audit.log").len() == 6).await.then(|| start.elapsed()) },
        async { eventually(async || batches(&webhook) == [3, 3]).await.then(|| start.elapsed()) },
    );
    let interval = Some(Duration::from_secs(2));
    checks.that("audit-log-batch-max-size audit-log-batch-throttle-qps", log >= interval, log);
    checks.that("audit-webhook-batch-max-size audit-webhook-batch-throttle-qps", sent >= interval, sent);
}

pub(super) async fn audit_overflow_flags(checks: &Checks) {
    let settings = ["max-size=1", "throttle-enable", "throttle-qps=0.02", "throttle-burst=2", "buffer-size=2"];
    let (server, webhook) = batched(checks, &settings).await;
    // Two events pass at once, one waits for its turn, two fill the buffer, and the rest are lost.
    let start = Instant::now();
    cause_events(&server, 10).await;
    let delivered = || (logged(checks, "audit.log").len(), batches(&webhook).len());
    eventually(async || delivered().0 >= 2 && delivered().1 >= 2).await;
    tokio::time::sleep(SETTLE).await;
    let (log, sent) = delivered();
    // One more passes every 50 s.
    let expected = 2..=2 + usize::try_from(start.elapsed().as_secs() / 50).unwrap();
    checks.that("audit-log-batch-throttle-enable audit-log-batch-throttle-burst", expected.contains(&log), log);
    checks.that("audit-webhook-batch-throttle-burst", expected.contains(&sent), sent);
    let metrics = server.get("admin", "/metrics").await.text;
    for (flag, plugin) in [("audit-log-batch-buffer-size", "log"), ("audit-webhook-batch-buffer-size", "webhook")] {
        let name = format!("apiserver_audit_error_total{{plugin=\"{plugin}\"}} ");
        let lost = metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<u32>().ok());
        checks.that(flag, lost > Some(0), lost);
    }
}
