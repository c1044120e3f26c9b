//! The switch of one member's directory: its guards against two live stores, and its interruption at each step.

use std::fs::File;
use std::os::unix::process::ExitStatusExt as _;

use fairlead_etcd_client::kv;
use fairlead_test_support::migration::{Server, fairlead, output, populate};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;
use tokio::process::Command;

use super::{assert_fails, back, member_flags, on_cluster, on_member};
use crate::migration::real_etcd;
use crate::migration::served::served;

async fn copy(server: &Server, from: &str, to: &str) {
    output(Command::new("cp").args(["-a", from, to]).current_dir(server.path(""))).await.unwrap();
}

#[tokio::test]
async fn a_directory_from_before_a_cancel_is_never_given_to_etcd() {
    let mut server = Server::alone();
    // After a kill the cancellation is only in the log, and after a stop it is in the database.
    for signal in [Signal::KILL, Signal::TERM] {
        server.start(&fairlead()).await;
        assert!(eventually(async || !server.path("data/member.for-etcd").exists()).await);
        on_cluster(&server, "--yes").await.unwrap();
        copy(&server, "data/member.for-etcd", "outdated").await;
        on_cluster(&server, "--cancel").await.unwrap();
        server.client().put(kv::put("/later", "")).await.unwrap();
        assert!(eventually(async || !server.path("data/member.for-etcd").exists()).await);
        server.stop(signal).await;
        std::fs::rename(server.path("outdated"), server.path("data/member.for-etcd")).unwrap();
        assert_fails(on_member(&server, "").await, "the fence was cancelled");
    }
}

/// Kills the command when it begins to print its line `at` of `lines`: its output then reaches the limit of a file's size.
async fn kill_at(server: &Server, args: &str, lines: &str, at: usize) {
    const LIMIT: u64 = 1 << 20;
    let allowed: usize = lines.split_inclusive('\n').take(at).map(str::len).sum();
    let out = File::options().create(true).append(true).open(server.path("out")).unwrap();
    out.set_len(LIMIT - allowed as u64).unwrap();
    let mut command = Command::new("prlimit");
    command.args([&format!("--fsize={LIMIT}"), "--core=0", crate::PROGRAM, "back-to-etcd"]);
    command.args(member_flags(server, args).split_whitespace()).current_dir(server.path(""));
    assert_eq!(command.stdout(out).status().await.unwrap().signal(), Some(Signal::XFSZ.as_raw()));
}

async fn imported_member_goes_back_and_forth(has_wal_dir: bool) {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.flags += if has_wal_dir { " --wal-dir=wal" } else { "" };
    server.start(&etcd).await;
    server.stop(Signal::TERM).await;
    server.start(&fairlead()).await;
    populate(&server.client(), "/keys", true).await;
    let expected = served(&server.client()).await;
    on_cluster(&server, "--yes").await.unwrap();
    server.stop(Signal::KILL).await;
    let wrong = if has_wal_dir { "--data-dir=data" } else { "--data-dir=data --wal-dir=wal" };
    assert_fails(back(&server, wrong).await, "the member ran with");

    let data = server.path("data");
    copy(&server, "data/member.for-etcd", "prepared").await;
    let switch = async || on_member(&server, "").await.unwrap();
    let undo = async || {
        let lines = on_member(&server, "--cancel").await.unwrap();
        assert!(data.join("member/IDENTITY").exists() && data.join("proxy").exists());
        // As a start of the member would.
        if !data.join("member.for-etcd").exists() {
            copy(&server, "prepared", "data/member.for-etcd").await;
        }
        lines
    };
    let (forth, reverse) = (switch().await, undo().await);
    assert!(forth.lines().count() > 4 && reverse.lines().count() > 3, "{forth}{reverse}");
    // Each killed command is followed by the opposite one, and by itself. The last line is no step.
    for at in 0..forth.lines().count() - 1 {
        kill_at(&server, "", &forth, at).await;
        undo().await;
        kill_at(&server, "", &forth, at).await;
        switch().await;
        undo().await;
    }
    for at in 0..reverse.lines().count() - 1 {
        switch().await;
        kill_at(&server, "--cancel", &reverse, at).await;
        switch().await;
        kill_at(&server, "--cancel", &reverse, at).await;
        undo().await;
    }
    assert!(!data.join("member.fairlead").exists() && !data.join("member.fairlead.1").exists());
    server.start(&fairlead()).await;
    on_cluster(&server, "--cancel").await.unwrap();
    assert_eq!(served(&server.client()).await, expected);

    on_cluster(&server, "--yes").await.unwrap();
    server.stop(Signal::TERM).await;
    kill_at(&server, "", &forth, 1).await;
    server.fails(&etcd).await;
    on_member(&server, "").await.unwrap();
    assert!(server.fails(&fairlead()).await.contains("was switched to etcd, which has not served"));
    let ahead =
        async |server: &Server| output(&mut server.command_as(crate::PROGRAM.as_ref(), Some("import-ahead"))).await;
    assert_fails(ahead(&server).await, "which has not served");
    server.start(&etcd).await;
    assert_eq!(served(&server.client()).await, expected);
    server.client().put(kv::put("/in-etcd", "")).await.unwrap();
    let expected = served(&server.client()).await;
    assert_fails(on_member(&server, "--cancel").await, "etcd is running");
    server.stop(Signal::KILL).await;
    assert_fails(on_member(&server, "--cancel").await, "etcd has had a leader");
    // A repeated command changes nothing, and the way to Fairlead is an import again, which no mere restart begins.
    on_member(&server, "").await.unwrap();
    assert!(server.fails(&fairlead()).await.contains("has gone back to etcd"));
    assert_fails(ahead(&server).await, "member/FROM-FAIRLEAD");
    std::fs::remove_file(data.join("member/FROM-FAIRLEAD")).unwrap();
    server.start(&fairlead()).await;
    assert_eq!(served(&server.client()).await, expected);
    on_cluster(&server, "--yes").await.unwrap();
    server.stop(Signal::TERM).await;
    on_member(&server, "").await.unwrap();
    server.start(&etcd).await;
    assert_eq!(served(&server.client()).await, expected);
    assert!(data.join("member.fairlead.1/IDENTITY").exists() && data.join("member.etcd.1/snap/db").exists());
}

#[tokio::test]
async fn an_interrupted_switch_is_finished_or_undone() {
    imported_member_goes_back_and_forth(false).await;
}

#[tokio::test]
async fn an_interrupted_switch_with_a_wal_dir_is_finished_or_undone() {
    imported_member_goes_back_and_forth(true).await;
}
