//! Calls at a member that has not joined a quorum since its start.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use futures::{FutureExt as _, TryFutureExt as _};
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request};

use super::harness::Cluster;

fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_alone_serves_local_calls_and_holds_the_others() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let revision = cluster.put(0, "k", "v").await.unwrap();
    cluster.stop(0).await;
    cluster.put(1, "missed", "v").await.unwrap();
    cluster.cut_off(&[0]);
    cluster.launch(0).await.unwrap();
    sleep(Duration::from_secs(10)).await;

    let (kv, mut maintenance) = (|| KvClient::new(cluster.client(0)), MaintenanceClient::new(cluster.client(0)));
    let local = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    assert_eq!(cluster.status(0).await.unwrap().leader, 0);
    assert_eq!(kv().range(local.clone()).await.unwrap().into_inner().count, 1);
    cluster.admin(0).member_list(pb::MemberListRequest { linearizable: false }).await.unwrap();
    maintenance.hash_kv(pb::HashKvRequest { revision }).await.unwrap();
    maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner().message().await.unwrap().unwrap();

    let mut hurried = with_leader(local.clone());
    hurried.set_timeout(Duration::from_secs(1));
    assert_eq!(kv().range(hurried).await.unwrap_err().code(), Code::DeadlineExceeded);

    let put = pb::request_op::Request::RequestPut(pb::PutRequest { key: "t".into(), ..Default::default() });
    let txn = pb::TxnRequest { success: vec![pb::RequestOp { request: Some(put) }], ..Default::default() };
    let ahead = pb::RangeRequest { revision: revision + 1, ..local.clone() };
    let (mut watch, mut admin) = (WatchClient::new(cluster.client(0)), cluster.admin(0));
    let mut held = futures::future::try_join_all([
        cluster.put(0, "other", "v").map_ok(drop).boxed_local(),
        cluster.get(0, "missed").map_ok(drop).boxed_local(),
        async { kv().txn(txn).await.map(drop) }.boxed_local(),
        async { kv().range(ahead).await.map(drop) }.boxed_local(),
        async { kv().range(with_leader(local)).await.map(drop) }.boxed_local(),
        watch.watch(with_leader(futures::stream::pending::<pb::WatchRequest>())).map_ok(drop).boxed_local(),
        admin.member_list(pb::MemberListRequest { linearizable: true }).map_ok(drop).boxed_local(),
    ]);
    timeout(Duration::from_secs(20), &mut held).await.expect_err("no call fails meanwhile");
    cluster.links().held.clear();
    timeout(Duration::from_secs(20), held).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_do_not_wait_for_a_first_proposal_that_is_lost() {
    let mut cluster = Cluster::simulated(3);
    let follower = (cluster.start(0..3).await + 1) % 3;
    cluster.stop(follower).await;
    cluster.links().held_path = Some("/fairlead.peer.v1.Failover/Propose");
    cluster.launch(follower).await.unwrap();
    let served = cluster.until("a read", async || cluster.get(follower, "started").await.ok());
    timeout(Duration::from_secs(3), served).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn held_calls_need_a_login_if_the_member_learns_that_auth_is_on() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    // Auth needs the cluster version, which is not raised while a member is down.
    sleep(Duration::from_secs(1)).await;
    cluster.stop(0).await;
    let revision = cluster.put(1, "missed", "v").await.unwrap();
    let mut auth = pb::auth_client::AuthClient::new(cluster.client(1));
    let mut root = pb::AuthUserAddRequest { name: "root".into(), ..Default::default() };
    root.options.get_or_insert_default().no_password = true;
    auth.user_add(root).await.unwrap();
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    cluster.cut_off(&[0]);
    cluster.launch(0).await.unwrap();
    sleep(Duration::from_secs(1)).await;

    let (mut maintenance, mut admin) = (MaintenanceClient::new(cluster.client(0)), cluster.admin(0));
    let (hash, members, ()) = tokio::join!(
        maintenance.hash_kv(pb::HashKvRequest { revision }),
        admin.member_list(pb::MemberListRequest { linearizable: true }),
        sleep(Duration::from_secs(1)).map(|()| cluster.links().held.clear()),
    );
    for rejected in [hash.unwrap_err(), members.unwrap_err()] {
        assert_eq!(rejected.message(), "etcdserver: user name is empty");
    }
}
