//! Snapshots whose receiver cannot store them, or whose sender is paused.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;

use super::harness::found;
use super::sick::{http, make_first_lead};
use crate::node::{Node, ports};

const FAILED: &str = "the peer did not install the snapshot";

/// A cluster whose first member leads, and whose last one is down and needs a snapshot.
async fn with_a_member_left_behind(failpoints: u16) -> [Node; 3] {
    let mut servers = found::<3>("--unsafe-no-fsync --snapshot-count=300 --snapshot-catchup-entries=1").await;
    servers[0].environment.push(("GOFAIL_HTTP".to_owned(), format!("127.0.0.1:{failpoints}")));
    servers[0].launch().await;
    servers[0].ready().await;
    servers[2].kill().await;
    make_first_lead(&servers[..2]).await;
    let client = servers[0].client();
    for number in 0..350 {
        assert!(eventually(async || client.put(kv::put(format!("k{number}"), "v")).await.is_ok()).await);
    }
    for server in &servers[..2] {
        assert!(server.logs(&["saved snapshot"]).await);
    }
    servers
}

fn tables(server: &Node) -> Vec<std::ffi::OsString> {
    let state = server.path("data/member/state");
    let generation = state.join(std::fs::read_to_string(state.join("CURRENT")).unwrap().trim());
    let names = generation.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().ends_with(".sst")).collect()
}

#[tokio::test]
async fn failed_attempts_leave_no_table_file_behind() {
    let mut servers = with_a_member_left_behind(ports::<1>()[0]).await;
    let obstacle = servers[2].path("data/member/state/incoming");
    std::fs::write(&obstacle, "").unwrap();
    let (before, client) = (servers[..2].iter().map(tables).collect::<Vec<_>>(), servers[0].client());
    servers[2].launch().await;
    let failures = || servers[..2].iter().map(|it| it.log().matches(FAILED).count()).sum::<usize>();
    for _ in 0..5 {
        assert!(eventually(async || client.put(kv::put("k", "v")).await.is_ok()).await);
        let failed = failures();
        assert!(eventually(async || failures() > failed).await, "{}", servers[0].log());
    }
    for (server, before) in servers.iter().zip(before) {
        assert!(tables(server).iter().all(|name| before.contains(name)), "{:?} after {before:?}", tables(server));
    }
    std::fs::remove_file(obstacle).unwrap();
    servers[2].ready().await;
}

#[tokio::test]
async fn the_next_leaders_files_replace_those_of_a_paused_one() {
    let [failpoints] = ports();
    let mut servers = with_a_member_left_behind(failpoints).await;
    make_first_lead(&servers[..2]).await;
    http(failpoints, "PUT /state_files::piece_sent", "sleep(600000)");
    servers[2].launch().await;
    assert!(servers[2].logs(&["receiving a snapshot"]).await);
    servers[0].signal(Signal::STOP);
    servers[2].ready().await;
    assert!(servers[2].log().contains("cancelled the transfer of a snapshot"), "{}", servers[2].log());
    assert!(servers[1].logs(&["sent the snapshot as files"]).await);
    assert_eq!(servers[2].client().range(kv::key("k349")).await.unwrap().count, 1);
}
