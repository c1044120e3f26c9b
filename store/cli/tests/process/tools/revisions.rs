//! No revision is used twice, in whichever way a part of the history was lost.

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::process::Command;

use super::{alone, archived, cluster, finish, run, shell, start_all, stop, url};
use crate::node::Node;

/// Lua's JSON encoder keeps 14 digits.
const LUA_END: i64 = 100_000_000_000_000;

async fn put(node: &Node, value: &'static str) -> i64 {
    node.client().put(kv::put("key", value)).await.unwrap().header.unwrap().revision
}

async fn save(node: &Node) {
    run(node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
}

async fn restore(node: &Node, line: &str) {
    run(node, &format!("snapshot restore {} {line}", alone(node)), 0, "restored").await;
}

/// A member that was killed at revision 3, with `saved.db` of revision 2.
async fn killed(flags: &str) -> Node {
    let mut node = Node::new("http", &format!("--data-dir=d --unsafe-no-fsync {flags}"));
    node.start().await;
    put(&node, "saved").await;
    save(&node).await;
    put(&node, "lost").await;
    if flags.contains("archive") {
        archived(&node, 3).await;
    }
    node.kill().await;
    node
}

/// Checks that a client which has seen `seen` is told that its history is gone. Returns the revision of a new write.
async fn assert_not_reused(node: &Node, seen: i64) -> i64 {
    let (client, next) = (node.client(), put(node, "new").await);
    assert!(next > seen + 1, "revision {next} after {seen}");
    let read = client.range(pb::RangeRequest { revision: seen, ..kv::key("key") }).await;
    assert!(read.unwrap_err().message().contains("has been compacted"));
    let line = format!("--endpoints={} watch key --rev={}", url(node.client_port), seen + 1);
    let watched = finish(Command::new("etcdctl").args(line.split(' '))).await;
    assert!(watched.stderr.contains("has been compacted") && !watched.stdout.contains("new"), "{watched:?}");
    next
}

#[tokio::test]
async fn each_restore_of_one_backup_makes_new_revisions_and_keeps_the_backup_s_own() {
    let (mut node, mut seen) = (killed("").await, 3);
    for line in ["--data-dir=d --replace --initial-cluster-token=a", "--data-dir=b", "--data-dir=c"] {
        restore(&node, &format!("saved.db {line}")).await;
        node.add(line.split(' ').next().unwrap());
        node.start().await;
        let mut watch = node.client().watch(kv::watch_key("key").from(3));
        seen = assert_not_reused(&node, seen).await;
        assert!(seen < LUA_END);
        let old = node.client().range(pb::RangeRequest { revision: 2, ..kv::key("key") }).await.unwrap();
        assert_eq!(old.kvs[0].value, "saved");
        while !format!("{:?}", watch.next().await.unwrap()).contains("new") {}
        node.kill().await;
    }
    // Only the first start jumps.
    node.start().await;
    assert_eq!(put(&node, "again").await, seen + 1);
}

#[tokio::test]
async fn a_backup_of_a_restored_store_has_its_gap_in_both_formats() {
    let mut node = killed("").await;
    restore(&node, "saved.db --data-dir=b").await;
    node.add("--data-dir=b");
    node.start().await;
    for (format, directory) in [("etcd", "c"), ("zstd", "e")] {
        let line = format!("snapshot save {format}.db --format={format} --endpoints={}", url(node.client_port));
        run(&node, &line, 0, "saved").await;
        let seen = put(&node, "lost").await;
        node.kill().await;
        restore(&node, &format!("{format}.db --data-dir={directory}")).await;
        node.add(&format!("--data-dir={directory}"));
        node.start().await;
        assert_not_reused(&node, seen).await;
        assert_not_reused(&node, 3).await;
    }
}

#[tokio::test]
async fn a_replacement_goes_above_a_revision_that_is_ahead_of_the_clock() {
    let mut node = killed("").await;
    let high = 50_000_000_000_000;
    restore(
        &node,
        &format!("saved.db --replace --data-dir=d --initial-cluster-token=a --bump-revision={high} --mark-compacted"),
    )
    .await;
    node.start().await;
    let seen = put(&node, "lost").await;
    assert!(seen > high);
    node.kill().await;
    restore(&node, "saved.db --replace --data-dir=d --initial-cluster-token=b").await;
    node.start().await;
    assert!(assert_not_reused(&node, seen).await < LUA_END);
}

#[tokio::test]
async fn the_archive_counts_under_a_new_token_and_also_if_it_is_readable_only_later() {
    let mut node = killed("--archive-to=archive --archive-interval=100ms").await;
    restore(&node, "saved.db --data-dir=b --bump-revision=50000000000000 --mark-compacted").await;
    node.add("--data-dir=b");
    node.start().await;
    let seen = put(&node, "lost").await;
    archived(&node, seen).await;
    node.kill().await;
    restore(&node, "saved.db --data-dir=c --initial-cluster-token=new").await;
    node.add("--data-dir=c");
    let hide_records = "for record in archive/*/record.json; do mv $record $record.away; mkdir $record; done";
    for change in ["mv archive away; touch archive", &format!("rm archive; mv away archive; {hide_records}")] {
        shell(&node, change).await;
        node.start().await;
        stop(&mut node).await;
    }
    let show_records = "for away in archive/*/record.json.away; do rmdir ${away%.away}; mv $away ${away%.away}; done";
    shell(&node, &format!("{show_records}; mkdir -p archive/timeline-unreadable/record.json")).await;
    node.start().await;
    assert_not_reused(&node, seen).await;
    stop(&mut node).await;
    shell(&node, "rm -r archive/timeline-unreadable").await;
    node.start().await;
    assert!(!node.path("c/member/JUMP").exists());
}

#[tokio::test]
async fn a_server_s_store_counts_microseconds_and_a_later_restore_stays_above_it() {
    let mut node = killed("--archive-to=archive --archive-interval=100ms").await;
    shell(&node, "mkdir -p server/pki; touch server/cluster.json").await;
    restore(&node, "archive --data-dir=server/store").await;
    node.add("--data-dir=server/store");
    node.start().await;
    let seen = put(&node, "lost").await;
    assert!(seen > 10 * LUA_END, "{seen}");
    archived(&node, seen).await;
    node.kill().await;
    // The backup knows nothing of the later timeline.
    restore(&node, "saved.db --data-dir=e").await;
    node.add("--data-dir=e");
    node.start().await;
    assert_not_reused(&node, seen).await;
    node.kill().await;

    // As if it was killed after it had begun an epoch of its own, and before its jump.
    restore(&node, "saved.db --data-dir=f").await;
    shell(&node, "cp f/member/JUMP mark").await;
    node.add("--data-dir=f --archive-to=elsewhere");
    node.start().await;
    assert!(node.logs(&["archived a backup"]).await, "{}", node.log());
    stop(&mut node).await;
    shell(&node, "mv mark f/member/JUMP").await;
    node.add("--archive-to=archive");
    node.start().await;
    assert_not_reused(&node, seen).await;
}

#[tokio::test]
async fn a_cluster_that_is_forced_on_a_member_that_lags_makes_new_revisions() {
    let mut nodes = cluster::<3>();
    start_all(&mut nodes).await;
    let [lagging, second, third] = &mut nodes;
    put(lagging, "saved").await;
    stop(lagging).await;
    let seen = put(second, "lost").await;
    tokio::join!(second.kill(), third.kill());
    lagging.add("--force-new-cluster");
    lagging.start().await;
    assert_not_reused(lagging, seen).await;
}

#[tokio::test]
async fn an_old_copy_of_a_lone_member_makes_new_revisions() {
    // Without BIRTH it is like a copy of the whole disk, which only its archive gives away.
    for (flags, hide) in [("", "true"), ("--archive-to=archive --archive-interval=100ms", "rm -f old/member/BIRTH")] {
        let mut node = killed(flags).await;
        shell(&node, &format!("cp -a d old; {hide}")).await;
        node.start().await;
        let seen = put(&node, "lost").await;
        if !flags.is_empty() {
            archived(&node, seen).await;
        }
        node.kill().await;
        node.add("--data-dir=old");
        node.start().await;
        assert_not_reused(&node, seen).await;
    }
}
