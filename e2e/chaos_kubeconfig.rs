//! `fairlead chaos run listwatch --kubeconfig` on clusters that the tests start, whose own proxy makes them misbehave.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod balancer;
mod broken;
mod healthy;

use std::path::Path;

use fairlead_plane_history::Header;
use fairlead_plane_run::parts::listen;
use fairlead_plane_run::{Cluster, Layout, Options, Target, check_file};
use fairlead_test_support::endpoints::{HOLD, Run};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::PROGRAM;

async fn start() -> (Cluster, TempDir) {
    start_on(&Target::ours(Path::new(PROGRAM)).unwrap()).await
}

async fn start_on(target: &Target) -> (Cluster, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let controller_flags = vec!["--leader-elect=false".to_owned()];
    let layout = Layout {
        members: 1,
        apiservers: 1,
        controllers: 1,
        schedulers: 0,
        nodes: 0,
        controller_flags,
        ..Layout::default()
    };
    let [history, ledgers] = ["cluster.plane.jsonl", "ledgers"].map(|name| directory.path().join(name));
    let options = Options { history, ledgers, ..Options::default() };
    (Cluster::start(&layout, target, &options, Header::new("test", 1)).await.unwrap(), directory)
}

fn run(kubeconfig: &Path, faults: Option<&str>, flags: &[&str]) -> Run {
    Run::of(&["listwatch", "--kubeconfig", kubeconfig.to_str().unwrap()], faults, flags)
}

/// Waits until the history has this many more lines with all these texts.
async fn records(run: &mut Run, texts: &[&str], count: usize) {
    let found =
        |run: &Run| run.saved("partial").lines().filter(|line| texts.iter().all(|it| line.contains(it))).count();
    let goal = found(run) + count;
    run.until(|run| found(run) >= goal).await;
}

async fn assert_clean(cluster: Cluster) {
    cluster.revision().await.unwrap();
    assert_eq!(cluster.objects().keys().find(|key| key.to_string().contains("fairlead-chaos-")), None);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn cluster_passes_across_a_restart_and_beside_a_run_that_is_interrupted() {
    let (cluster, _directory) = start().await;
    let kubeconfig = cluster.kubeconfig("user").await.unwrap();
    let endless = "faults: [{name: a, start: 'echo >started', end: 'echo yes >ended', after: 1s, for: 10m}]";
    let (mut held, mut other) = (run(&kubeconfig, Some(HOLD), &[]), run(&kubeconfig, Some(endless), &["--rate=20"]));
    other.until(|run| !run.read("started").is_empty()).await;
    kill_process(Pid::from_raw(other.process.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    other.finish(130, &["removed the run's namespace"]).await;
    assert_eq!(other.read("ended"), "yes\n");

    records(&mut held, &["modified"], 10).await;
    cluster.kill("apiserver-1").await.unwrap();
    held.until(|run| run.read("output").contains("writes have stopped")).await;
    cluster.start_component("apiserver-1").await.unwrap();
    held.finish(0, &["the leader is", "writes resumed after a gap", "not checked:", "I-13 no-crash"]).await;
    broken::assert_table_has_each_kind(&held);
    assert_eq!([held.again("check").await, held.again("replay").await], [0, 4]);
    let (summary, history) = (serde_json::from_str::<Value>(&held.saved("json")).unwrap(), held.saved("jsonl"));
    assert!(history.contains("kube-root-ca.crt"), "no other client has written to the namespace");
    // Two thirds of the default rate, and a burst.
    assert!(
        history.matches(r#"{"request""#).count() as u64 <= summary["duration_ms"].as_u64().unwrap() * 34 / 1_000 + 10
    );
    assert_clean(cluster).await;
}

#[tokio::test]
async fn false_410_and_lost_events_are_violations() {
    let (cluster, _directory) = start().await;
    let (expiring, losing) =
        (cluster.kubeconfig("expiring").await.unwrap(), cluster.kubeconfig("losing").await.unwrap());
    let inject = |client, action: Value, every: u32| {
        let rule = json!({ "client": client, "action": action, "every": every, "skip": 0, "events": ["modified"] });
        cluster.proxy().inject(serde_json::from_value(rule).unwrap())
    };
    let rules = [inject("expiring", json!({ "error-event": "gone" }), 3), inject("losing", json!("drop-events"), 5)];
    let (mut expiring, mut losing) = (run(&expiring, Some(HOLD), &["--rate=150"]), run(&losing, Some(HOLD), &[]));
    records(&mut expiring, &["watcher-", "exact"], 1).await;
    records(&mut losing, &["modified"], 60).await;
    drop(rules);
    // A cache that has lost an object's last event would make the run wait for its whole recovery timeout.
    kill_process(Pid::from_raw(losing.process.id().unwrap().cast_signed()).unwrap(), Signal::INT).unwrap();
    tokio::join!(expiring.finish(1, &[]), losing.finish(1, &["watch-complete"]));
    // The run's own watches have expired too, and lists have found every change that they missed.
    let report = check_file(&expiring.path("jsonl").unwrap()).unwrap().report;
    assert_eq!(report.violated(), ["expiry-is-true"], "{}", report.text());
    assert_clean(cluster).await;
}

#[tokio::test]
async fn missing_rights_and_wrong_flags_are_named_before_any_load() {
    let (cluster, _directory) = start().await;
    let (pki, guest) = (cluster.pki(), cluster.pki().client("guest", None).unwrap());
    let address = listen(cluster.proxy(), pki, &Layout::default(), "guest", &guest).await.unwrap();
    let kubeconfig = pki.kubeconfig("guest", &guest, address).unwrap();
    run(&kubeconfig, None, &[]).finish(4, &["create, get, delete namespaces;", "update, patch leases"]).await;
    for (flag, text) in [
        ("election", "only for `run listwatch`"),
        ("--context=other", "no context"),
        ("--prefix=a", "cannot be used with"),
        ("--rate=1", "--rate must be"),
        ("--seeds=2", "takes no"),
    ] {
        run(&kubeconfig, None, &[flag]).finish(2, &[text]).await;
    }
    run(&kubeconfig, Some("faults: [{name: a, start: ':', target: leader}]"), &[])
        .finish(2, &["needs --endpoints"])
        .await;
    run(Path::new("missing"), None, &[]).finish(2, &["cannot read missing"]).await;
    Run::of(&["listwatch"], None, &["--rate=50"]).finish(2, &["need --endpoints or --kubeconfig"]).await;
    assert_clean(cluster).await;
}
