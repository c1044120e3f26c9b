//! `snapshot status` and `snapshot restore` on backups that a released binary wrote, and the members that start from them.

use std::path::Path;
use std::process::Command;

use fairlead_etcd_client as etcd;
use fairlead_test_support::member::Member;

use super::released::{RELEASES, events, expected, keys, leases, start, state, unpack};

/// Runs `fairlead snapshot` in `directory`; returns its output, or its error message.
pub(crate) fn snapshot(directory: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(crate::PROGRAM);
    let output = command.arg("snapshot").args(arguments.split(' ')).current_dir(directory).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Starts a member on the directory `d`, with a name, a token and a peer URL that differ from those of the restore.
pub(crate) async fn start_restored(directory: &Path, name: &str) -> (Member, etcd::Client) {
    let flags = format!(
        "--data-dir=d --name={name} --initial-cluster-token=old --initial-cluster={name}=unix://peer:1 \
         --listen-peer-urls=unix://peer:1 --initial-advertise-peer-urls=unix://peer:1"
    );
    let (mut member, client) = start(directory, &flags.split(' ').collect::<Vec<_>>());
    member.logged("ready to serve client requests").await;
    (member, client)
}

#[tokio::test]
async fn backup_restores_whole_and_serves_under_any_name_and_token() {
    for release in RELEASES {
        assert_restores_whole(&format!("{release}/backup")).await;
    }
    assert_restores_whole("2220ecaf/zstd").await;
}

async fn assert_restores_whole(fixture: &str) {
    let (directory, expected) = (unpack(fixture), expected(fixture).state);
    let status = snapshot(directory.path(), "status backup.snap").unwrap();
    assert_eq!(status.split(", ").nth(1), Some(&*expected.revision.to_string()));
    std::fs::create_dir(directory.path().join("d")).unwrap();
    snapshot(directory.path(), "restore backup.snap --data-dir=d --initial-cluster-token=new --skip-hash-check=true")
        .unwrap();
    for name in ["m3", "renamed"] {
        let (mut member, client) = start_restored(directory.path(), name).await;
        assert_eq!(state(&client).await, expected);
        let listed = client.member_list(true).await.unwrap().members;
        assert_eq!(listed.iter().map(|member| &member.name).collect::<Vec<_>>(), [name]);
        member.process.kill().await.unwrap();
    }
}

#[tokio::test]
async fn bumped_restore_keeps_keys_and_leases_and_ends_old_watches() {
    let (directory, expected) = (unpack("469ad0c/backup"), expected("469ad0c/backup").state);
    let restore = |flags: &str| snapshot(directory.path(), &format!("restore backup.snap --data-dir=d {flags}"));
    for alone in ["--bump-revision=1000000", "--mark-compacted"] {
        assert!(restore(alone).unwrap_err().contains("--mark-compacted is required"));
    }
    restore("--bump-revision=1000000 --mark-compacted").unwrap();
    let (_member, client) = start_restored(directory.path(), "m3").await;
    let bumped = expected.revision + 1_000_000;
    assert_eq!(keys(&client, bumped).await.unwrap(), expected.keys[&expected.revision]);
    assert_eq!(leases(&client).await, expected.leases);
    assert!(matches!(events(&client, expected.revision + 100, bumped).await, Err(etcd::Error::Compacted { .. })));
    let next = client.put(etcd::kv::put("/new", "1")).await.unwrap().header.unwrap().revision;
    let event = format!("put /new=1 created {next} modified {next} version 1 lease 0");
    assert_eq!(events(&client, bumped, next).await.unwrap(), [event]);
}

#[test]
fn backup_that_a_compaction_overtook_is_rejected() {
    let directory = unpack("469ad0c/damaged");
    for command in ["status damaged.snap", "restore damaged.snap --data-dir=d"] {
        let error = snapshot(directory.path(), command).unwrap_err();
        assert!(error.contains("revisions 3 to 6 are missing from the history"), "{error}");
    }
    assert!(!directory.path().join("d").exists());
}

#[test]
fn etcdutl_logs_the_messages_that_scripts_wait_for() {
    use std::os::unix::process::CommandExt as _;

    let directory = unpack("469ad0c/backup");
    for (arguments, message) in [
        ("snapshot restore backup.snap --data-dir=d", "added member"),
        ("defrag --data-dir=d --timeout=5s", "finished defragmenting directory"),
    ] {
        let mut command = Command::new(crate::PROGRAM);
        let output = command.arg0("etcdutl").args(arguments.split(' ')).current_dir(&directory).output().unwrap();
        assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
    }
}
