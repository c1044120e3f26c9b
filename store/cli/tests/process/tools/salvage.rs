//! `fairlead doctor --data-dir` and `fairlead member repair` on a damaged member without peers.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_etcd_client::{kv, pb};
use rand::distr::{Alphanumeric, SampleString as _};

use super::{fairlead, finish, line_with, run, shell};
use crate::node::Node;
use crate::released::keys;

const SEGMENT: &str = "log/0000000000000001.log";
const DATABASE: &str = "state/gen-0000000001";

/// Changes a byte of `text` if the file has it, and returns whether it does.
fn change(path: &Path, text: &str) -> bool {
    let mut bytes = fs::read(path).unwrap();
    let Some(found) = regex::bytes::Regex::new(text).unwrap().find(&bytes).map(|it| it.start()) else { return false };
    bytes[found] ^= 1;
    fs::write(path, bytes).unwrap();
    true
}

fn files(member: &Path, part: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(member.join(DATABASE)).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.file_name().unwrap().to_str().unwrap().contains(part)).collect()
}

/// `values` are those of the keys `/000`, `/001`, …, from revision 2 on.
fn damage(member: &Path, what: &str, values: &[String]) {
    let in_tables = |text: &str| assert!(files(member, ".sst").iter().filter(|path| change(path, text)).count() > 0);
    match what.split_once(':').map_or((what, ""), |(what, at)| (what, &values[at.parse::<usize>().unwrap()][500..516]))
    {
        ("entry", value) => assert!(change(&member.join(SEGMENT), value)),
        ("block", value) => in_tables(value),
        ("manifest", _) => files(member, "MANIFEST").iter().for_each(|path| fs::remove_file(path).unwrap()),
        ("current", _) => fs::remove_file(member.join(DATABASE).join("CURRENT")).unwrap(),
        ("segment", _) => fs::remove_file(member.join(SEGMENT)).unwrap(),
        ("cut", value) => {
            let bytes = fs::read(member.join(SEGMENT)).unwrap();
            let at = regex::bytes::Regex::new(value).unwrap().find(&bytes).unwrap().start();
            fs::write(member.join(SEGMENT), &bytes[..at]).unwrap();
        }
        ("state", _) => fs::remove_dir_all(member.join("state")).unwrap(),
        ("backups", _) => fs::remove_file(member.join("BACKUPS")).unwrap(),
        _ => panic!("{what}"),
    }
}

