//! The continuous archive in a directory: restores to a moment, timelines, gaps, retention and damaged files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use fairlead_chaos_tests::page::Page;
use fairlead_etcd_client::{self as etcd, kv};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, etcdutl, fairlead, output, populate};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;
use serde_json::Value;
use tokio::process::Command;

use super::served::served;
use crate::flags::Seen;
use crate::node::Node;

pub(super) async fn snapshot(directory: &Path, args: &str) -> Result<String, String> {
    etcdutl(&fairlead(), directory, &format!("snapshot {args}")).await
}

pub(super) async fn ranges(archive: &Path) -> Vec<Value> {
    let listed = snapshot(Path::new("/"), &format!("ls {} -w json", archive.display())).await;
    listed
        .map_or(Vec::new(), |json| serde_json::from_str::<Value>(&json).unwrap()["ranges"].as_array().unwrap().clone())
}

pub(super) async fn put(client: &etcd::Client, key: &str) -> i64 {
    client.put(kv::put(key.to_owned(), "value")).await.unwrap().header.unwrap().revision
}

/// Waits until the archive has `count` ranges, and the last reaches `revision`.
pub(super) async fn archived(archive: &Path, count: usize, revision: i64) {
    let is_there = |ranges: &[Value]| ranges.len() == count && ranges[count - 1]["lastRevision"] == revision;
    assert!(eventually(async || is_there(&ranges(archive).await)).await, "{revision}: {:#?}", ranges(archive).await);
}

pub(super) async fn start(servers: &mut [Server], archive: &Path) {
    for server in &mut *servers {
        server.flags += &format!(" --archive-to={} --archive-interval=100ms", archive.display());
        server.spawn(&fairlead());
    }
    for server in servers {
        server.ready().await;
    }
}

pub(super) async fn alone() -> (Server, PathBuf) {
    let mut server = Server::alone();
    let archive = server.path("archive");
    start(std::slice::from_mut(&mut server), &archive).await;
    archived(&archive, 1, 1).await;
    (server, archive)
}

