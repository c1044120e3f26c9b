//! Clusters whose members are founded, added and removed one by one.

use fairlead_etcd_client as etcd;
use fairlead_test_support::wait::eventually;

use crate::node::Node;

/// A member that is not started yet, with its data in `data`.
pub(super) fn named(scheme: &str, name: &str, args: &str) -> Node {
    Node::new(scheme, &format!("--name={name} --data-dir=data {args}"))
}

/// A running cluster of `N` founders.
pub(super) async fn found<const N: usize>(args: &str) -> [Node; N] {
    let mut servers: [Node; N] = std::array::from_fn(|n| named("http", &format!("m{n}"), args));
    let initial: Vec<String> = servers.iter().enumerate().map(|(n, it)| format!("m{n}={}", it.peer_url)).collect();
    for server in &mut servers {
        server.add(&format!("--initial-cluster={}", initial.join(",")));
        server.launch().await;
    }
    for server in &servers {
        server.ready().await;
    }
    servers
}

pub(super) async fn id_of(server: &Node) -> u64 {
    server.client().status().await.unwrap().header.unwrap().member_id
}

/// Has the cluster remove a member, as soon as the strict check allows it.
pub(super) async fn remove(cluster: &etcd::Client, id: u64) {
    let removed = eventually(async || match cluster.member_remove(id).await {
        Ok(_) => true,
        Err(error) => error.message().ends_with("member not found"),
    });
    assert!(removed.await, "{id:x} is not removed");
}
