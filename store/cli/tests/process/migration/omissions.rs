//! What etcd's files lack, or have and Fairlead cannot hold, is never passed over in silence.

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_test_support::migration::{Server, fairlead, output};
use rustix::process::Signal;
use tokio::process::Command;

use super::real_etcd;
use crate::flags::Seen;
use crate::node::Node;

async fn v2(server: &Server, method: &str, path: &str) {
    let url = format!("{}/v2/keys/{path}", server.url());
    output(Command::new("curl").args(["-sf", "--noproxy", "*", "-X", method, &url])).await.unwrap();
}

#[tokio::test]
async fn keys_of_the_v2_api_stop_the_import_until_they_are_gone() {
    let Some(etcd) = real_etcd() else { return };
    // With the second flag they are in a snapshot, and not in the log after it.
    for flags in [" --enable-v2", " --enable-v2 --snapshot-count=3"] {
        let mut server = Server::alone();
        server.flags += flags;
        server.start(&etcd).await;
        v2(&server, "PUT", "directory/kept?value=1").await;
        v2(&server, "PUT", "expired?value=1&ttl=1").await;
        for _ in 0..10 {
            server.client().put(kv::put("key", "value")).await.unwrap();
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let ahead = output(&mut server.command_as(&crate::settings::program(), Some("import-ahead"))).await;
        assert!(ahead.unwrap_err().contains("/directory/kept"));
        server.stop(Signal::TERM).await;
        assert!(server.fails(&fairlead()).await.contains("/directory/kept"));

        server.start(&etcd).await;
        v2(&server, "DELETE", "directory/kept").await;
        server.stop(Signal::TERM).await;
        server.start(&fairlead()).await;
    }
}

pub(super) async fn dropped_v2_keys(seen: &mut Seen) {
    let mut node = Node::new("http", "--enable-v2");
    node.args.retain(|arg| !arg.starts_with("--log-outputs"));
    node.add(&format!("--initial-cluster=default={}", node.peer_url));
    node.launch_with(&mut Command::new(crate::real_etcd())).await;
    let url = format!("{}/v2/keys/a?value=1", crate::node::url(node.client_port));
    let put = async || output(Command::new("curl").args(["-sf", "--noproxy", "*", "-X", "PUT", &url])).await.is_ok();
    assert!(fairlead_test_support::wait::eventually(put).await);
    node.signal(Signal::TERM);
    node.exit().await;
    let is_refused = node.fails_with("").await.contains("keys of the v2 API");
    node.add("--log-outputs=member.log --v2-deprecation=write-only-drop-data");
    node.start().await;
    seen.check(&node, "v2-deprecation", is_refused);
}

#[tokio::test]
async fn a_watch_from_the_compact_revision_has_its_delete_or_is_compacted() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    let client = server.client();
    client.put(kv::put("key", "old")).await.unwrap();
    let revision = client.delete_range(kv::delete("key")).await.unwrap().header.unwrap().revision;
    client.put(kv::put("key", "new")).await.unwrap();
    client.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    server.stop(Signal::TERM).await;
    server.start(&fairlead()).await;
    server.save("").await;
    let restored = Server::restored(&fairlead(), &server.path("saved.db"), "").await;
    for client in [server.client(), restored.client()] {
        assert_eq!(client.range(pb::RangeRequest { revision, ..kv::key("key") }).await.unwrap().count, 0);
        let (mut watch, mut told) = (client.watch(kv::watch_key("key").from(revision)), String::new());
        while !["Compacted", "Delete", "new"].iter().any(|it| told.contains(it)) {
            told = format!("{:?}", watch.next().await);
        }
        assert!(told.contains("Compacted") || told.contains("Delete"), "{told}");
    }
}

#[tokio::test]
async fn the_term_in_our_backup_does_not_count_once_etcd_3_4_has_continued_it() {
    let Some(etcd) = real_etcd() else { return };
    let mut ours = Server::alone();
    ours.start(&fairlead()).await;
    ours.save("").await;
    let mut server = Server::restored(&etcd, &ours.path("saved.db"), "").await;
    if !server.client().status().await.unwrap().version.starts_with("3.4.") {
        return fairlead_dev::skip!("this etcd is newer than 3.4");
    }
    server.stop(Signal::TERM).await;
    let wal = server.path("data/member/wal");
    output(Command::new("cp").arg("-a").args([&wal, &server.path("earlier")])).await.unwrap();
    server.start(&etcd).await;
    server.client().put(kv::put("key", "value")).await.unwrap();
    server.stop(Signal::TERM).await;
    // As after a crash: the database is ahead of the log, and only its term could say which entry it is at.
    std::fs::rename(&wal, server.path("later")).unwrap();
    std::fs::rename(server.path("earlier"), &wal).unwrap();
    assert!(server.fails(&fairlead()).await.contains("which the WAL does not have"));
    std::fs::remove_dir_all(&wal).unwrap();
    std::fs::rename(server.path("later"), &wal).unwrap();
    server.start(&fairlead()).await;
    assert_eq!(server.client().range(kv::key("key")).await.unwrap().count, 1);
}