/// The files of one timeline.
pub(super) fn files(archive: &Path, range: &Value) -> BTreeMap<PathBuf, Vec<u8>> {
    let timeline = archive.join(range["timeline"].as_str().unwrap());
    let entries = ["backups", "changes"].into_iter().flat_map(|kind| fs::read_dir(timeline.join(kind)).unwrap());
    entries.map(|entry| entry.unwrap().path()).map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[tokio::test]
async fn three_lost_disks_come_back_to_the_moment_before_a_delete() {
    let (directory, mut old) = (tempfile::tempdir().unwrap(), Server::cluster(3));
    let archive = directory.path();
    start(&mut old, archive).await;
    archived(archive, 1, 1).await;
    populate(&old[0].client(), "/app", true).await;
    enable_auth(&old[0].client()).await;
    assert_auth(&old[1]).await;
    let root = old[0].login("root");
    let (before, lease) = (root.range(kv::prefix("/")).await.unwrap().kvs, root.leases().await.unwrap().leases[0].id);
    root.delete_range(kv::delete_prefix("/app/")).await.unwrap();
    root.lease_revoke(lease).await.unwrap();
    root.user_delete("app").await.unwrap();
    let newest = put(&old[0].login("root"), "/later").await;
    archived(archive, 1, newest).await;
    for mut server in old {
        server.stop(Signal::KILL).await;
    }
    let timeline = ranges(archive).await.remove(0);
    let kept = files(archive, &timeline);

    let changes = snapshot(archive, "changes . --prefix /app/large").await.unwrap();
    let (time, change) = changes.lines().nth(1).unwrap().split_once(' ').unwrap();
    assert_eq!(change, format!("{} DELETE /app/large", newest - 1));
    let moment = time.parse::<jiff::Timestamp>().unwrap() - jiff::SignedDuration::from_micros(1);
    let mut new = Server::cluster(3);
    for server in &mut new {
        let restore = format!("restore {} --to-time {moment} {}", archive.display(), server.flags);
        snapshot(&server.path("."), &restore).await.unwrap();
        assert_eq!(fs::read_dir(server.path(".")).unwrap().count(), 1, "only the data directory is left");
        server.flags += " --backup-interval=1s --archive-retention=1";
    }
    // The new timeline does not wait for the third machine.
    start(&mut new[1..], archive).await;
    let root = new[2].login("root");
    assert_eq!(root.range(kv::prefix("/")).await.unwrap().kvs, before);
    assert_eq!(root.lease_time_to_live(lease, true).await.unwrap().keys, ["/app/leased"]);
    assert_auth(&new[1]).await;
    let seen = pb::RangeRequest { revision: newest, ..kv::key("/later") };
    assert!(root.range(seen).await.unwrap_err().message().contains("compacted"));

    let revision = put(&root, "/new").await;
    archived(archive, 2, revision).await;
    assert!(eventually(async || ranges(archive).await.last().is_some_and(|it| it["firstRevision"] == revision)).await);
    assert!(files(archive, &timeline) == kept, "the new timeline's retention has changed the old one");
    assert!(snapshot(archive, "extract . newest.db").await.unwrap_err().contains("--timeline"));
    let again = snapshot(archive, &format!("extract . again.db --to-revision {newest} -w json")).await.unwrap();
    assert!(newest + serde_json::from_str::<Value>(&again).unwrap()["bump"].as_i64().unwrap() > revision);

    for server in &mut new[1..] {
        server.stop(Signal::KILL).await;
    }
    let successor = archive.join(ranges(archive).await[1]["timeline"].as_str().unwrap());
    fs::remove_dir_all(successor.join("backups")).unwrap();
    assert!(snapshot(archive, "extract . newest.db").await.unwrap_err().contains("has no backup"));
}

#[tokio::test]
async fn bad_points_and_damaged_files_name_the_nearest_point_and_change_nothing() {
    let (mut server, archive) = alone().await;
    for _ in 2..=4 {
        archived(&archive, 1, put(&server.client(), "/k").await).await;
    }
    server.stop(Signal::TERM).await;
    let target = tempfile::tempdir().unwrap();
    let fails = async |point: &str, expected: [&str; 2]| {
        let error = snapshot(target.path(), &format!("restore {} {point}", archive.display())).await.unwrap_err();
        assert!(expected.iter().all(|text| error.contains(text)), "{point}: {error}");
        assert_eq!(fs::read_dir(target.path()).unwrap().count(), 0, "{point}");
    };
    fails("--to-time 2001-01-01T00:00:00Z", ["outside the archive", "later point is revision 1,"]).await;
    fails("--to-time 2201-01-01T00:00:00+02:00", ["outside the archive", "earlier point is revision 4,"]).await;
    fails("--to-time 2030-01-01T00:00:00", ["--to-time", "with Z or an offset"]).await;
    fails("--to-revision 5", ["outside the archive", "earlier point is revision 4,"]).await;
    fails("--timeline other", ["no timeline", "revisions 1 to 4"]).await;

    let files = files(&archive, &ranges(&archive).await[0]);
    let of = |suffix| files.iter().find(|(path, _)| path.to_str().unwrap().ends_with(suffix)).unwrap();
    let (path, intact) = of("-rev3.seg");
    let mut changed = intact.clone();
    changed[intact.len() - 28] ^= 1;
    for content in [&changed[..], &intact[..intact.len() / 2], &[], of("-rev4.seg").1] {
        fs::write(path, content).unwrap();
        fails("--to-revision 4", ["rev3.seg is damaged", "earlier point is revision 2,"]).await;
        assert!(snapshot(&archive, "status .").await.unwrap_err().contains("rev3.seg is damaged"));
    }
    fails("", ["is damaged", "earlier point is revision 2,"]).await;
    snapshot(&archive, "extract . ../nearest.db --to-revision 2").await.unwrap();
    fs::remove_file(path).unwrap();
    fails("", ["segments are missing", "earlier point is revision 2,"]).await;

    // The next leader closes the gap. Once the segment is back, it serves in place of that backup.
    server.start(&fairlead()).await;
    archived(&archive, 2, 4).await;
    server.stop(Signal::TERM).await;
    assert!(server.log().contains("the archive has a gap"), "{}", server.log());
    fs::write(ranges(&archive).await[1]["backups"][0].as_str().unwrap(), "cut").unwrap();
    fs::write(path, intact).unwrap();
    assert!(snapshot(&archive, "extract . ../newest.db").await.unwrap().contains("has revision 4 "));

    fs::write(path, changed).unwrap();
    assert_eq!(snapshot(&archive, "changes .").await.unwrap().lines().count(), 1, "the change before the damage");
    fs::write(of("-rev1.db").0, "").unwrap();
    server.start(&fairlead()).await;
    archived(&archive, 1, put(&server.client(), "/after-cut-backups").await).await;
    server.stop(Signal::TERM).await;
    snapshot(&archive, "extract . ../replaced.db").await.unwrap();
    fs::remove_dir_all(&archive).unwrap();
    server.start(&fairlead()).await;
    archived(&archive, 1, 5).await;
    assert!(server.log().contains("lacks changes that were archived"), "{}", server.log());
}

#[tokio::test]
async fn a_restart_continues_the_timeline_and_a_rollback_or_a_forced_cluster_does_not() {
    let (mut server, archive) = alone().await;
    let shell = async |script| {
        output(Command::new("sh").args(["-ec", script]).current_dir(archive.parent().unwrap())).await.unwrap()
    };
    server.stop(Signal::TERM).await;
    shell("cp -a data copy").await;
    server.flags += " --archive-interval=1h";
    server.start(&fairlead()).await;
    put(&server.client(), "/before-a-kill").await;
    server.stop(Signal::KILL).await;
    server.start(&fairlead()).await;
    put(&server.client(), "/before-a-stop").await;
    server.stop(Signal::TERM).await;
    archived(&archive, 1, 3).await;
    let first = ranges(&archive).await.remove(0);
    let kept = files(&archive, &first);

    // The copy overtakes the archive before it sees it.
    shell("rm -r data; mv copy data").await;
    server.flags += " --archive-to=";
    server.start(&fairlead()).await;
    for _ in 0..20 {
        put(&server.client(), "/fork").await;
    }
    for (count, flag) in [(2, ""), (2, ""), (3, " --force-new-cluster"), (3, "")] {
        server.stop(Signal::TERM).await;
        server.flags += flag;
        start(std::slice::from_mut(&mut server), &archive).await;
        archived(&archive, count, put(&server.client(), "/fork").await).await;
    }
    assert!(files(&archive, &first) == kept);
}

#[tokio::test]
async fn the_log_bridges_an_outage_up_to_its_limit_and_a_backup_closes_the_gap() {
    let mut server = Server::alone();
    let (real, link) = (server.path("real"), server.path("link"));
    let point_at = |target: &str| {
        std::os::unix::fs::symlink(target, link.with_extension("new")).unwrap();
        fs::rename(link.with_extension("new"), &link).unwrap();
    };
    fs::create_dir(&real).unwrap();
    point_at("real");
    server.flags += " --unsafe-no-fsync";
    start(std::slice::from_mut(&mut server), &link).await;
    archived(&real, 1, 1).await;
    // The branch is never taken, so only the log grows.
    let op = pb::request_op::Request::RequestPut(kv::put("/k", vec![0; 1 << 20]));
    let failure = vec![pb::RequestOp { request: Some(op) }];
    let (client, large) = (server.client(), pb::TxnRequest { failure, ..Default::default() });
    for (mebibytes, gaps) in [(64, 0), (300, 1)] {
        point_at("/dev/null");
        put(&client, "/first").await;
        // A stamp's revision is up to 0.2 s old.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        for _ in 0..mebibytes {
            client.txn(large.clone()).await.unwrap();
        }
        let revision = put(&client, "/k").await;
        let log = || fs::read_dir(server.path("data/member/log")).unwrap().flatten().flat_map(|it| it.metadata());
        assert!(eventually(async || log().map(|it| it.len()).sum::<u64>() < 128 << 20).await);
        point_at("real");
        archived(&real, 1 + gaps, revision).await;
        assert_eq!(Page::of(&server.url()).await.unwrap().sum("fairlead_archive_gaps_total"), gaps as f64);
    }
    assert!(snapshot(&real, "extract . ../bridged.db --to-revision 3").await.is_ok());
    server.stop(Signal::KILL).await;
    let is_named = |(path, _): (PathBuf, Vec<u8>)| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let index = |at: usize| u64::from_str_radix(&name[at..at + 16], 16).unwrap();
        // Each entry has a mebibyte.
        name.ends_with("-rev2.seg") && index(0) - index(17) >= 16
    };
    assert!(files(&real, &ranges(&real).await[0]).into_iter().any(is_named), "a full segment names its revision");
}

