//! A timeline's record on real members: copies, losses, agreed settings, encryption, drills and `doctor`.

use std::fs;
use std::path::Path;

use fairlead_chaos_tests::page::Page;
use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_test_support::migration::{Server, fairlead, output};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;
use serde_json::Value;
use tokio::process::Command;

use super::archive::{alone, archived, files, put, ranges, snapshot, start};
use crate::flags::Seen;
use crate::node::Node;

/// The key whose bytes are all 0x42.
const SECRET_KEY: &str = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const PUBLIC_KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

async fn program(directory: &Path, args: &str) -> Result<String, String> {
    output(Command::new(fairlead().program()).args(args.split_whitespace()).current_dir(directory)).await
}

async fn listing(archive: &Path) -> Value {
    serde_json::from_str(&snapshot(archive, "ls . -w json").await.unwrap()).unwrap()
}

/// The level, member and finding of each check of the archive.
async fn doctor(server: &Server) -> Vec<String> {
    let mut command = Command::new(fairlead().program());
    let printed = command.args(["doctor", "--json", "--endpoints", &server.url()]).output().await.unwrap().stdout;
    let checks = serde_json::from_slice::<Value>(&printed).unwrap()["checks"].as_array().unwrap().clone();
    let line = |it: &Value| ["level", "subject", "finding"].map(|field| it[field].as_str().unwrap()).join(" ");
    checks.iter().filter(|it| it["check"] == "archive").map(line).collect()
}

#[tokio::test]
async fn a_copy_of_an_idle_member_begins_its_own_timeline() {
    let (mut original, archive) = alone().await;
    archived(&archive, 1, put(&original.client(), "/kept").await).await;
    let (mut copy, own) = (Server::alone(), ranges(&archive).await.remove(0));
    original.signal(Signal::STOP);
    output(Command::new("cp").arg("-a").arg(original.path("data")).arg(copy.path("data"))).await.unwrap();
    original.signal(Signal::CONT);
    copy.flags += " --backup-interval=1s --archive-retention=1";
    start(std::slice::from_mut(&mut copy), &archive).await;
    let revision = copy.client().delete_range(kv::delete_prefix("/")).await.unwrap().header.unwrap().revision;
    assert!(eventually(async || ranges(&archive).await.last().is_some_and(|it| it["firstRevision"] == revision)).await);
    copy.stop(Signal::TERM).await;
    original.stop(Signal::TERM).await;

    let (listed, name) = (listing(&archive).await, own["timeline"].as_str().unwrap());
    let after = ranges(&archive).await.remove(0);
    assert_eq!((&after["backups"], &after["lastRevision"]), (&own["backups"], &2.into()));
    let branch = &listed["timelines"][1];
    assert!(branch["parent"].as_str().unwrap().starts_with(name) && branch["follows"].is_null(), "{listed:#}");
    assert!(original.log().contains("a copy of this cluster has asked for its timeline"), "{}", original.log());
    assert!(snapshot(&archive, "extract . ../newest.db").await.unwrap_err().contains("a branch from"));
}

#[tokio::test]
async fn a_copy_of_a_stopped_member_expires_none_of_its_files() {
    let ((mut original, archive), mut copy) = (alone().await, Server::alone());
    original.stop(Signal::TERM).await;
    output(Command::new("cp").arg("-a").arg(original.path("data")).arg(copy.path("data"))).await.unwrap();
    copy.flags += " --backup-interval=1s --archive-retention=1";
    start(std::slice::from_mut(&mut copy), &archive).await;
    put(&copy.client(), "/k").await;
    assert!(eventually(async || copy.log().matches("archived a backup").count() >= 3).await);
    assert_eq!(ranges(&archive).await[0]["firstRevision"], 1);

    // Once the original is back, the copy's changes are not taken for its own.
    put(&copy.client(), "/k").await;
    copy.stop(Signal::TERM).await;
    original.start(&fairlead()).await;
    // A timeline is listed before its first backup, and is no choice until then.
    let has_two = async || ranges(&archive).await.windows(2).any(|it| it[0]["timeline"] != it[1]["timeline"]);
    assert!(eventually(has_two).await);
    let error = snapshot(&archive, "extract . ../copied.db --to-revision 3").await.unwrap_err();
    assert!(error.contains("choose one with --timeline"), "{error}");
}

#[tokio::test]
async fn a_mistyped_destination_that_is_corrected_leaves_no_loss() {
    let (mut server, archive) = alone().await;
    for destination in [server.path("typo"), archive.clone()] {
        server.stop(Signal::TERM).await;
        start(std::slice::from_mut(&mut server), &destination).await;
        archived(&destination, 1, put(&server.client(), "/k").await).await;
    }
    snapshot(&archive, "status .").await.unwrap();
}