#[tokio::test]
async fn a_lone_member_is_saved_as_far_as_it_is_readable_and_the_loss_is_stated() {
    let mut node = Node::new("http", "--data-dir=d --log-segment-bytes=1MiB --backup-dir=b --backup-interval=1s");
    let values: Vec<_> = (0..70).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 1_000)).collect();
    // The first 60 keys are in a backup and, since a compaction flushes, in the database. The last ten are only in the log.
    node.start().await;
    for (at, value) in values.iter().enumerate() {
        if at == 60 {
            node.client().compact(pb::CompactionRequest { revision: 3, physical: true }).await.unwrap();
            assert!(node.logs(&["wrote a backup", "-rev61.db"]).await);
            node.add("--backup-dir=");
            node.start().await;
        }
        node.client().put(kv::put(format!("/{at:03}"), value.clone())).await.unwrap();
    }
    let all = keys(&node.client(), 0).await.unwrap();
    let refused = finish(&mut fairlead(&node, "member repair --data-dir=d")).await;
    assert!(refused.status == Some(1) && refused.stderr.contains("a running member"), "{refused:?}");
    node.kill().await;
    assert_eq!(finish(&mut fairlead(&node, "doctor --data-dir d")).await.status, Some(0));
    assert!(finish(&mut fairlead(&node, "member repair --data-dir=d")).await.stderr.contains("nothing to do"));
    shell(&node, "mv d intact").await;

    let (whole, mut printed) = ("nothing that this member had is lost", String::new());
    for (damages, flags, revision, count, expected) in [
        ("backups entry:0", "", 71, 70, whole),
        ("backups state", "", 71, 70, whole),
        ("backups entry:0 current", "", 71, 70, whole),
        ("backups entry:0 manifest", "", 71, 70, whole),
        ("entry:0 block:20", "", 71, 70, "-rev61.db and "),
        // The history after its last damaged block would replace the keys that the other block has lost.
        ("backups entry:0 block:20 block:29", "", 61, 45, r#"lost: 15 of 60 keys, between "/014" and "/030""#),
        ("segment", "", 61, 60, "lost: revisions from 62 on, if there were any"),
        ("cut:65", "", 66, 65, "lost: all revisions from 67 on; their number is unknown"),
        ("entry:69", "", 70, 69, "lost: all revisions from 71 on"),
        ("entry:65", "--best-effort", 70, 69, "lost: the exact history after revision 66: 1 unreadable"),
        ("entry:65", "", 66, 65, "lost: all revisions from 67 on: the writes in the last 5 log entries, of which 4"),
    ] {
        shell(&node, "rm -rf d saved.db; cp -r intact d").await;
        damages.split(' ').for_each(|what| damage(&node.path("d/member"), what, &values));
        let listing = async || shell(&node, "find d -printf '%p %s %T@\n'").await;
        let before = listing().await;
        let doctor = finish(&mut fairlead(&node, "doctor --data-dir d")).await;
        assert!(doctor.status == Some(1) && doctor.stdout.contains("member repair --data-dir /"), "{doctor:?}");
        let repair =
            finish(&mut fairlead(&node, &format!("member repair --data-dir=d --output=saved.db {flags}"))).await;
        assert!(repair.status == Some(0) && repair.stdout.contains(expected), "{damages}: {repair:?}");
        let status = finish(&mut fairlead(&node, "snapshot status saved.db")).await.stdout;
        assert!(status.contains(&format!(", {revision}, {count}, ")), "{damages}: {status}");
        assert_eq!(listing().await, before, "{damages}");
        printed = repair.stdout;
    }
    shell(&node, printed.split_once("as usual:\n").unwrap().1).await;
    node.start().await;
    assert_eq!(keys(&node.client(), 0).await.unwrap(), all[..65]);
}

/// Puts the keys `/000`, `/001`, …, and returns their values.
async fn fill(node: &Node, count: usize) -> Vec<String> {
    let values: Vec<_> = (0..count).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 1_000)).collect();
    let client = node.client();
    for (at, value) in values.iter().enumerate() {
        client.put(kv::put(format!("/{at:03}"), value.clone())).await.unwrap();
    }
    values
}

/// Compacts, which also flushes.
async fn compact(node: &Node, revision: i64) {
    node.client().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
}

#[tokio::test]
async fn a_manifest_that_lists_replaced_tables_loses_nothing() {
    let mut node = Node::new("http", "--data-dir=d --log-segment-bytes=1MiB");
    node.start().await;
    let (values, member) = (fill(&node, 3).await, node.path("d/member"));
    compact(&node, 4).await;
    let (early, tables) = (fs::read(&files(&member, "MANIFEST")[0]).unwrap(), files(&member, ".sst"));
    for round in 2..=12 {
        fill(&node, 3).await;
        compact(&node, 1 + 3 * round).await;
    }
    assert!(fairlead_test_support::wait::eventually(async || tables.iter().any(|table| !table.exists())).await);
    node.kill().await;
    damage(&member, "entry:0", &values);
    // Removes the inputs of a compaction that the kill has interrupted. Only the manifest tells them from live tables.
    drop(
        fairlead_store::raft::open_state(&member.join("state"), fairlead_store::storage::engine::open::rocks_engine())
            .unwrap(),
    );
    fs::write(&files(&member, "MANIFEST")[0], early).unwrap();
    run(&node, "doctor --data-dir d", 1, "either this table is lost").await;
    let printed = run(&node, "member repair --data-dir=d", 0, "nothing that this member had is lost").await;
    assert!(printed.contains("saved revision 37 "), "{printed}");
}