#[tokio::test]
async fn a_lone_backup_restores_the_revisions_of_its_history() {
    let mut server = Server::alone();
    server.start(&fairlead()).await;
    populate(&server.client(), "/app", true).await;
    let mut save = Command::new(fairlead().program());
    let saved = save.args(["snapshot", "save", "-", "--endpoints", &server.url()]).output().await.unwrap();
    let (file, directory, state) = (server.path("piped.db"), server.path("."), served(&server.client()).await);
    fs::write(&file, saved.stdout).unwrap();
    let (first, last) = (state.compact_revision, state.revision);
    assert_eq!(snapshot(&directory, "ls piped.db").await.unwrap(), format!("piped.db: revisions {first} to {last}\n"));
    let changes = snapshot(&directory, "changes piped.db --prefix /app/revoked/a").await.unwrap();
    assert_eq!(changes, format!("- {last} DELETE /app/revoked/a\n"));
    let error = snapshot(&directory, "restore piped.db --to-revision 2").await.unwrap_err();
    assert!(error.contains(&format!("the nearest point is revision {first}")), "{error}");
    for revision in [first, last - 1] {
        let mut restored = Server::restored(&fairlead(), &file, &format!("--to-revision {revision}")).await;
        let old = pb::RangeRequest { revision, ..kv::prefix("/") };
        let now = restored.client().range(kv::prefix("/")).await.unwrap();
        assert_eq!(now.kvs, server.client().range(old).await.unwrap().kvs);
        let bumped = now.header.unwrap().revision;
        assert!(bumped > last);
        let revoked = now.kvs.last().unwrap().lease;
        assert_eq!(restored.client().lease_time_to_live(revoked, false).await.unwrap().granted_ttl, 60);
        restored.stop(Signal::KILL).await;
        // A second restore needs no trace of the first.
        let again = Server::restored(&fairlead(), &file, &format!("--to-revision {revision}")).await;
        assert!(again.client().range(kv::key("/")).await.unwrap().header.unwrap().revision > bumped);
    }
}

