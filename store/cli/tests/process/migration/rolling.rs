//! The procedures of `docs/moving-from-etcd.md`: a move of one member at a time, the way back, and restores after an import.

use std::fs;
use std::time::Duration;

use fairlead_etcd_client::kv;
use fairlead_task::SpawnBoxed as _;
use fairlead_test_support::migration::{Server, fairlead, output, populate};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::directories::{Acknowledged, start_all, write_until_aborted};
use super::real_etcd;
use super::served::served;

const ACCEPTED: &str = "established TCP streaming connection with remote peer";

pub(super) fn assert_no_snapshot(server: &Server) {
    assert!(!server.log().contains("receiving a snapshot"), "{} has not caught up from the log", server.name);
}

pub(super) async fn assert_has_all(server: &Server, acknowledged: &Acknowledged) {
    // Taken before the read, since the writers go on.
    let acknowledged = acknowledged.lock().unwrap().clone();
    let found = server.client().range(kv::prefix("/load/")).await.unwrap().kvs;
    for (key, revision) in &acknowledged {
        assert!(found.iter().any(|kv| kv.key == key && kv.mod_revision == *revision), "{key} is lost");
    }
}

#[tokio::test]
async fn members_move_one_at_a_time_and_back_by_snapshot_without_losing_a_write() {
    let Some(etcd) = real_etcd() else { return };
    let mut servers = Server::cluster(3);
    start_all(&mut servers, &etcd).await;
    populate(&servers[0].client(), "/keys", true).await;
    let (acknowledged, mut writers) = (Acknowledged::default(), JoinSet::new());
    let write = |servers: &[Server], writers: &mut JoinSet<()>, round: usize| {
        for (number, server) in servers.iter().enumerate() {
            let acknowledged = acknowledged.clone();
            writers.spawn_boxed(write_until_aborted(server.client(), 3 * round + number, acknowledged));
        }
    };
    // New writers for each step, since a call may wait at a member without a quorum.
    let writes_go_on = async |servers: &[Server], writers: &mut JoinSet<()>, round| {
        writers.shutdown().await;
        write(servers, writers, round);
        let count = acknowledged.lock().unwrap().len();
        assert!(eventually(async || acknowledged.lock().unwrap().len() >= count + 60).await, "round {round}");
    };
    writes_go_on(&servers, &mut writers, 0).await;

    for moved in 0..3 {
        servers[moved].stop(Signal::TERM).await;
        // Only the move itself then keeps the log for the first member.
        let flags = format!("{} --snapshot-catchup-entries=1", servers[moved].flags);
        let flags = std::mem::replace(&mut servers[moved].flags, flags);
        servers[moved].spawn(&fairlead());
        servers[moved].flags = flags;
        assert!(eventually(async || servers[moved].log().contains("imported etcd's data directory")).await);
        if moved == 0 {
            writes_go_on(&servers[1..], &mut writers, 1).await;
            let count = acknowledged.lock().unwrap().len();
            assert!(eventually(async || acknowledged.lock().unwrap().len() >= count + 400).await);
            assert!(!servers[0].log().contains(crate::node::READY) && !servers[0].log().contains(ACCEPTED));
            continue;
        }
        for server in &mut servers[..=moved] {
            server.ready().await;
            assert!(eventually(async || server.log().contains(ACCEPTED)).await);
            assert_no_snapshot(server);
        }
        if moved == 1 {
            let client = servers[2].client();
            let stale = tokio::time::timeout(Duration::from_secs(1), client.put(kv::put("/stale", ""))).await;
            assert!(!matches!(stale, Ok(Ok(_))), "the last etcd acknowledges a write");
        }
        writes_go_on(&servers[..=moved], &mut writers, 1 + moved).await;
    }
    assert_has_all(&servers[2], &acknowledged).await;

    // The way back: the followers stop, and the leader's term shows that no other has taken over.
    let before = servers[0].client().status().await.unwrap();
    let mut leader = 0;
    for (at, server) in servers.iter().enumerate() {
        if server.client().status().await.unwrap().header.unwrap().member_id == before.leader {
            leader = at;
        }
    }
    for at in (0..3).filter(|at| *at != leader) {
        servers[at].stop(Signal::TERM).await;
    }
    assert_eq!(servers[leader].client().status().await.unwrap().raft_term, before.raft_term);
    servers[leader].stop(Signal::TERM).await;
    writers.shutdown().await;
    let (mut salvage, saved) = (Command::new(crate::PROGRAM), servers[leader].path("saved.db"));
    salvage.args("member repair --data-dir data --salvage --output saved.db".split(' '));
    output(salvage.current_dir(servers[leader].path(""))).await.unwrap();
    for server in &servers {
        server.fails(&etcd).await;
        fs::rename(server.path("data"), server.path("data.fairlead")).unwrap();
        server.etcdutl(&etcd, &format!("snapshot restore {} {}", saved.display(), server.flags)).await.unwrap();
    }
    start_all(&mut servers, &etcd).await;
    assert_has_all(&servers[2], &acknowledged).await;
    assert_eq!(servers[0].client().range(kv::key("/stale")).await.unwrap().count, 0);
}

#[tokio::test]
async fn the_files_of_an_import_stop_no_later_restore_and_are_kept() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    populate(&server.client(), "/keys", true).await;
    let expected = served(&server.client()).await;
    server.save("").await;
    server.stop(Signal::TERM).await;
    let original = fs::read(server.path("data/member/snap/db")).unwrap();
    server.start(&fairlead()).await;

    for (tool, kept) in [(fairlead(), "member.etcd"), (etcd, "member.etcd.1"), (fairlead(), "member.etcd.1")] {
        server.client().put(kv::put("/later", "")).await.unwrap();
        server.stop(Signal::KILL).await;
        fs::remove_dir_all(server.path("data/member")).unwrap();
        let restore = format!("snapshot restore saved.db {}", server.flags);
        if tool.name() == fairlead().name() {
            server.etcdutl(&tool, &restore).await.unwrap();
        } else {
            server.etcdutl(&tool, &(restore + " --data-dir=new")).await.unwrap();
            fs::rename(server.path("new/member"), server.path("data/member")).unwrap();
        }
        server.start(&fairlead()).await;
        assert_eq!(served(&server.client()).await, expected);
        assert!(fs::read(server.path(&format!("data/{kept}/snap/db"))).unwrap() == original, "{kept}");
    }
}
