//! `snapshot save --format zstd`, and the commands that read such a backup.

use std::fs;

use fairlead_etcd_client::kv;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, fairlead, output, populate};

use super::real_etcd;
use super::served::served;

const AS_ROOT: &str = "--user=root:root-password";

/// Runs `snapshot ARGS` beside `server`. It can create no temporary directory.
async fn snapshot(server: &Server, args: &str) -> Result<String, String> {
    let mut command = tokio::process::Command::new(crate::PROGRAM);
    command.arg("snapshot").args(args.split_whitespace()).env("TMPDIR", server.path("absent"));
    output(command.current_dir(server.path(""))).await
}

async fn save(server: &Server, flags: &str) -> Result<String, String> {
    snapshot(server, &format!("save --format zstd saved.zst --endpoints {} {flags}", server.url())).await
}

#[tokio::test]
async fn zstd_backup_needs_root_and_restores_without_a_temporary_copy() {
    let mut source = Server::alone();
    source.start(&fairlead()).await;
    enable_auth(&source.client()).await;
    let root = source.login("root");
    populate(&root, "/first", true).await;
    let error = save(&source, "--user=app:app-password").await.unwrap_err();
    assert!(error.contains("permission denied"), "{error}");
    save(&source, AS_ROOT).await.unwrap();
    let (file, expected) = (source.path("saved.zst"), served(&root).await);
    let status = snapshot(&source, "status saved.zst -w json").await.unwrap();
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["revision"], expected.revision);
    assert!(file.metadata().unwrap().len() < status["totalSize"].as_u64().unwrap() / 5, "{status}");
    let hashed = source.etcdutl(&fairlead(), "hashkv saved.zst").await.unwrap();
    assert!(hashed.contains(&expected.hash.to_string()), "{hashed}");

    let mut restored = Server::alone();
    snapshot(&restored, &format!("restore {} {}", file.display(), restored.flags)).await.unwrap();
    restored.start(&fairlead()).await;
    let client = restored.login("root");
    assert_eq!(served(&client).await, expected);
    let members = client.member_list(true).await.unwrap().members;
    assert_eq!(Vec::from_iter(members.into_iter().flat_map(|it| it.peer_ur_ls)), [restored.peer_url()]);
    assert_auth(&restored).await;
    client.put(kv::put("/later", "1")).await.unwrap();
}

#[tokio::test]
async fn truncated_or_damaged_zstd_backup_changes_nothing() {
    let mut source = Server::alone();
    source.start(&fairlead()).await;
    populate(&source.client(), "/first", false).await;
    save(&source, "").await.unwrap();
    let whole = fs::read(source.path("saved.zst")).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() - 20] ^= 0xff;
    for damaged in [&whole[..whole.len() - 1], &whole[..whole.len() - 100], &changed] {
        fs::write(source.path("damaged.zst"), damaged).unwrap();
        for command in ["status damaged.zst", "restore damaged.zst --data-dir=new"] {
            let error = snapshot(&source, command).await.unwrap_err();
            assert!(error.contains("damaged.zst is damaged"), "{error}");
        }
        assert!(!source.path("new").exists());
    }
}

#[tokio::test]
async fn zstd_backup_of_etcd_fails_and_leaves_no_file() {
    let Some(etcd) = real_etcd() else { return };
    let mut source = Server::alone();
    source.start(&etcd).await;
    let error = save(&source, "").await.unwrap_err();
    assert!(error.contains("cannot send a snapshot in zstd"), "{error}");
    assert!(!source.path("saved.zst").exists() && !source.path("saved.zst.part").exists());
}
