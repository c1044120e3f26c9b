//! A planned stop finishes the requests that it can, and leaves no lock to a waiter that has gone.

use std::time::Duration;

use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::v3lockpb::LockRequest;
use fairlead_proto::etcd::v3lockpb::lock_client::LockClient;
use futures::StreamExt as _;
use rustix::process::Signal;
use tonic::transport::{Channel, Endpoint};

use super::{cluster, eventually, start_all, stop, url};
use crate::node::Node;

async fn channel(node: &Node) -> Channel {
    Endpoint::from_shared(url(node.client_port)).unwrap().connect().await.unwrap()
}

/// Three members, of which the first is a follower.
async fn three() -> [Node; 3] {
    let mut nodes = cluster();
    start_all(&mut nodes).await;
    let status = nodes[0].client().status().await.unwrap();
    nodes.rotate_left(usize::from(status.leader == status.header.unwrap().member_id));
    nodes
}

#[tokio::test]
async fn the_keys_of_waiters_go_with_their_member() {
    let [mut stopped, other, _third] = three().await;
    let (client, locks) = (other.client(), LockClient::new(channel(&stopped).await));
    let mut calls = Vec::new();
    for _ in 0..21 {
        let (mut locks, lease) = (locks.clone(), client.lease_grant(600, 0).await.unwrap().id);
        calls.push(fairlead_task::spawn(async move { locks.lock(LockRequest { name: "lock".into(), lease }).await }));
    }
    let in_line = async || client.range(kv::prefix("lock/")).await.unwrap().count;
    assert!(eventually(async || in_line().await == 21).await);
    stop(&mut stopped).await;
    let owners = futures::future::join_all(calls).await.into_iter().filter(|call| matches!(call, Ok(Ok(_))));
    assert_eq!((owners.count(), in_line().await), (1, 1));
}

#[tokio::test]
async fn a_renewal_in_flight_is_answered() {
    let [mut stopped, second, third] = three().await;
    let id = stopped.client().lease_grant(600, 0).await.unwrap().id;
    let mut leases = pb::lease_client::LeaseClient::new(channel(&stopped).await);
    [&second, &third].iter().for_each(|node| node.signal(Signal::STOP));
    let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(futures::stream::pending());
    let mut responses = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    tokio::time::sleep(Duration::from_millis(300)).await;
    stopped.signal(Signal::TERM);
    assert!(stopped.logs(&["stopping"]).await);
    tokio::time::sleep(Duration::from_millis(300)).await;
    [&second, &third].iter().for_each(|node| node.signal(Signal::CONT));
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 600);
    assert!(responses.message().await.unwrap_err().message().contains("server stopped"));
    stopped.exit().await;
}
