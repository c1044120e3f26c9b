//! etcdctl and members that have not joined a quorum since their start.

use std::process::Stdio;

use fairlead_etcd_client::kv;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;

use super::harness::{Server, found};
use crate::flags::Seen;
use crate::node::{Node, PATIENCE, eventually, ports};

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
    let ([serving], mut lone, [absent]) = (found("").await, Server::new("http", "a", ""), ports());
    lone.node.add(&format!("--initial-cluster=a={},b=http://127.0.0.1:{absent}", lone.peer_url));
    lone.spawn().await;
    until_status(&lone.node).await;
    assert_eq!(crate::wire::get(lone.node.client_port, "localhost", "/livez"), Some(200));
    for _ in 0..10 {
        let output = etcdctl(&[&lone.node, &serving.node], "put k v").output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    lone.node.add("--wait-cluster-ready-timeout=100ms");
    lone.spawn().await;
    until_status(&lone.node).await;
    let output = etcdctl(&[&lone.node], "endpoint status").output().await.unwrap();
    seen.check(&lone.node, "wait-cluster-ready-timeout", output.status.success());
}

#[tokio::test]
async fn etcdctl_watch_survives_a_restart_of_all_members() {
    let [mut first, mut second] = found("").await;
    first.node.client().put(kv::put("k", "before")).await.unwrap();
    let mut watch = etcdctl(&[&first.node], "watch k --rev=1").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut until_line = async |wanted: &str| {
        let found = async { while lines.next_line().await.unwrap().expect("the watch goes on") != wanted {} };
        tokio::time::timeout(PATIENCE, found).await.unwrap();
    };
    until_line("before").await;
    second.kill().await;
    first.spawn().await;
    until_status(&first.node).await;
    // etcdctl has dialled again by then.
    assert!(first.node.logs(&["failed to publish the local member"]).await);
    second.spawn().await;
    first.node.client().put(kv::put("k", "after")).await.unwrap();
    until_line("after").await;
}
