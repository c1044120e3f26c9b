//! Scheduled backups: written, pruned, continued after a restart, and harmless when they fail.

use std::fs;

use fairlead_etcd_client::kv;
use fairlead_test_support::migration::{Server, fairlead};
use fairlead_test_support::wait::eventually;

use super::served::served;
use crate::flags::Seen;
use crate::node::Node;

/// The names of the finished backups, oldest first.
fn backups(node: &Node) -> Vec<String> {
    let names = fs::read_dir(node.path("backups")).unwrap().map(|entry| entry.unwrap().file_name().into_string());
    let mut names: Vec<String> = names.flatten().filter(|name| name.starts_with("fairlead-")).collect();
    names.sort();
    names
}

async fn metric(node: &Node, name: &str) -> f64 {
    node.metrics().await.sum(&format!("fairlead_backup_{name}"))
}

pub(super) async fn scheduled_backups(seen: &mut Seen) {
    let mut node = Node::new("http", "--backup-dir=backups --backup-interval=1s --backup-retention=2");
    for flag in ["--backup-interval=0s", "--backup-retention=0"] {
        assert!(node.fails_with(flag).await.contains(flag.split('=').next().unwrap()));
    }
    fs::write(node.path("backups"), "a file where the directory should be").unwrap();
    node.start().await;
    assert!(eventually(async || metric(&node, "failures_total").await >= 1.0).await, "{}", node.log());
    assert_eq!(metric(&node, "last_success_timestamp_seconds").await, 0.0);
    let revision = node.client().put(kv::put("/k", "v")).await.unwrap().header.unwrap().revision;

    fs::remove_file(node.path("backups")).unwrap();
    let saved = eventually(async || metric(&node, "last_success_revision").await == revision as f64).await;
    seen.check(&node, "backup-dir", saved && !backups(&node).is_empty());
    fs::write(node.path("backups/notes.db"), "someone else's").unwrap();
    let repeated = eventually(async || node.log().matches("wrote a backup").count() >= 3).await;
    seen.check(&node, "backup-interval", repeated);
    let pruned = node.logs(&["deleted an old backup"]).await && eventually(async || backups(&node).len() == 2).await;
    seen.check(&node, "backup-retention", pruned && node.path("backups/notes.db").exists());

    node.add("--backup-interval=1h");
    node.start().await;
    assert!(node.logs(&["scheduled the next backup", "\"in_seconds\":3"]).await, "{}", node.log());
    let newest = backups(&node).pop().unwrap();
    let time = metric(&node, "last_success_timestamp_seconds").await;
    assert!(
        newest.ends_with(&format!("-{time}-rev{revision}.db")) && !node.log().contains("wrote a backup"),
        "{newest}"
    );
    let restored = Server::restored(&fairlead(), &node.path("backups").join(newest), "").await;
    assert_eq!(served(&restored.client()).await, served(&node.client()).await);
}

#[tokio::test]
async fn first_keys_get_a_backup_soon_which_outlives_their_data_directory() {
    let mut node = Node::new("http", "--data-dir=data --backup-dir=backups --backup-retention=1 --unsafe-no-fsync");
    node.start().await;
    assert!(node.logs(&["wrote a backup", "-rev1.db"]).await, "{}", node.log());
    node.client().put(kv::put("/k", "v")).await.unwrap();
    assert!(node.logs(&["wrote a backup", "-rev2.db"]).await, "{}", node.log());
    let saved = backups(&node).pop().unwrap();

    node.kill().await;
    fs::remove_dir_all(node.path("data")).unwrap();
    node.add("--backup-interval=1s --initial-cluster-token=new");
    node.start().await;
    assert!(node.logs(&["deleted an old backup"]).await, "{}", node.log());
    assert!(backups(&node).contains(&saved), "{}", node.log());
}
