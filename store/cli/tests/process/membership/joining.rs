//! etcdctl and members that have not joined a quorum since their start.

use std::process::Stdio;

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::{PATIENCE, eventually};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::harness::{found, named};
use crate::flags::Seen;
use crate::node::{Node, ports};

fn etcdctl(nodes: &[&Node], args: &str) -> Command {
    let endpoints: Vec<_> = nodes.iter().map(|node| format!("127.0.0.1:{}", node.client_port)).collect();
    let mut command = Command::new("etcdctl");
    command.args(["--endpoints", &endpoints.join(","), "--dial-timeout=60s", "--command-timeout=60s"]);
    command.args(args.split(' ')).kill_on_drop(true);
    command
}

async fn until_status(node: &Node) {
    assert!(eventually(async || node.client().status().await.is_ok()).await, "{}", node.log());
}

pub(super) async fn without_a_quorum(seen: &mut Seen) {
    let ([serving], mut lone, [absent]) = (found("").await, named("http", "a", ""), ports());
    lone.add(&format!("--initial-cluster=a={},b=http://127.0.0.1:{absent}", lone.peer_url));
    lone.launch().await;
    until_status(&lone).await;
    assert_eq!(crate::wire::get(lone.client_port, "localhost", "/livez"), Some(200));
    for _ in 0..10 {
        let output = etcdctl(&[&lone, &serving], "put k v").output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    lone.add("--wait-cluster-ready-timeout=100ms");
    lone.launch().await;
    until_status(&lone).await;
    let output = etcdctl(&[&lone], "endpoint status").output().await.unwrap();
    seen.check(&lone, "wait-cluster-ready-timeout", output.status.success());
}

#[tokio::test]
async fn etcdctl_watch_survives_a_restart_of_all_members() {
    let [mut first, mut second] = found("").await;
    first.client().put(kv::put("k", "before")).await.unwrap();
    let mut watch = etcdctl(&[&first], "watch k --rev=1").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut until_line = async |wanted: &str| {
        let found = async { while lines.next_line().await.unwrap().expect("the watch goes on") != wanted {} };
        tokio::time::timeout(PATIENCE, found).await.unwrap();
    };
    until_line("before").await;
    second.kill().await;
    first.launch().await;
    until_status(&first).await;
    // etcdctl has dialled again by then.
    assert!(first.logs(&["failed to publish the local member"]).await);
    second.launch().await;
    first.client().put(kv::put("k", "after")).await.unwrap();
    until_line("after").await;
}
