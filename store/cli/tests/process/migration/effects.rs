//! Entries that are only in etcd's WAL have the effect that they had there, also where our rules differ.

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::authpb::permission::Type;
use fairlead_proto::etcd::etcdserverpb::{self as pb, auth_client::AuthClient};
use fairlead_test_support::migration::{Server, enable_auth, fairlead};
use rustix::process::Signal;
use tonic::transport::{Channel, Endpoint};

use super::directories::LAGGING_DATABASE;
use super::real_etcd;
use super::served::served;

/// The bcrypt hash of `secret`, in base64.
const HASH: &str = "JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUycjlPZkpuZkNzZG5lQVhBR0huUzRVcEZGUDhXSXJX";

async fn auth_client(server: &Server) -> AuthClient<Channel> {
    AuthClient::new(Endpoint::new(server.url()).unwrap().connect().await.unwrap())
}

#[tokio::test]
async fn a_repeated_grant_and_a_hashed_password_are_imported_as_etcd_applied_them() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.flags += LAGGING_DATABASE;
    server.start(&etcd).await;
    // This commits etcd's database for the last time.
    enable_auth(&server.client()).await;
    let (mut auth, name, password) = (auth_client(&server).await, "root".into(), "root-password".into());
    let token = auth.authenticate(pb::AuthenticateRequest { name, password }).await.unwrap().into_inner().token;
    let add = pb::AuthUserAddRequest { name: "hashed".into(), hashed_password: HASH.into(), ..Default::default() };
    let mut add = tonic::Request::new(add);
    add.metadata_mut().insert("token", token.parse().unwrap());
    auth.user_add(add).await.unwrap();
    let root = server.login("root");
    for (kind, range) in
        [(Type::Read, kv::key("/a")), (Type::Readwrite, kv::prefix("/a")), (Type::Read, kv::prefix("/a"))]
    {
        root.role_grant_permission("app", kind, range).await.unwrap();
    }
    server.login("app").put(kv::put("/a/1", "acknowledged")).await.unwrap();
    let observed = async |server: &Server| {
        let mut logins = Vec::new();
        for password in ["secret", ""] {
            let request = pb::AuthenticateRequest { name: "hashed".into(), password: password.into() };
            logins.push(auth_client(server).await.authenticate(request).await.is_ok());
        }
        let root = server.login("root");
        (served(&root).await, root.role_get("app").await.unwrap().perm, logins)
    };
    let mut before = observed(&server).await;
    // etcd lets this user in without a password.
    before.2[1] = false;
    server.stop(Signal::KILL).await;
    for _ in 0..2 {
        server.start(&fairlead()).await;
        assert_eq!(observed(&server).await, before);
        server.stop(Signal::KILL).await;
    }
}

#[tokio::test]
async fn a_txn_that_etcds_releases_disagree_about_is_imported_only_from_the_database() {
    let Some(etcd) = real_etcd() else { return };
    let mut server = Server::alone();
    server.flags += LAGGING_DATABASE;
    server.start(&etcd).await;
    enable_auth(&server.client()).await;
    let txn =
        |request| pb::TxnRequest { success: vec![pb::RequestOp { request: Some(request) }], ..Default::default() };
    let inner = txn(pb::request_op::Request::RequestPut(kv::put("/denied", "")));
    let is_written = server.login("app").txn(txn(pb::request_op::Request::RequestTxn(inner))).await.is_ok();
    server.stop(Signal::KILL).await;
    let error = server.fails(&fairlead()).await;
    assert!(error.contains("some releases of etcd accept") && error.contains("etcd's files are unchanged"), "{error}");

    server.start(&etcd).await;
    // etcd logs that it is ready before it handles SIGTERM, and would die without committing its database.
    server.login("root").range(kv::key("/denied")).await.unwrap();
    server.stop(Signal::TERM).await;
    server.start(&fairlead()).await;
    assert_eq!(server.login("root").range(kv::key("/denied")).await.unwrap().count, i64::from(is_written));
}