#[tokio::test]
async fn lost_files_fail_status_and_are_reported_by_the_leader() {
    let (mut server, archive) = alone().await;
    for _ in 2..=4 {
        archived(&archive, 1, put(&server.client(), "/k").await).await;
    }
    snapshot(&archive, "status .").await.unwrap();
    fs::rename(&archive, server.path("moved")).unwrap();
    assert!(eventually(async || ranges(&archive).await.first().is_some_and(|it| it["firstRevision"] == 4)).await);
    assert!(Page::of(&server.url()).await.unwrap().sum("fairlead_archive_gaps_total") > 0.0);
    assert!(snapshot(&archive, "status .").await.unwrap_err().contains("the backup of revision 1, "));
    assert!(doctor(&server).await.iter().any(|it| it.starts_with("warn") && it.contains("the backup of revision 1, ")));

    // Only the record knows of the newest segments.
    archived(&archive, 1, put(&server.client(), "/k").await).await;
    server.stop(Signal::TERM).await;
    let range = ranges(&archive).await.remove(0);
    let newest = files(&archive, &range).into_keys().filter(|it| it.to_str().unwrap().ends_with("-rev5.seg"));
    newest.for_each(|path| fs::remove_file(path).unwrap());
    let error = snapshot(&archive, "extract . ../newest.db").await.unwrap_err();
    assert!(error.contains("after revision 4, are missing"), "{error}");
    let (_, point) = error.trim().rsplit_once(": ").unwrap();
    assert!(snapshot(&archive, &format!("extract . ../nearest.db {point}")).await.unwrap().contains("has revision 4 "));
    fs::write(archive.join(range["timeline"].as_str().unwrap()).join("record.json"), "{}").unwrap();
    assert!(snapshot(&archive, "extract . ../newest.db").await.unwrap().contains("has revision 4 "));
    assert!(listing(&archive).await["warnings"][0].as_str().unwrap().contains("record.json is damaged"));
}

#[tokio::test]
async fn one_member_s_flags_shorten_no_retention_and_doctor_names_the_member_that_differs() {
    let (directory, mut servers) = (tempfile::tempdir().unwrap(), Server::cluster(3));
    let archive = directory.path();
    for (server, retention) in servers.iter_mut().zip([1, 60, 60]) {
        server.flags += &format!(" --backup-interval=1s --archive-retention={retention}");
    }
    servers[0].flags += " --leader-priority=1";
    start(&mut servers, archive).await;
    let has_backups =
        async || ranges(archive).await.first().is_some_and(|it| it["backups"].as_array().unwrap().len() > 3);
    assert!(
        eventually(async || servers[0].log().matches("archived a backup").count() >= 3 && has_backups().await).await
    );
    assert_eq!(listing(archive).await["timelines"][0]["retainedBackups"], 60);
    assert!(!servers.iter().any(|it| it.log().contains("deleted expired")));

    servers[2].stop(Signal::TERM).await;
    let elsewhere = servers[2].path("not-shared");
    start(&mut servers[2..], &elsewhere).await;
    let checks = doctor(&servers[1]).await;
    let count = |level: &str, text: &str| checks.iter().filter(|it| it.starts_with(level) && it.contains(text)).count();
    let counts =
        [count("ok", "has revision 1 of"), count("warn", "not the majority's"), count("fail", "do not share it")];
    assert_eq!(counts, [1; 3], "{checks:#?}");
}

#[tokio::test]
async fn followers_notice_a_leader_that_archives_elsewhere() {
    let (directory, mut servers) = (tempfile::tempdir().unwrap(), Server::cluster(3));
    start(&mut servers, directory.path()).await;
    archived(directory.path(), 1, 1).await;
    servers[0].stop(Signal::TERM).await;
    let elsewhere = servers[0].path("not-shared");
    start(&mut servers[..1], &elsewhere).await;
    // No leader hands over to such a member by itself.
    let status = servers[0].client().status().await.unwrap();
    for server in &servers[1..] {
        if server.client().status().await.unwrap().header.unwrap().member_id == status.leader {
            server.client().move_leader(status.header.unwrap().member_id).await.unwrap();
        }
    }
    // The metric alone could show an error from when this member led.
    let is_noticed = async || {
        servers[1].log().contains("has an outdated record")
            && Page::of(&servers[1].url()).await.unwrap().sum("fairlead_archive_problems") > 0.0
    };
    assert!(eventually(is_noticed).await, "{}", servers[1].log());
}

