//! A member does not act on a past that it cannot prove, and ordinary moves and restarts still work.

use std::time::Duration;

use fairlead_etcd_client::kv;

use super::{alone, archived, cluster, eventually, run, shell, start_all, stop, unused_url, url};
use crate::node::Node;

async fn put(node: &Node, value: &'static str) -> i64 {
    node.client().put(kv::put("key", value)).await.unwrap().header.unwrap().revision
}

async fn value(node: &Node) -> String {
    String::from_utf8(node.client().range(kv::key("key")).await.unwrap().kvs[0].value.to_vec()).unwrap()
}

fn three() -> [Node; 3] {
    let mut nodes = cluster();
    nodes.iter_mut().for_each(|node| node.add("--data-dir=d"));
    nodes
}

#[tokio::test]
async fn an_emptied_founder_does_not_serve_an_empty_store_beside_its_backups() {
    for flags in ["--backup-dir=backups --backup-interval=1s", "--archive-to=archive --archive-interval=100ms"] {
        let mut node = Node::new("http", &format!("--data-dir=d --unsafe-no-fsync {flags}"));
        node.start().await;
        let saved = async |node: &Node, revision| match flags.contains("archive") {
            true => archived(node, revision).await,
            // Until it is complete, the file's name goes on with `.part`.
            false => {
                let name = format!("-rev{revision}.db\n");
                assert!(eventually(async || shell(node, "ls -R").await.contains(&name)).await);
            }
        };
        saved(&node, put(&node, "saved").await).await;
        node.kill().await;
        shell(&node, "rm -r d").await;
        let refusal = node.fails_with("--log-outputs=stderr").await;
        assert!(refusal.contains("has saved revision 2") && refusal.contains("snapshot restore"), "{refusal}");

        // The runbook restores with a new token, and the member keeps its flags.
        let source = if flags.contains("archive") { "archive" } else { "$(ls backups/*rev2.db | tail -n 1)" };
        shell(
            &node,
            &format!("etcd snapshot restore {source} --data-dir=d --initial-cluster-token=restored {}", alone(&node)),
        )
        .await;
        node.start().await;
        let revision = put(&node, "later").await;
        saved(&node, revision).await;
        node.kill().await;
        shell(&node, "rm -r d").await;
        let refusal = node.fails_with("--log-outputs=stderr").await;
        assert!(refusal.contains(&format!("has saved revision {revision}")), "{refusal}");
        node.add("--initial-cluster-token=new");
        node.start().await;
    }
}

