//! The revision that a restore chooses, and its warnings about one that goes back.

use fairlead_etcd_client::kv;

use super::{alone, archived, fairlead, finish, run, shell, url};
use crate::node::Node;

/// Lua's JSON encoder keeps 14 digits.
const LUA_END: i64 = 100_000_000_000_000;

/// Returns the bumped revision or 0, and the warnings.
async fn restore(node: &Node, line: &str) -> (i64, String) {
    let finished = finish(&mut fairlead(node, &format!("snapshot restore {} {line}", alone(node)))).await;
    assert_eq!(finished.status, Some(0), "{line}: {finished:?}");
    let bumped = finished.stdout.split_once("bumped the revision to ").and_then(|it| it.1.split(' ').next());
    let warnings = finished.stderr.lines().filter(|line| line.starts_with("warning: "));
    (bumped.map_or(0, |it| it.parse().unwrap()), warnings.collect())
}

/// A member that was killed at revision 3, with `saved.db` of revision 2.
async fn killed(flags: &str) -> Node {
    let mut node = Node::new("http", &format!("--data-dir=d --unsafe-no-fsync {flags}"));
    node.start().await;
    node.client().put(kv::put("key", "saved")).await.unwrap();
    run(&node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    node.client().put(kv::put("key", "later")).await.unwrap();
    if !flags.is_empty() {
        archived(&node, 3).await;
    }
    node.kill().await;
    node
}

#[tokio::test]
async fn a_chosen_revision_has_14_digits_unless_it_is_a_server_s_or_the_archive_has_more() {
    let mut node = killed("--archive-to=archive --archive-interval=100ms").await;
    let (first, warnings) = restore(&node, "archive --data-dir=a").await;
    assert!(first < LUA_END && warnings.is_empty(), "{first} {warnings}");
    let (second, _) = restore(&node, "saved.db --to-revision=2 --data-dir=b").await;
    assert!((first + 1..LUA_END).contains(&second), "{second} after {first}");

    shell(&node, "mkdir -p server/pki; touch server/cluster.json").await;
    let (of_server, _) = restore(&node, "archive --data-dir=server/store").await;
    let (long, warnings) = restore(&node, "saved.db --bump-above=2 --data-dir=c").await;
    assert!(10 * LUA_END < of_server && of_server < long && warnings.is_empty(), "{of_server} {long} {warnings}");

    // One backup of the archive knows nothing of the later timeline beside it.
    let backup = shell(&node, "ls archive/*/backups/*").await;
    node.add("--data-dir=c");
    node.start().await;
    archived(&node, long).await;
    let (above, warnings) = restore(&node, &format!("{backup} --to-revision=1 --data-dir=e")).await;
    assert!(above > long && warnings.contains("more than 14 digits"), "{above} {warnings}");
}

#[tokio::test]
async fn a_replacement_below_the_former_revision_warns_each_time() {
    let node = killed("").await;
    let replace = async |token: &str, flags: &str| {
        restore(&node, &format!("saved.db --replace --data-dir=d --initial-cluster-token={token} {flags}")).await
    };
    // Only its log has the last write.
    for token in ["a", "again"] {
        let warnings = replace(token, "").await.1;
        assert!(warnings.contains(" 3, and the restored store begins at 2;"), "{token}: {warnings}");
    }

    let high = replace("b", "--bump-revision=50000000000000 --mark-compacted").await;
    assert_eq!(high, (50_000_000_000_002, String::new()));
    for (token, flags) in
        [("c", "--bump-revision=1000 --mark-compacted"), ("d", "--bump-revision=2000 --mark-compacted"), ("e", "")]
    {
        let warnings = replace(token, flags).await.1;
        assert!(warnings.contains("revisions up to 50000000000002 have existed"), "{token}: {warnings}");
    }
    assert!((high.0 + 1..LUA_END).contains(&replace("f", "--to-revision=2").await.0));
}