#[tokio::test]
async fn a_follower_warns_of_a_leader_without_the_archive() {
    let mut servers = Server::cluster(2);
    servers[0].spawn(&fairlead());
    start(&mut servers[1..], Path::new("archive")).await;
    let without = servers[0].client().status().await.unwrap().header.unwrap().member_id;
    let has_warned = eventually(async || {
        // It fails once that member leads.
        servers[1].client().move_leader(without).await.ok();
        put(&servers[0].client(), "/k").await;
        servers[1].log().contains("the leader archives no changes")
    });
    assert!(has_warned.await, "{}", servers[1].log());
}

pub(super) async fn backups_only(seen: &mut Seen) {
    let mut node =
        Node::new("http", "--archive-to=archive --archive-interval=0 --backup-interval=1s --archive-retention=1");
    node.add("--backup-retention=1000");
    for flag in ["--archive-interval=1ms", "--archive-to=ftp://user:hunter2@host/a", "--backup-dir=s3://bucket"] {
        let error = node.fails_with(flag).await;
        assert!(error.contains(flag.split('=').next().unwrap()) && !error.contains("hunter2"), "{error}");
    }
    node.start().await;
    let archive = node.path("archive");
    archived(&archive, 1, 1).await;
    let revision = put(&node.client(), "/in-a-backup").await;
    let metric = async || node.metrics().await.sum("fairlead_archive_restorable_revision");
    seen.check(&node, "archive-to", eventually(async || metric().await == revision as f64).await);
    seen.check(&node, "archive-interval", ranges(&archive).await.last().unwrap()["firstRevision"] == revision);
    let has_expired = async || ranges(&archive).await.first().is_some_and(|it| it["firstRevision"] == revision);
    seen.check(&node, "archive-retention", eventually(has_expired).await);
}