#[tokio::test]
async fn a_restore_ends_above_a_move_that_followed_an_earlier_restore() {
    let mut node = Node::new("http", "--data-dir=d --unsafe-no-fsync");
    node.start().await;
    let mut seen = put(&node, "saved").await;
    run(&node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    let restore = format!("rm -r d; etcd snapshot restore saved.db --data-dir=d {}", alone(&node));
    for step in [&restore, "cp -a d new; rm -r d; mv new d", &restore] {
        node.kill().await;
        shell(&node, step).await;
        node.start().await;
        let revision = put(&node, "later").await;
        assert!(revision > seen, "{step}: {revision} after {seen}");
        seen = revision;
    }
}

#[tokio::test]
async fn a_late_founder_joins_beside_the_archive_of_the_others() {
    let (mut nodes, archive) = (three(), tempfile::tempdir().unwrap());
    for node in &mut nodes {
        std::os::unix::fs::symlink(archive.path(), node.path("archive")).unwrap();
        node.add(&format!("--archive-to={} --archive-interval=100ms", archive.path().display()));
    }
    start_all(&mut nodes[..2]).await;
    archived(&nodes[0], put(&nodes[0], "early").await).await;
    nodes[2].start().await;
    assert_eq!(value(&nodes[2]).await, "early");
}

#[tokio::test]
async fn a_member_restarts_while_its_archive_is_unreachable() {
    let mut node = Node::new("http", "--data-dir=d --unsafe-no-fsync");
    node.start().await;
    put(&node, "kept").await;
    node.add("--archive-to=s3://backups/store");
    let variables = [
        ("AWS_ENDPOINT_URL", unused_url()),
        ("AWS_ALLOW_HTTP", "true".into()),
        ("AWS_ACCESS_KEY_ID", "a".into()),
        ("AWS_SECRET_ACCESS_KEY", "b".into()),
    ];
    node.environment.extend(variables.map(|(name, value)| (name.to_owned(), value)));
    node.start().await;
    assert_eq!(value(&node).await, "kept");
}

#[tokio::test]
async fn an_old_copy_elects_nobody_while_the_only_other_holder_of_a_write_is_down() {
    let mut nodes = three();
    start_all(&mut nodes).await;
    let [a, b, c] = &mut nodes;
    put(b, "before").await;
    stop(b).await;
    shell(b, "cp -a d old").await;
    b.start().await;
    stop(c).await;
    put(b, "acknowledged").await;
    tokio::join!(a.kill(), b.kill());
    shell(b, "rm -r d; mv old d").await;
    for node in [&mut *b, &mut *c] {
        node.add("--heartbeat-interval=50 --election-timeout=500");
        node.spawn().await;
    }
    // Time for several elections.
    tokio::time::sleep(Duration::from_secs(4)).await;
    a.start().await;
    for node in [a, b, c] {
        assert_eq!(value(node).await, "acknowledged");
    }
}

#[tokio::test]
async fn members_move_to_new_disks_all_at_once_or_one_beside_a_dead_one() {
    let mut nodes = three();
    start_all(&mut nodes).await;
    put(&nodes[0], "moved").await;
    for node in &mut nodes {
        node.kill().await;
        shell(node, "cp -a d new; rm -r d; mv new d").await;
    }
    start_all(&mut nodes).await;
    assert_eq!(value(&nodes[2]).await, "moved");

    let [dead, moved, _] = &mut nodes;
    put(moved, "again").await;
    stop(dead).await;
    stop(moved).await;
    shell(moved, "cp -a d new; rm -r d; mv new d; rm -f d/member/BIRTH").await;
    moved.start().await;
    assert_eq!(value(moved).await, "again");
}

#[tokio::test]
async fn two_restored_members_serve_beside_a_survivor_with_the_same_token() {
    for removes in [false, true] {
        let mut nodes = three();
        start_all(&mut nodes).await;
        let [survivor, restored @ ..] = &mut nodes;
        put(survivor, "saved").await;
        run(survivor, &format!("snapshot save saved.db --endpoints={}", url(survivor.client_port)), 0, "saved").await;
        put(survivor, "lost").await;
        if removes {
            let id = restored[1].client().status().await.unwrap().header.unwrap().member_id;
            stop(&mut restored[1]).await;
            assert!(eventually(async || survivor.client().member_remove(id).await.is_ok()).await);
        }
        for node in &mut *restored {
            node.kill().await;
            let is_wanted = |arg: &&String| ["--name", "--initial", "--data-dir"].iter().any(|it| arg.starts_with(it));
            let flags: Vec<&str> = node.args.iter().filter(is_wanted).map(String::as_str).collect();
            let file = survivor.path("saved.db");
            shell(node, &format!("rm -r d; etcd snapshot restore {} {}", file.display(), flags.join(" "))).await;
        }
        start_all(restored).await;
        put(&restored[0], "new").await;
        assert_eq!(value(&restored[1]).await, "new");
    }
}

#[tokio::test]
async fn a_majority_of_old_copies_makes_new_revisions() {
    let mut nodes = three();
    start_all(&mut nodes).await;
    let [a, b, c] = &mut nodes;
    put(c, "before").await;
    stop(c).await;
    for node in [&mut *a, &mut *b] {
        node.kill().await;
        shell(node, "cp -a d old").await;
    }
    start_all(&mut nodes[..2]).await;
    let seen = put(&nodes[0], "lost").await;
    for node in &mut nodes[..2] {
        node.kill().await;
        shell(node, "rm -r d; mv old d").await;
    }
    start_all(&mut nodes).await;
    assert!(put(&nodes[0], "new").await > seen);
}
