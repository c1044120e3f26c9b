//! A planned stop finishes the requests that it can, and leaves no lock to a waiter that has gone.

use std::time::Duration;

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::v3lockpb::LockRequest;
use fairlead_proto::etcd::v3lockpb::lock_client::LockClient;
use futures::StreamExt as _;
use pb::kv_client::KvClient;
use rustix::process::Signal;

use super::{channel, cluster, eventually, leader, start_all, strace};
use crate::node::Node;

const WAITERS: i64 = 200;
const SLOW_SYNCS: &str = "-e trace=fdatasync -e inject=fdatasync:delay_exit=600ms";

/// Three members, of which the first is a follower.
async fn three() -> [Node; 3] {
    let mut nodes = cluster();
    start_all(&mut nodes).await;
    let status = nodes[0].client().status().await.unwrap();
    nodes.rotate_left(usize::from(status.leader == status.header.unwrap().member_id));
    nodes
}

/// Begins a stop, and resumes the other members within its time.
async fn stop_beside_paused(stopped: &Node, paused: [&Node; 2]) {
    stopped.signal(Signal::TERM);
    assert!(stopped.logs(&["stopping"]).await);
    tokio::time::sleep(Duration::from_millis(300)).await;
    paused.iter().for_each(|node| node.signal(Signal::CONT));
}

#[tokio::test]
async fn the_keys_of_waiters_go_with_their_member() {
    let [mut stopped, other, third] = three().await;
    let (client, locks) = (other.client(), LockClient::new(channel(&stopped).await));
    let mut calls = Vec::new();
    for _ in 0..WAITERS + 1 {
        let (mut locks, lease) = (locks.clone(), client.lease_grant(600, 0).await.unwrap().id);
        calls.push(fairlead_task::spawn(async move { locks.lock(LockRequest { name: "lock".into(), lease }).await }));
    }
    let in_line = async || client.range(kv::prefix("lock/")).await.unwrap().count;
    assert!(eventually(async || in_line().await == WAITERS + 1).await);
    [&other, &third].iter().for_each(|node| node.signal(Signal::STOP));
    stop_beside_paused(&stopped, [&other, &third]).await;
    stopped.exit().await;
    let owners = futures::future::join_all(calls).await.into_iter().filter(|call| matches!(call, Ok(Ok(_))));
    assert_eq!((owners.count(), in_line().await), (1, 1));
}

#[tokio::test]
async fn reads_that_require_a_leader_wait_for_a_slow_handover() {
    let mut nodes = cluster::<3>();
    nodes.iter_mut().for_each(|node| node.add("--unsafe-no-fsync=false"));
    start_all(&mut nodes).await;
    let mut straces = Vec::new();
    for node in &nodes {
        let Some(strace) = strace(node, &format!("-f -p {} {SLOW_SYNCS}", node.pid())).await else { return };
        straces.push(strace);
    }
    // A leader allows the handover as much time as its own syncs take.
    nodes[0].client().put(kv::put("key", "slow")).await.unwrap();
    let leader = leader(&nodes).await;
    nodes.swap(0, leader);
    let [mut stopped, second, third] = nodes;
    let mut reads = Vec::new();
    let clients = [KvClient::new(channel(&second).await), KvClient::new(channel(&third).await)];
    let reading = async {
        for mut client in std::iter::repeat(clients).flatten() {
            let mut request = tonic::Request::new(kv::key("key"));
            request.metadata_mut().insert("hasleader", "true".parse().unwrap());
            reads.push(fairlead_task::spawn(async move { client.range(request).await }));
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    };
    stopped.signal(Signal::TERM);
    tokio::select! {
        () = reading => {}
        _ = stopped.exit() => {}
    }
    for read in futures::future::join_all(reads).await {
        assert_eq!(read.unwrap().unwrap().get_ref().count, 1);
    }
}

#[tokio::test]
async fn a_renewal_in_flight_is_answered() {
    let [mut stopped, second, third] = three().await;
    let id = stopped.client().lease_grant(600, 0).await.unwrap().id;
    let mut leases = pb::lease_client::LeaseClient::new(channel(&stopped).await);
    [&second, &third].iter().for_each(|node| node.signal(Signal::STOP));
    let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(futures::stream::pending());
    let mut responses = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    let received = async || {
        stopped.metrics().await.sum_where("grpc_server_msg_received_total", &[("grpc_method", "LeaseKeepAlive")])
    };
    assert!(eventually(async || received().await > 0.0).await);
    stop_beside_paused(&stopped, [&second, &third]).await;
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 600);
    assert!(responses.message().await.unwrap_err().message().contains("server stopped"));
    stopped.exit().await;
}
