//! A member that needs a snapshot, while either side is killed at each step of the transfer.

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;

use super::harness::found;
use super::sick::{http, make_first_lead};
use crate::node::{Node, ports};

/// Returns whether anything of a transfer is left in the member's state directory.
fn has_leftovers(server: &Node) -> bool {
    let entries = std::fs::read_dir(server.path("data/member/state")).unwrap();
    entries.count() != ["CURRENT", "one generation"].len()
}

#[tokio::test]
async fn a_transfer_survives_a_kill_at_each_step() {
    let flags = "--unsafe-no-fsync --snapshot-count=100 --snapshot-catchup-entries=1";
    let (mut servers, [failpoints]) = (found::<3>(flags).await, ports());
    servers[2].kill().await;
    let client = servers[0].client();
    let mut revision = 0;
    for number in 0..600 {
        let value: Vec<u8> = rand::random_iter().take(3000).collect();
        let put = kv::put(format!("k{number}"), value);
        let written =
            eventually(async || client.put(put.clone()).await.map(|it| revision = it.header.unwrap().revision).is_ok());
        assert!(written.await);
    }
    servers[0].environment.push(("GOFAIL_HTTP".to_owned(), format!("127.0.0.1:{failpoints}")));
    let crash_receiver_at = async |receiver: &mut Node, step: &str| {
        receiver.environment = vec![("GOFAIL_FAILPOINTS".to_owned(), format!("{step}=panic"))];
        receiver.launch().await;
        assert_ne!(receiver.exit().await, Some(0));
        assert!(receiver.log().contains(&format!("failpoint {step} panic")), "{}", receiver.log());
        receiver.environment.clear();
    };

    for step in ["linked", "piece_sent"] {
        servers[0].launch().await;
        servers[0].ready().await;
        make_first_lead(&servers[..2]).await;
        http(failpoints, &format!("PUT /state_files::{step}"), "panic");
        // The other member leads next, and must not finish the transfer.
        servers[2].environment =
            vec![("GOFAIL_FAILPOINTS".to_owned(), "state_files::received=sleep(600000)".to_owned())];
        servers[2].launch().await;
        assert_ne!(servers[0].exit().await, Some(0));
        servers[2].kill().await;
    }
    servers[0].launch().await;
    servers[0].ready().await;
    crash_receiver_at(&mut servers[2], "raftBeforeApplySnap").await;
    for step in ["adopted", "prepared", "piece_written", "received", "verified"] {
        crash_receiver_at(&mut servers[2], &format!("state_files::{step}")).await;
    }
    servers[2].launch().await;
    servers[2].ready().await;

    let sent = || servers[..2].iter().flat_map(|it| it.log().lines().map(str::to_owned).collect::<Vec<_>>());
    assert!(eventually(async || sent().any(|line| line.contains("sent the snapshot as files"))).await);
    let hashes = servers.each_ref().map(|server| {
        let response =
            http(server.client_port, "POST /v3/maintenance/hashkv", &format!(r#"{{"revision":{revision}}}"#));
        response.split_once(r#""hash":"#).unwrap_or_else(|| panic!("{response}")).1.to_owned()
    });
    assert!(hashes[0] == hashes[1] && hashes[0] == hashes[2], "{hashes:?}");
    assert!(eventually(async || !servers.iter().any(has_leftovers)).await);
}
