//! Snapshots move between etcd and Fairlead, and our `etcdutl` does what etcd's does.

use std::fs;

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, fairlead, populate};
use rustix::process::Signal;

use super::real_etcd;
use super::served::served;

const AS_ROOT: &str = "--user=root:root-password";
const BUMP: &str = "--bump-revision=1000 --mark-compacted";

/// etcd's `status` also runs bbolt's consistency check.
async fn assert_same_status(server: &Server, etcd: &Target, file: &str) {
    let json = async |target: &Target| -> serde_json::Value {
        let printed = server.etcdutl(target, &format!("-w json snapshot status {file}")).await.unwrap();
        serde_json::from_str(&printed).unwrap()
    };
    let (ours, theirs) = (json(&fairlead()).await, json(etcd).await);
    if ours["version"] == "3.5.0" && theirs["version"].is_null() {
        // Before 3.6, etcd prints no storage version, and counts records instead of keys.
        return ["hash", "revision", "totalSize"].iter().for_each(|field| assert_eq!(ours[field], theirs[field]));
    }
    for form in ["simple", "json", "table", "fields"] {
        let args = format!("-w {form} snapshot status {file}");
        // Some builds of etcdutl draw tables with box characters.
        let theirs = server.etcdutl(etcd, &args).await.unwrap().replace('│', "|").replace('─', "-");
        let theirs = theirs.replace(['┌', '┬', '┐', '├', '┼', '┤', '└', '┴', '┘'], "+");
        assert_eq!(server.etcdutl(&fairlead(), &args).await.unwrap(), theirs);
    }
}

#[tokio::test]
async fn snapshot_moves_history_leases_and_auth_from_etcd_and_back() {
    let Some(etcd) = real_etcd() else { return };
    let mut source = Server::alone();
    source.start(&etcd).await;
    enable_auth(&source.client()).await;
    populate(&source.login("root"), "/first", true).await;
    for (target, prefix) in [(fairlead(), "/second"), (etcd.clone(), "/third")] {
        source.save(AS_ROOT).await;
        assert_same_status(&source, &etcd, "saved.db").await;
        let restored = Server::restored(&target, &source.path("saved.db"), "").await;
        let client = restored.login("root");
        assert_eq!(served(&client).await, served(&source.login("root")).await, "restored by {}", target.name());
        assert_eq!(client.member_list(true).await.unwrap().members.len(), 1);
        assert_auth(&restored).await;
        client.delete_range(kv::delete_prefix("/first/many/1")).await.unwrap();
        populate(&client, prefix, true).await;
        source = restored;
    }
    // etcd has split and merged the pages that we wrote.
    source.save(AS_ROOT).await;
    assert_same_status(&source, &etcd, "saved.db").await;
}

#[tokio::test]
async fn our_snapshot_restored_by_etcd_is_imported_with_the_new_members() {
    let Some(etcd) = real_etcd() else { return };
    let (mut source, mut restored) = (Server::alone(), Server::alone());
    source.start(&fairlead()).await;
    source.client().put(kv::put("/key", "value")).await.unwrap();
    source.save("").await;
    let restore = format!("snapshot restore {} {}", source.path("saved.db").display(), restored.flags);
    restored.etcdutl(&etcd, &restore).await.unwrap();
    restored.start(&fairlead()).await;
    assert_eq!(served(&restored.client()).await, served(&source.client()).await);
}

