//! Fairlead starts on the data directories of etcd members that were stopped or killed.

use std::fs;
use std::sync::{Arc, Mutex};

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::{self as etcd, kv};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, fairlead, populate};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;

use super::real_etcd;
use super::served::served;

/// Keeps etcd from committing its database, so that the writes are in the WAL only.
pub(super) const LAGGING_DATABASE: &str = " --backend-batch-interval=1h --backend-batch-limit=1000000";

pub(super) async fn start_all(servers: &mut [Server], target: &Target) {
    servers.iter_mut().for_each(|server| server.spawn(target));
    for server in servers {
        server.ready().await;
    }
}

/// The cluster id, the id of the member that responds, and all members.
async fn identity(client: &etcd::Client) -> (u64, u64, Vec<pb::Member>) {
    client.range(kv::key("/")).await.unwrap();
    let pb::MemberListResponse { header, mut members } = client.member_list(true).await.unwrap();
    members.sort_by_key(|member| member.id);
    header.map(|header| (header.cluster_id, header.member_id, members)).unwrap()
}

/// Each acknowledged write: its key and its revision.
pub(super) type Acknowledged = Arc<Mutex<Vec<(String, i64)>>>;

pub(super) async fn write_until_aborted(client: etcd::Client, writer: usize, acknowledged: Acknowledged) {
    for number in 0.. {
        let key = format!("/load/{writer}/{number}");
        if let Ok(response) = client.put(kv::put(key.clone(), "v")).await {
            acknowledged.lock().unwrap().push((key, response.header.unwrap().revision));
        }
    }
}

async fn three_members_move_under_load(signal: Signal) {
    let Some(etcd) = real_etcd() else { return };
    let mut servers = Server::cluster(3);
    servers[0].flags += LAGGING_DATABASE;
    servers[1].flags += " --snapshot-count=40";
    servers[2].flags += " --wal-dir=wal";
    start_all(&mut servers, &etcd).await;
    populate(&servers[0].client(), "/keys", true).await;
    let mut identities = Vec::new();
    for server in &servers {
        identities.push(identity(&server.client()).await);
    }

    let (acknowledged, mut writers) = (Acknowledged::default(), tokio::task::JoinSet::new());
    for (writer, server) in servers.iter().cycle().take(9).enumerate() {
        writers.spawn_boxed(write_until_aborted(server.client(), writer, acknowledged.clone()));
    }
    let reaches = async |count| assert!(eventually(async || acknowledged.lock().unwrap().len() >= count).await);
    reaches(200).await;
    // One member's log ends before the databases of the others.
    servers[2].stop(signal).await;
    let count = acknowledged.lock().unwrap().len();
    reaches(count + 200).await;
    servers[..2].iter().for_each(|server| server.signal(signal));
    writers.shutdown().await;
    for server in &mut servers[..2] {
        server.exited().await;
    }

    for restarted in [false, true] {
        start_all(&mut servers, &fairlead()).await;
        let (client, acknowledged) = (servers[2].client(), acknowledged.lock().unwrap().clone());
        let found = client.range(kv::prefix("/load/")).await.unwrap().kvs;
        for (key, revision) in acknowledged {
            assert!(found.iter().any(|kv| kv.key == key && kv.mod_revision == revision), "{key} is lost");
        }
        client.put(kv::put("/after", "")).await.unwrap();
        let expected = served(&client).await;
        for (server, before) in servers.iter().zip(&identities) {
            assert_eq!(served(&server.client()).await, expected, "{}", server.name);
            assert_eq!(identity(&server.client()).await, *before);
            assert_eq!(server.log().contains("imported etcd's data directory"), !restarted);
        }
        for server in &mut servers {
            server.stop(Signal::KILL).await;
        }
    }
}

#[tokio::test]
async fn three_killed_members_lose_no_acknowledged_write() {
    three_members_move_under_load(Signal::KILL).await;
}

#[tokio::test]
async fn three_stopped_members_lose_no_acknowledged_write() {
    three_members_move_under_load(Signal::TERM).await;
}

#[tokio::test]
async fn wal_with_changes_of_members_and_auth_gives_the_state_that_etcd_served() {
    let Some(etcd) = real_etcd() else { return };
    // With the second flag, the members come from a `.snap` file.
    for flags in [LAGGING_DATABASE, " --snapshot-count=5"] {
        let mut server = Server::alone();
        server.flags += flags;
        server.start(&etcd).await;
        // Their ports stay reserved, and nothing listens there.
        let absent = Server::cluster(4);
        let (client, mut unused) = (server.client(), absent.iter());
        let mut urls = || vec![unused.next().unwrap().url()];
        // etcd drops a change that directly follows another (etcd#14040). A linearizable read in between orders them.
        let settled = async || client.range(kv::key("a")).await.map(|_| &client).unwrap();
        let removed = client.member_add(urls(), true).await.unwrap().member.unwrap().id;
        settled().await.member_add(urls(), true).await.expect_err("etcd logs and rejects a second learner");
        settled().await.member_remove(removed).await.unwrap();
        let learner = settled().await.member_add(urls(), true).await.unwrap().member.unwrap().id;
        settled().await.member_update(learner, urls()).await.unwrap();
        populate(&client, "/keys", false).await;
        enable_auth(&client).await;
        server.login("app").put(kv::put("/app/k", "allowed")).await.unwrap();
        // etcd logs these writes, and denies them when it applies them.
        assert_auth(&server).await;
        let mut before = (served(&server.login("root")).await, identity(&server.login("root")).await);
        // etcd 3.4 lists the learner as a voter after the update, though it has no vote.
        before.1.2.iter_mut().for_each(|member| member.is_learner = member.id == learner);
        server.stop(Signal::KILL).await;

        server.start(&fairlead()).await;
        assert_eq!((served(&server.login("root")).await, identity(&server.login("root")).await), before);
        assert_auth(&server).await;
        server.login("root").member_remove(learner).await.unwrap();
    }
}