#[tokio::test]
async fn the_keys_of_a_damaged_block_come_from_a_backup_if_the_history_shows_them_unchanged() {
    let mut node = Node::new("http", "--data-dir=d --log-segment-bytes=1MiB --backup-dir=b --backup-interval=1s");
    node.start().await;
    let mut values = fill(&node, 60).await;
    assert!(node.logs(&["wrote a backup", "-rev61.db"]).await);
    node.add("--backup-dir=");
    node.start().await;
    // Without the log entry of this put, the backup alone ends at revision 61.
    values.extend(fill(&node, 1).await);
    node.client().delete_range(pb::DeleteRangeRequest { key: "/021".into(), ..Default::default() }).await.unwrap();
    for _ in 0..20 {
        node.client().put(kv::put("/022", "changed")).await.unwrap();
    }
    let all = keys(&node.client(), 0).await.unwrap();
    for (revision, copy) in [(61, "with-history"), (83, "compacted")] {
        node.start().await;
        compact(&node, revision).await;
        node.kill().await;
        shell(&node, &format!("cp -r d {copy}")).await;
        ["entry:60", "block:20"].iter().for_each(|what| damage(&node.path(copy).join("member"), what, &values));
    }
    run(&node, "member repair --data-dir=compacted", 0, "--best-effort takes that range from the backup").await;
    run(&node, "member repair --data-dir=compacted --best-effort", 0, "changes after revision 61 to ").await;
    let printed = run(&node, "member repair --data-dir=with-history", 0, "saved revision 83 ").await;
    shell(&node, line_with(&printed, "snapshot restore")).await;
    node.add("--data-dir=with-history");
    node.start().await;
    assert_eq!(keys(&node.client(), 0).await.unwrap(), all, "{printed}");
}

#[tokio::test]
async fn lost_large_values_cost_no_write_of_the_log_until_one_is_compared() {
    let mut node = Node::new("http", "--data-dir=d --log-segment-bytes=1MiB");
    node.start().await;
    // Each has a block of its own. Random bytes keep that uncompressed, so that the text in it can be found.
    let values: Vec<_> = (0..5).map(|_| Alphanumeric.sample_string(&mut rand::rng(), 600)).collect();
    let stored =
        Vec::from_iter(values.iter().map(|text| Vec::from_iter(text.bytes().chain(rand::random_iter().take(4_400)))));
    for (at, value) in stored.iter().enumerate() {
        node.client().put(kv::put(format!("/{at}"), value.clone())).await.unwrap();
    }
    compact(&node, 3).await;
    // The next writes must be only in the log, but a compaction flushes once more in the background. So this state is put back.
    node.kill().await;
    shell(&node, "cp -r d/member/state flushed").await;
    node.start().await;
    let client = node.client();
    let put_if = async |key: &str, value: &[u8]| {
        let compare = pb::Compare {
            key: key.to_owned().into(),
            target: pb::compare::CompareTarget::Value.into(),
            target_union: Some(pb::compare::TargetUnion::Value(value.to_owned().into())),
            ..Default::default()
        };
        let put = |key| vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(kv::put(key, "v"))) }];
        let txn = pb::TxnRequest { compare: vec![compare], success: put("/compared"), failure: put("/4") };
        assert!(client.txn(txn).await.unwrap().succeeded);
    };
    client.put(kv::put("/0", "replaced")).await.unwrap();
    put_if("/0", b"replaced").await;
    client.put(pb::PutRequest { ignore_value: true, ..kv::put("/3", "") }).await.unwrap();
    let mut expected = keys(&client, 0).await.unwrap();
    expected.remove(3);
    put_if("/3", &stored[3]).await;
    node.kill().await;
    shell(&node, "rm -r d/member/state && mv flushed d/member/state").await;
    // Otherwise the log alone would be the better source.
    (0..values.len()).for_each(|at| damage(&node.path("d/member"), &format!("entry:{at}"), &values));
    damage(&node.path("d/member"), "block:0", &values);
    let printed = run(&node, "member repair --data-dir=d", 0, "saved revision 10 ").await;
    assert!(printed.contains("history before revision 10") && !printed.contains("unreadable values"), "{printed}");
    damage(&node.path("d/member"), "block:3", &values);
    let printed = run(&node, "member repair --data-dir=d --output=best.db --best-effort", 0, "saved revision 9 ").await;
    assert!(printed.contains("1 transactions that compare an unreadable value"), "{printed}");
    let printed = run(&node, "member repair --data-dir=d --output=second.db", 0, "saved revision 9 ").await;
    assert!(printed.contains(r#"1 keys with unreadable values, "/3""#) && printed.contains("from 10 on"), "{printed}");
    shell(&node, line_with(&printed, "snapshot restore")).await;
    node.start().await;
    assert_eq!(keys(&node.client(), 0).await.unwrap(), expected, "{printed}");
}