#[tokio::test]
async fn etcd_restores_an_empty_store_a_final_tombstone_and_a_bumped_revision() {
    let Some(etcd) = real_etcd() else { return };
    let assert_restores = async |ours: &Server| {
        ours.save("").await;
        assert_same_status(ours, &etcd, "saved.db").await;
        let (theirs, expected) =
            (Server::restored(&etcd, &ours.path("saved.db"), "").await, served(&ours.client()).await);
        assert_eq!(served(&theirs.client()).await, expected);
        let next = theirs.client().put(kv::put("/next", "")).await.unwrap().header.unwrap().revision;
        assert_eq!(next, expected.revision + 1);
    };
    let mut ours = Server::alone();
    ours.start(&fairlead()).await;
    assert_restores(&ours).await;

    let client = ours.client();
    populate(&client, "/keys", false).await;
    let revision = client.delete_range(kv::delete("/keys/large")).await.unwrap().header.unwrap().revision;
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    assert_restores(&ours).await;

    let bumped = Server::restored(&fairlead(), &ours.path("saved.db"), BUMP).await;
    assert_eq!(served(&bumped.client()).await.compact_revision, revision + 1000);
    // etcd knows no jump, so it compacts at the end of ours.
    bumped.save("").await;
    let (theirs, ours_served) = (
        Server::restored(&etcd, &bumped.path("saved.db"), "").await,
        bumped.client().range(kv::prefix("/")).await.unwrap(),
    );
    let (revision, listed) =
        (ours_served.header.unwrap().revision, theirs.client().range(kv::prefix("/")).await.unwrap());
    assert_eq!((listed.header.unwrap().revision, listed.kvs), (revision, ours_served.kvs));
    let skipped = theirs.client().range(pb::RangeRequest { revision: revision - 1, ..kv::key("/") }).await;
    assert!(skipped.unwrap_err().message().contains("compacted"));
    bumped.client().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    assert_restores(&bumped).await;

    if !ours.etcdutl(&etcd, "snapshot restore --help").await.unwrap().contains("--bump-revision") {
        return fairlead_dev::skip!(
            "the restore of a snapshot that etcd has bumped, as this etcd has no --bump-revision"
        );
    }
    let theirs = Server::restored(&etcd, &bumped.path("saved.db"), BUMP).await;
    theirs.save("").await;
    let back = Server::restored(&fairlead(), &theirs.path("saved.db"), "").await;
    let expected = served(&theirs.client()).await;
    assert_eq!((served(&back.client()).await, revision + 1000), (served(&theirs.client()).await, expected.revision));
    let revision = back.client().status().await.unwrap().header.unwrap().revision;
    back.client().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    assert_restores(&back).await;
}

#[tokio::test]
async fn etcdutl_restores_hashes_and_defragments_the_files_of_a_stopped_member() {
    let Some(etcd) = real_etcd() else { return };
    let (mut server, ours, database) = (Server::alone(), fairlead(), "data/member/snap/db");
    server.start(&etcd).await;
    populate(&server.client(), "/keys", true).await;
    let expected = served(&server.client()).await;
    assert!(server.etcdutl(&ours, "defrag --data-dir data").await.unwrap_err().contains("a running member uses it"));
    server.stop(Signal::TERM).await;

    assert_same_status(&server, &etcd, database).await;
    let error = server.etcdutl(&ours, &format!("snapshot restore {database} --data-dir=new")).await.unwrap_err();
    assert!(error.contains("--skip-hash-check") && !server.path("new").exists(), "{error}");
    let mut copy = Server::restored(&ours, &server.path(database), "--skip-hash-check").await;
    assert_eq!(served(&copy.client()).await, expected);
    assert!(copy.etcdutl(&ours, "hashkv data").await.unwrap_err().contains("a running member uses data"));
    copy.stop(Signal::TERM).await;

    let size = || fs::metadata(server.path(database)).unwrap().len();
    let before = size();
    let hashed = format!("{}, {}, {}\n", expected.hash, expected.revision, expected.compact_revision);
    for stopped in [&server, &copy] {
        stopped.etcdutl(&ours, "defrag --data-dir data").await.unwrap();
        assert_eq!(
            stopped.etcdutl(&ours, &format!("hashkv {database} --rev {}", expected.revision)).await.unwrap(),
            hashed
        );
    }
    assert!(size() < before);
    assert!(server.etcdutl(&ours, &format!("hashkv {database} --rev 2")).await.unwrap_err().contains("compacted"));
    for (stopped, target) in [(&mut server, &etcd), (&mut copy, &ours)] {
        stopped.start(target).await;
        assert_eq!(served(&stopped.client()).await, expected);
    }
}

#[tokio::test]
async fn etcdutl_hashes_the_writes_that_a_killed_member_has_only_in_its_log() {
    for wal_dir in ["", "--wal-dir=wal"] {
        let (mut server, ours) = (Server::alone(), fairlead());
        server.flags += &format!(" {wal_dir}");
        server.start(&ours).await;
        populate(&server.client(), "/keys", true).await;
        let expected = served(&server.client()).await;
        server.stop(Signal::KILL).await;
        let hashed = format!("{}, {}, {}\n", expected.hash, expected.revision, expected.compact_revision);
        assert_eq!(server.etcdutl(&ours, &format!("hashkv data {wal_dir}")).await.unwrap(), hashed);
        if !wal_dir.is_empty() {
            assert!(server.etcdutl(&ours, "hashkv data").await.unwrap_err().contains("set the member's --wal-dir"));
        }
    }
}