#[tokio::test]
async fn a_hold_stops_expiry_until_it_is_released() {
    let (mut server, archive) = alone().await;
    snapshot(&archive, "hold . --reason incident").await.unwrap();
    server.stop(Signal::TERM).await;
    server.flags += " --backup-interval=1s --archive-retention=1";
    server.start(&fairlead()).await;
    let revision = put(&server.client(), "/k").await;
    assert!(eventually(async || ranges(&archive).await[0]["backups"].as_array().unwrap().len() > 3).await);
    assert!(listing(&archive).await["warnings"][0].as_str().unwrap().contains("held (incident, since "));
    assert_eq!(ranges(&archive).await[0]["firstRevision"], 1);
    snapshot(&archive, "hold . --release").await.unwrap();
    assert!(eventually(async || server.log().contains("deleted expired backups")).await);
    assert_eq!(ranges(&archive).await[0]["firstRevision"], revision);
    // Files expire while it reads them.
    for _ in 0..5 {
        snapshot(&archive, "status .").await.unwrap();
    }
    assert!(snapshot(&archive, "hold typo").await.unwrap_err().contains("does not exist"));
}

#[tokio::test]
async fn a_drill_compares_hashes_after_a_compaction_and_writes_nothing() {
    let (mut server, archive) = alone().await;
    for _ in 0..3 {
        put(&server.client(), "/k").await;
    }
    server.client().compact(pb::CompactionRequest { revision: 4, physical: true }).await.unwrap();
    let drill = format!("snapshot drill . --endpoints {}", server.url());
    let printed = program(&archive, &drill).await.unwrap();
    assert!(printed.contains("restored revision 4, point timeline-") && printed.contains("is that of"), "{printed}");

    // Another cluster has other data at that revision.
    server.stop(Signal::TERM).await;
    let (range, mut other) = (ranges(&archive).await.remove(0), Server::alone());
    let kept = files(&archive, &range);
    other.start(&fairlead()).await;
    put(&other.client(), "/other").await;
    let error = program(&archive, &format!("snapshot drill . --endpoints {}", other.url())).await.unwrap_err();
    assert!(error.contains("the restored data has hash") && files(&archive, &range) == kept, "{error}");
}

pub(super) async fn encryption(seen: &mut Seen) {
    let mut node = Node::new("http", "--archive-to=archive --archive-interval=100ms --archive-key-file=public");
    let (archive, directory) = (node.path("archive"), node.path("."));
    for (name, text) in [("public", PUBLIC_KEY), ("secret", SECRET_KEY), ("bad", "hunter2")] {
        fs::write(node.path(name), text).unwrap();
    }
    let error = node.fails_with("--archive-key-file=bad").await;
    assert!(error.contains("line 1 is no key") && !error.contains("hunter2"), "{error}");
    node.add("--archive-name=production");
    node.start().await;
    archived(&archive, 1, 1).await;
    seen.check(&node, "archive-name", listing(&archive).await["timelines"][0]["cluster"] == "production");
    archived(&archive, 1, put(&node.client(), "/a-secret-name").await).await;
    let range = ranges(&archive).await.remove(0);
    let backup = range["backups"][0].as_str().unwrap();
    seen.check(&node, "archive-key-file", fs::read(backup).unwrap().starts_with(b"age-encryption.org/v1"));
    assert!(snapshot(&directory, "changes archive").await.unwrap_err().contains("--key-file"));

    for (key, cause) in [("", "--key-file"), ("--key-file=public", "only public keys")] {
        for command in ["restore archive --data-dir=new", "status archive", &format!("restore {backup} --data-dir=new")]
        {
            let error = program(&directory, &format!("snapshot {command} {key}")).await.unwrap_err();
            assert!(error.contains(cause) && !error.contains("damaged") && !node.path("new").exists(), "{error}");
        }
    }
    for command in ["extract archive plain.db", &format!("restore {backup} --data-dir=new"), "status archive"] {
        program(&directory, &format!("snapshot {command} --key-file=secret")).await.unwrap();
    }
    // A changed byte in a header looks like another key, so an earlier backup is tried.
    let (mut changed, later) = (fs::read(backup).unwrap(), backup.replace("-rev1.db", "0-rev1.db"));
    changed[40] = if changed[40] == b'A' { b'B' } else { b'A' };
    changed.resize(10 * changed.len(), 0);
    fs::write(later, changed).unwrap();
    program(&directory, "snapshot extract archive again.db --key-file=secret").await.unwrap();
    assert!(snapshot(&directory, "changes plain.db").await.unwrap().contains("PUT /a-secret-name"));

    // The restored cluster is started without the key.
    node.kill().await;
    let peer = crate::node::url(node.peer_port);
    let member = format!("--name=default --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}");
    program(&directory, &format!("snapshot restore archive --key-file=secret --data-dir=again {member}"))
        .await
        .unwrap();
    node.add("--data-dir=again --archive-key-file=");
    node.start().await;
    assert!(eventually(async || ranges(&archive).await.last().unwrap()["timeline"] != range["timeline"]).await);
    let backup = ranges(&archive).await.pop().unwrap()["backups"][0].as_str().unwrap().to_owned();
    assert!(fs::read(backup).unwrap().starts_with(b"age-encryption.org/v1"));
}
