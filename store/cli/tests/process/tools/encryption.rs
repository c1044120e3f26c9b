//! The archive's encryption across changes of keys and restores, as the log and `doctor` report it.

use fairlead_etcd_client::kv;

use super::{alone, archived, cluster, eventually, fairlead, finish, run, shell, stop, url};
use crate::node::Node;
use crate::released::unpack;

const ARCHIVE: &str = "--data-dir=d --unsafe-no-fsync --archive-to=archive --archive-interval=100ms";

/// The keys whose bytes are all 0x42.
const SECRET: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const PUBLIC: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const POST_QUANTUM_SECRET: &str = "AGE-SECRET-KEY-PQ-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ0HGUHW";

async fn doctor(node: &Node) -> String {
    let report = finish(&mut fairlead(node, &format!("doctor --endpoints={}", url(node.client_port)))).await.stdout;
    report.lines().filter(|line| line.contains(" archive ")).flat_map(|line| [line, "\n"]).collect()
}

async fn doctor_says(node: &Node, text: &str) -> String {
    let mut report = String::new();
    let has_text = async || {
        report = doctor(node).await;
        report.contains(text)
    };
    assert!(eventually(has_text).await, "{text}: {report}\n{}", node.log());
    report
}

/// Starts `node` on `directory`, and returns how its new timeline's first backup begins.
async fn first_backup(node: &mut Node, directory: &str) -> String {
    node.add(&format!("--data-dir={directory}"));
    node.start().await;
    assert!(node.logs(&["archived a backup"]).await, "{}", node.log());
    let log = node.log();
    let path = log.split('"').find(|it| it.contains("/backups/")).unwrap();
    String::from_utf8_lossy(&std::fs::read(node.path("archive").join(path)).unwrap()[..14]).into_owned()
}

#[tokio::test]
async fn a_changed_key_file_is_reported_until_a_restart_also_between_kinds_of_keys() {
    let (mut nodes, directory) = (cluster::<2>(), tempfile::tempdir().unwrap());
    for node in &mut nodes {
        std::os::unix::fs::symlink(directory.path(), node.path("archive")).unwrap();
        std::fs::write(node.path("key"), PUBLIC).unwrap();
        node.add(&format!("{ARCHIVE} --archive-to={} --archive-key-file=key", directory.path().display()));
        node.spawn().await;
    }
    let [first, second] = &mut nodes;
    let old_key = format!("the newest point needs the secret key of {PUBLIC}\n");
    assert!(!doctor_says(first, &old_key).await.contains("has changed"));

    std::fs::write(first.path("key"), POST_QUANTUM_SECRET).unwrap();
    assert!(first.logs(&["the key file key has changed", "until it restarts"]).await, "{}", first.log());
    assert!(doctor_says(first, "m0: the key file key has changed").await.contains(&old_key));
    stop(first).await;
    first.start().await;
    let report = doctor_says(first, "m0: this member's keys are not in use").await;
    assert!(!report.contains("has changed"), "{report}");
    archived(first, first.client().put(kv::put("key", "value")).await.unwrap().header.unwrap().revision).await;

    std::fs::write(second.path("key"), POST_QUANTUM_SECRET).unwrap();
    stop(second).await;
    second.start().await;
    doctor_says(first, "the newest point needs the secret key of age1pq1").await;
    run(first, "snapshot extract archive newest.db --key-file=key", 0, "has revision 2 ").await;
}

#[tokio::test]
async fn a_cluster_that_is_restored_from_a_file_keeps_the_keys_of_its_own_timeline_only() {
    let mut node = Node::new("http", &format!("{ARCHIVE} --archive-key-file=key"));
    std::fs::write(node.path("key"), SECRET).unwrap();
    node.start().await;
    archived(&node, 1).await;
    run(&node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    // Without a flush, only the log of `d` names its timeline.
    node.kill().await;
    shell(&node, "cp archive/*/backups/* copied.db; etcd snapshot extract archive extracted.db --key-file=key").await;
    std::fs::copy(unpack("fcb3491a/backup").path().join("backup.snap"), node.path("foreign.db")).unwrap();

    node.add("--archive-key-file=");
    let restore = format!("snapshot restore --key-file=key --initial-cluster-token=new {}", alone(&node));
    for (source, directory) in
        [("saved.db", "a"), ("copied.db", "b"), ("extracted.db", "c"), ("foreign.db --replace", "d")]
    {
        run(&node, &format!("{restore} {source} --data-dir={directory}"), 0, "restored").await;
        assert_eq!(first_backup(&mut node, directory).await, "age-encryption", "{source}");
        assert!(node.log().contains("keeps its earlier keys"), "{}", node.log());
        node.kill().await;
    }

    run(&node, &format!("{restore} foreign.db --data-dir=e"), 0, "restored").await;
    assert_ne!(first_backup(&mut node, "e").await, "age-encryption");
    let warning = "this cluster's files are not encrypted, unlike those of timeline-";
    assert!(node.logs(&[warning]).await, "{}", node.log());
    doctor_says(&node, &format!("warn  archive      default: {warning}")).await;

    // The source's timeline counts before that of the replaced data, also if it is plain.
    run(&node, &format!("snapshot save plain.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    node.kill().await;
    let replace = restore.replace("token=new", "token=newer");
    run(&node, &format!("{replace} plain.db --replace --data-dir=a"), 0, "restored").await;
    assert_ne!(first_backup(&mut node, "a").await, "age-encryption");
    node.kill().await;

    // Without their records, the others show their encryption by their files.
    shell(&node, "grep -l age1 archive/*/record.json | xargs rm").await;
    node.start().await;
    assert!(node.logs(&[warning]).await, "{}", node.log());
}

#[tokio::test]
async fn an_archived_backup_of_0_5_0_shows_its_timeline_by_its_path() {
    let (mut node, fixture) = (Node::new("http", ARCHIVE), unpack("fcb3491a/encrypted"));
    let (from, member) = (fixture.path().display(), alone(&node));
    let restore = format!("etcd snapshot restore --key-file={from}/m1.key --data-dir=d {member}");
    shell(&node, &format!("cp -a {from}/m1.archive archive; {restore} $(ls archive/*/backups/* | head -n 1)")).await;
    assert_eq!(first_backup(&mut node, "d").await, "age-encryption");
}