#[tokio::test]
async fn import_waits_for_etcd_rejects_damage_resumes_and_can_be_undone() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.start(&etcd).await;
    populate(&server.client(), "/keys", true).await;
    let expected = served(&server.client()).await;
    assert!(server.fails(&fairlead()).await.contains("a running member uses it"));
    server.stop(Signal::TERM).await;

    let wal = server.path("data/member/wal/0000000000000000-0000000000000000.wal");
    for (path, at, expected) in
        [(wal, 5_000, "checksum does not match"), (server.path("data/member/snap/db"), 0, "truncated")]
    {
        let intact = fs::read(&path).unwrap();
        let damaged = if at == 0 {
            intact[..20_000].to_vec()
        } else {
            [&intact[..at], b"\xff", &intact[at + 1..1 << 20]].concat()
        };
        fs::write(&path, &damaged).unwrap();
        let error = server.fails(&fairlead()).await;
        assert!(error.contains(expected) && error.contains("etcd's files are unchanged"), "{error}");
        assert_eq!(
            (fs::read_dir(server.path("data")).unwrap().count(), fs::read(&path).unwrap() == damaged),
            (1, true)
        );
        fs::write(&path, intact).unwrap();
    }

    // What a crash leaves before the first rename, and after it.
    fs::create_dir_all(server.path("data/member.importing/state")).unwrap();
    fs::write(server.path("data/member.importing/state/CURRENT"), "partial").unwrap();
    server.start(&fairlead()).await;
    server.stop(Signal::KILL).await;
    server.fails(&etcd).await;
    fs::rename(server.path("data/member"), server.path("data/member.importing")).unwrap();
    server.fails(&etcd).await;
    server.start(&fairlead()).await;
    assert_eq!(served(&server.client()).await, expected);
    server.stop(Signal::TERM).await;

    fs::remove_dir_all(server.path("data/member")).unwrap();
    fs::remove_file(server.path("data/proxy")).unwrap();
    fs::rename(server.path("data/member.etcd"), server.path("data/member")).unwrap();
    server.start(&etcd).await;
    assert_eq!(served(&server.client()).await, expected);
}

#[tokio::test]
async fn a_received_snapshot_that_etcd_had_not_installed_is_imported() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.flags += " --snapshot-count=5";
    server.start(&etcd).await;
    server.stop(Signal::TERM).await;
    let (snap, database) = (server.path("data/member/snap"), server.path("data/member/snap/db"));
    let outdated = fs::read(&database).unwrap();
    server.start(&etcd).await;
    populate(&server.client(), "/keys", true).await;
    let expected = served(&server.client()).await;
    server.stop(Signal::TERM).await;

    let current = fs::read(&database).unwrap();
    fs::write(&database, outdated).unwrap();
    assert!(server.fails(&fairlead()).await.contains("behind the snapshot"));
    let names = fs::read_dir(&snap).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let newest = names.filter_map(|name| Some(name.strip_suffix(".snap")?.split_once('-')?.1.to_owned())).max();
    fs::write(snap.join(format!("{}.snap.db", newest.unwrap())), current).unwrap();
    server.start(&fairlead()).await;
    assert_eq!(served(&server.client()).await, expected);
}

#[tokio::test]
async fn an_imported_cluster_takes_a_new_member_that_enforces_its_users() {
    let Some(etcd) = real_etcd() else { return };
    let (mut old, mut new) = (Server::alone(), Server::alone());
    old.start(&etcd).await;
    populate(&old.client(), "/keys", true).await;
    enable_auth(&old.client()).await;
    old.stop(Signal::TERM).await;
    old.start(&fairlead()).await;

    let root = old.login("root");
    let added = root.member_add(vec![new.peer_url()], true).await.unwrap().member.unwrap().id;
    new.flags = format!(
        "--data-dir=data --name=new --initial-cluster-state=existing --initial-advertise-peer-urls={} \
         --initial-cluster={}={},new={0}",
        new.peer_url(),
        old.name,
        old.peer_url()
    );
    new.start(&fairlead()).await;
    assert!(eventually(async || root.member_promote(added).await.is_ok()).await, "{}", new.log());
    assert_eq!(served(&new.login("root")).await, served(&root).await);
    assert_auth(&new).await;
}
