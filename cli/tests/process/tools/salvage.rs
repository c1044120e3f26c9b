//! `fairlead doctor --data-dir` and `fairlead member repair` on a damaged member without peers.

use std::fs;
use std::path::{Path, PathBuf};

use fairlead_client::etcd::{kv, pb};
use rand::distr::{Alphanumeric, SampleString as _};

use super::{fairlead, finish, shell};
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
        ("backups entry:0 block:20", "", 61, 45, r#"lost: 15 of 60 keys, between "/014" and "/030""#),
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
        assert!(doctor.status == Some(1) && doctor.stdout.contains("member repair --data-dir d"), "{doctor:?}");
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
