//! The archive that a released binary wrote restores to what that binary served, and a current member continues it.

use std::path::Path;

use fairlead_etcd_client as etcd;
use fairlead_test_support::wait::eventually;
use serde_json::Value;

use super::released::{expected, keys, leases, start, state, unpack};
use super::restore::{snapshot, start_restored};

/// Each has a stopped member, and its archive in `m1.archive`.
const FIXTURES: [&str; 3] = ["b2f8f472/archive", "fcb3491a/archive", "2220ecaf/archive"];

/// The keys and leases of a member that is restored from the archive in `directory`.
async fn restored(directory: &Path, point: &[&str]) -> (Vec<String>, Vec<String>) {
    snapshot(directory, &[&["restore m1.archive --data-dir=d"], point].concat().join(" ")).unwrap();
    let (mut member, client) = start_restored(directory, "restored").await;
    let served = (keys(&client, 0).await.unwrap(), leases(&client).await);
    member.process.kill().await.unwrap();
    std::fs::remove_dir_all(directory.join("d")).unwrap();
    served
}

fn ranges(directory: &Path) -> Vec<Value> {
    let listed: Value = serde_json::from_str(&snapshot(directory, "ls m1.archive -w json").unwrap()).unwrap();
    listed["ranges"].as_array().unwrap().clone()
}

#[test]
fn archive_verifies_and_lists_the_same_changes() {
    for fixture in FIXTURES {
        let directory = unpack(fixture);
        snapshot(directory.path(), "status m1.archive").unwrap();
        let changes = snapshot(directory.path(), "changes m1.archive").unwrap();
        assert_eq!(changes.lines().collect::<Vec<_>>(), expected(fixture).changes, "{fixture}");
    }
}

#[test]
fn archive_of_0_5_0_has_a_record_that_misses_a_deleted_segment() {
    let directory = unpack("fcb3491a/archive");
    let directory = directory.path();
    let timeline = directory.join("m1.archive").join(ranges(directory)[0]["timeline"].as_str().unwrap());
    let record: Value = serde_json::from_slice(&std::fs::read(timeline.join("record.json")).unwrap()).unwrap();
    assert_eq!(record["content"]["format"], 1);
    let segments = Vec::from_iter(std::fs::read_dir(timeline.join("changes")).unwrap().map(|it| it.unwrap().path()));
    for segment in &segments {
        assert!(std::fs::read(segment).unwrap().starts_with(b"fairlead-changes\0\0\0\x02"), "{}", segment.display());
    }
    // Nothing but the record tells that there were any.
    segments.iter().for_each(|segment| std::fs::remove_file(segment).unwrap());
    snapshot(directory, "status m1.archive").unwrap_err();
}

#[tokio::test]
async fn encrypted_archive_restores_with_its_key() {
    for fixture in ["fcb3491a/encrypted", "2220ecaf/encrypted"] {
        let (directory, state) = (unpack(fixture), expected(fixture).state);
        snapshot(directory.path(), "restore m1.archive --data-dir=without-key").unwrap_err();
        let served = restored(directory.path(), &["--key-file=m1.key"]).await;
        assert_eq!(served, (state.keys[&state.revision].clone(), state.leases), "{fixture}");
    }
}

#[tokio::test]
async fn archive_restores_the_keys_of_each_point() {
    for fixture in FIXTURES {
        assert_restores_each_point(fixture).await;
    }
}

async fn assert_restores_each_point(fixture: &str) {
    let (directory, expected) = (unpack(fixture), expected(fixture));
    let (directory, state) = (directory.path(), expected.state);
    let later = state.keys.iter().rev().step_by(3).take(3);
    for (revision, keys) in expected.compacted_keys.iter().chain(later) {
        let point = format!("--to-revision={revision}");
        assert_eq!(restored(directory, &[&point]).await.0, *keys, "{point}");
    }
    // A line starts with the time and the revision of its change.
    let change: Vec<&str> = expected.changes[expected.changes.len() / 2].split(' ').collect();
    assert_eq!(restored(directory, &["--to-time", change[0]]).await.0, state.keys[&change[1].parse().unwrap()]);
    assert_eq!(restored(directory, &[]).await, (state.keys[&state.revision].clone(), state.leases));
}

#[tokio::test]
async fn member_on_the_released_data_continues_the_archive() {
    for fixture in FIXTURES {
        assert_continues(fixture).await;
    }
}

async fn assert_continues(fixture: &str) {
    let (directory, mut expected) = (unpack(fixture), expected(fixture));
    let directory = directory.path();
    let [before] = &ranges(directory)[..] else { panic!("the fixture has one range") };
    // With an interval of a century, no backup is due and nothing expires, whatever the date.
    let archive = ["--archive-to=m1.archive", "--archive-interval=100ms", "--backup-interval=876000h"];
    expected.flags[0].extend(archive.map(String::from));
    let (mut member, client) = start(directory, &expected.flags[0]);
    member.logged("ready to serve client requests").await;
    assert_eq!(state(&client).await, expected.state);

    let revision = client.put(etcd::kv::put("/new", "1")).await.unwrap().header.unwrap().revision;
    let is_archived = async || ranges(directory).iter().any(|range| range["lastRevision"] == revision);
    assert!(eventually(is_archived).await, "{:#?}", ranges(directory));
    let served = (keys(&client, revision).await.unwrap(), leases(&client).await);
    member.process.kill().await.unwrap();

    let after = ranges(directory);
    assert_eq!(after.len(), 1, "{after:#?}");
    // So a restore replays the segments of both binaries on the released backup.
    for field in ["timeline", "firstRevision", "backups"] {
        assert_eq!(after[0][field], before[field], "{field}");
    }
    assert_eq!(restored(directory, &[]).await, served);
    let point = format!("--to-revision={}", revision - 1);
    assert_eq!(restored(directory, &[&point]).await.0, expected.state.keys[&(revision - 1)]);
}
