//! What a fenced cluster rejects and reports, and the whole way back of three members.

use std::time::Duration;

use fairlead_etcd_client::{self as etcd, kv, pb};
use fairlead_store::state::fence::{MESSAGE, PATH};
use fairlead_task::SpawnBoxed as _;
use fairlead_test_support::migration::{Server, assert_auth, enable_auth, fairlead, populate};
use fairlead_test_support::wait::eventually;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::Command;

use super::{ROOT, assert_fails, back, on_cluster, on_member};
use crate::migration::directories::{Acknowledged, start_all, write_until_aborted};
use crate::migration::real_etcd;
use crate::migration::served::served;
use crate::released;

#[track_caller]
fn assert_fenced<T: std::fmt::Debug>(result: Result<T, etcd::Error>) {
    let error = result.unwrap_err();
    assert!(error.is_transient() && error.message() == MESSAGE, "{error:?}");
}

/// A client that does not repeat a read for long.
fn hasty(server: &Server) -> etcd::Client {
    let options = etcd::Options { request_timeout: Duration::from_secs(2), ..Default::default() };
    etcd::Client::connect([server.url()], options).unwrap()
}

/// The response to a request without a body.
async fn http(server: &Server, request: &str, headers: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(server.url().trim_start_matches("http://")).await.unwrap();
    let request = format!("{request} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn a_fenced_member_rejects_clients_and_says_why_and_a_cancel_costs_no_lease() {
    const TTL: u64 = 4;
    let mut server = Server::alone();
    server.start(&fairlead()).await;
    let (client, hasty) = (server.client(), hasty(&server));
    assert_fails(on_cluster(&server, "").await, "add --yes");
    assert!(http(&server, &format!("PUT {PATH}"), "Origin: http://127.0.0.1\r\n").await.contains("403 Forbidden"));
    let lease = client.lease_grant(TTL.cast_signed(), 0).await.unwrap().id;
    let put = client.put(pb::PutRequest { lease, ..kv::put("/leased", "") }).await.unwrap();
    let revision = put.header.unwrap().revision;
    assert!(http(&server, &format!("PUT {PATH}"), "").await.contains(r#""is_set":true"#));
    let outlasted = tokio::time::sleep(Duration::from_secs(TTL + 1));
    assert!(on_cluster(&server, "").await.unwrap().contains(&format!("up to revision {revision}.")));

    assert_fenced(client.put(kv::put("/k", "")).await);
    assert_fenced(client.lease_grant(60, 0).await);
    assert_fenced(client.lease_revoke(lease).await);
    assert_fenced(client.compact(pb::CompactionRequest { revision, physical: false }).await);
    assert_fenced(client.role_add("role").await);
    assert_fenced(client.member_add(vec!["http://127.0.0.1:1".into()], true).await);
    let (read, renewal) = tokio::join!(hasty.range(kv::key("/leased")), hasty.lease_renew(lease));
    assert_fenced(read);
    assert_fenced(renewal);
    for (path, expected) in [
        ("/health", MESSAGE),
        ("/readyz", MESSAGE),
        ("/livez", "200 OK"),
        ("/health?serializable=true&exclude=NOSPACE", "200 OK"),
    ] {
        let response = http(&server, &format!("GET {path}"), "").await;
        assert!(response.contains(expected), "{path}: {response}");
    }
    let doctor = Command::new(crate::PROGRAM).args(["doctor", "--endpoints", &server.url()]).output().await.unwrap();
    let report = String::from_utf8(doctor.stdout).unwrap();
    assert!(!doctor.status.success() && report.contains("with --cancel to serve again"), "{report}");
    server.save("").await;
    let restored = Server::restored(&fairlead(), &server.path("saved.db"), "").await;
    restored.client().put(kv::put("/k", "")).await.unwrap();

    outlasted.await;
    let stale = client.range(pb::RangeRequest { serializable: true, ..kv::key("/leased") }).await.unwrap();
    assert_eq!((stale.count, stale.header.unwrap().revision), (1, revision));
    on_cluster(&server, "--cancel").await.unwrap();
    assert!(eventually(async || !server.path("data/member.for-etcd").exists()).await);
    assert_eq!(client.lease_renew(lease).await.unwrap(), TTL.cast_signed());
    assert_eq!(client.put(kv::put("/k", "")).await.unwrap().header.unwrap().revision, revision + 1);
    assert!(eventually(async || client.range(kv::key("/leased")).await.unwrap().count == 0).await, "leases age again");
}

#[tokio::test]
async fn a_cluster_that_may_have_an_older_member_is_not_fenced() {
    const FIXTURE: &str = "b2f8f472/cluster";
    let (directory, expected) = (released::unpack(FIXTURE), released::expected(FIXTURE));
    let mut members: Vec<_> =
        expected.flags[..2].iter().map(|flags| released::start(directory.path(), flags)).collect();
    for (member, _) in &mut members {
        member.logged(crate::node::READY).await;
    }
    let client = members[0].1.with_credentials(etcd::Credentials::new("root", "secret"));
    let args =
        format!("--endpoints={} --user=root:secret --yes --with-printed-settings", client.endpoints().next().unwrap());
    assert_fails(back(&Server::alone(), &args).await, "needs cluster version 8");
    client.put(kv::put("/k", "")).await.unwrap();
}

#[tokio::test]
async fn three_members_go_back_under_load_with_every_write_although_each_is_killed() {
    let Some(etcd) = real_etcd() else { return };
    let mut servers = Server::cluster(3);
    servers[1].flags += " --wal-dir=wal";
    start_all(&mut servers, &fairlead()).await;
    populate(&servers[0].client(), "/keys", true).await;
    enable_auth(&servers[0].client()).await;
    let members = servers[0].login("root").member_list(true).await.unwrap().members;
    assert_fails(on_cluster(&servers[0], "--yes --user=app:app-password").await, "needs the root role");
    assert!(http(&servers[0], &format!("PUT {PATH}"), "").await.contains("403 Forbidden"));

    // This member is down when the fence is set.
    servers[2].stop(Signal::KILL).await;
    let (acknowledged, mut writers) = (Acknowledged::default(), tokio::task::JoinSet::new());
    for (writer, server) in servers[..2].iter().cycle().take(4).enumerate() {
        writers.spawn_boxed(write_until_aborted(server.login("root"), writer, acknowledged.clone()));
    }
    assert!(eventually(async || acknowledged.lock().unwrap().len() >= 100).await);
    assert_fails(on_cluster(&servers[0], ROOT).await, "were not checked, because it does not respond");
    let steps = on_cluster(&servers[0], &format!("--yes {ROOT}")).await.unwrap();
    assert!(steps.contains("--wal-dir") && steps.contains("is not prepared"), "{steps}");
    writers.shutdown().await;
    assert_fails(on_member(&servers[2], "").await, "not prepared");
    assert_fails(on_member(&servers[0], "").await, "stop it first");

    for server in &mut servers[..2] {
        server.stop(Signal::KILL).await;
    }
    start_all(&mut servers, &fairlead()).await;
    for server in &servers {
        assert_fenced(server.login("root").put(kv::put("/k", "")).await);
    }
    assert_fails(on_cluster(&servers[0], "--cancel --user=app:app-password").await, "needs the root role");
    let steps = on_cluster(&servers[2], ROOT).await.unwrap();
    assert_eq!(steps.matches("back-to-etcd --data-dir").count(), 3, "{steps}");
    let root = servers[2].login("root");
    let (hashed, token_holder) = (root.hash_kv(0).await.unwrap(), root);

    for server in &mut servers {
        server.stop(Signal::KILL).await;
        on_member(server, "").await.unwrap();
        server.spawn(&etcd);
    }
    let revision = hashed.header.unwrap().revision;
    for server in &mut servers {
        server.ready().await;
        let found = served(&server.login("root")).await;
        assert_eq!((found.revision, found.hash), (revision, hashed.hash));
    }
    let found = token_holder.range(kv::prefix("/load/")).await.unwrap().kvs;
    for (key, revision) in acknowledged.lock().unwrap().iter() {
        assert!(found.iter().any(|kv| kv.key == key && kv.mod_revision == *revision), "{key} is lost");
    }
    assert!(steps.contains(&format!("up to revision {revision}.")), "{steps}");
    assert_eq!(released::leases(&token_holder).await.len(), 1);
    assert_auth(&servers[1]).await;
    assert!(eventually(async || token_holder.member_list(true).await.unwrap().members == members).await);
    assert_eq!(token_holder.put(kv::put("/k", "")).await.unwrap().header.unwrap().revision, revision + 1);
    assert_fails(on_cluster(&servers[0], &format!("--cancel {ROOT}")).await, "is etcd");
}
