//! A runaway beside a leader on three members, and the commands that name it.

use fairlead_etcd_client::{kv, pb};
use futures::future::join_all;

use super::{cluster, eventually, line_with, run, url};
use crate::node::Node;

const LEASE: &str = "/registry/leases/kube-system/scheduler";

/// Puts from 32 writers until each is refused for lack of space. Returns how many puts were accepted.
async fn run_away(node: &Node, round: usize) -> usize {
    let client = node.client();
    let writer = async |writer| {
        for n in 0.. {
            let put = kv::put(format!("/registry/events/noisy/{round}.{writer}.{n}"), vec![0; 20_000]);
            if let Err(error) = client.put(put).await {
                assert!(error.message().contains("database space exceeded"), "{error}");
                return n;
            }
        }
        unreachable!("the quota ends it")
    };
    join_all((0..32).map(writer)).await.into_iter().sum()
}

async fn compact(node: &Node) {
    let revision = node.client().put(kv::put("compact_rev_key", "")).await.unwrap().header.unwrap().revision;
    node.client().compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
}

#[tokio::test]
async fn a_full_store_keeps_its_leaders_through_a_restart_and_the_commands_name_the_runaway() {
    let mut nodes = cluster::<3>();
    for node in &mut nodes {
        node.add("--quota-backend-bytes=8000000 --unsafe-no-fsync");
        node.spawn().await;
    }
    assert!(eventually(async || nodes[0].client().put(kv::put(LEASE, "a")).await.is_ok()).await);
    assert!(run_away(&nodes[1], 0).await > 390);
    compact(&nodes[0]).await;
    nodes[2].kill().await;
    nodes[2].start().await;
    for (round, node) in (1..).zip(&nodes) {
        assert!(eventually(async || node.client().range(kv::key(LEASE)).await.is_ok()).await);
        assert_eq!(run_away(node, round).await, 0, "neither a compaction nor a restart gives it more");
        node.client().put(kv::put(LEASE, "b")).await.unwrap();
        node.client().lease_grant(600, 0).await.unwrap();
        node.client().put(kv::put(format!("lock/{round}"), "")).await.unwrap();
        node.client().put(kv::put("/registry/events/noisy/0.0.0", "deleting")).await.unwrap();
    }

    let tool = async |line: &str, status, expected: &str| {
        run(&nodes[0], &format!("{line} --endpoints={}", url(nodes[0].client_port)), status, expected).await
    };
    let top = tool("top --written", 0, "3 of 3 members").await;
    assert!(top.lines().nth(2).unwrap().ends_with("127.0.0.1  /registry/events/"), "{top}");
    let du = tool("du", 0, "of its quota of 7.6 MiB").await;
    assert!(du.lines().nth(1).unwrap().ends_with(" MiB  /registry/events/"), "{du}");
    assert!(line_with(&du, "  (leases)").trim_start().starts_with("192 B         3 "), "{du}");
    tool("du /registry/events/", 0, "/registry/events/noisy/").await;
    let doctor = tool("doctor", 1, "docs/runbooks/slow-or-full.md").await;
    assert!(line_with(&doctor, " clients ").contains("written by 127.0.0.1 under /registry/events/"), "{doctor}");
    assert!(!doctor.contains("NOSPACE"), "{doctor}");
    assert!(nodes[1].logs(&["quota exceeded", "127.0.0.1 /registry/events/"]).await, "{}", nodes[1].log());

    nodes[0].client().delete_range(kv::delete_prefix("/registry/events/")).await.unwrap();
    compact(&nodes[0]).await;
    nodes[0].client().put(kv::put("/registry/events/quiet/1", "")).await.unwrap();
    assert!(nodes[0].client().status().await.unwrap().errors.is_empty());
}

#[tokio::test]
async fn du_works_on_etcd_and_top_says_why_it_does_not() {
    let [node] = cluster();
    let _etcd = super::real_etcd(&node);
    assert!(eventually(async || node.client().put(kv::put("/a/b/c", vec![0; 2042])).await.is_ok()).await);
    let endpoints = format!("--endpoints={}", url(node.client_port));
    run(&node, &format!("du {endpoints}"), 0, "2.0 KiB         1         -  /a/b/").await;
    run(&node, &format!("top {endpoints}"), 1, "it runs etcd or Fairlead before 0.7").await;
}
