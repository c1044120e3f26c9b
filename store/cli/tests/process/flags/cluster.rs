//! Flags that decide who a member is and how it takes part in elections.

use fairlead_etcd_client::{kv, pb};
use fairlead_store::state::member::member_id;
use fairlead_test_support::wait::eventually;

use super::Seen;
use crate::node::{Node, ports};

pub(super) async fn identity(seen: &mut Seen) {
    let [advertised_client, advertised_peer] = ports().map(|port| [format!("http://127.0.0.1:{port}")]);
    let mut node = Node::new("http", "--name=m1 --initial-cluster-token=t1 --election-timeout=2000");
    node.add(&format!("--advertise-client-urls={}", advertised_client[0]));
    node.add(&format!("--initial-advertise-peer-urls={} --config-file=etcd.yaml", advertised_peer[0]));
    std::fs::write(node.path("etcd.yaml"), "max-request-bytes: 1000\n").unwrap();
    node.start().await;
    let client = node.client();
    let member = client.member_list(true).await.unwrap().members.remove(0);
    seen.check(&node, "name", member.name == "m1");
    seen.check(&node, "advertise-client-urls", member.client_ur_ls == advertised_client);
    seen.check(&node, "initial-advertise-peer-urls", member.peer_ur_ls == advertised_peer);
    seen.check(&node, "initial-cluster-token", member.id == member_id(&advertised_peer, "t1"));
    // The shortest TTL is one and a half election timeouts.
    seen.check(&node, "election-timeout", client.lease_grant(1, 0).await.unwrap().ttl == 3);
    let large = client.put(kv::put("k", vec![0; 2_000])).await;
    seen.check(&node, "config-file", large.is_err_and(|error| error.message().contains("too large")));
}

async fn status(node: &Node) -> pb::StatusResponse {
    node.client().status().await.unwrap()
}

/// Two members, each of a cluster of two whose other member never starts.
pub(super) async fn elections(seen: &mut Seen) {
    let [absent] = ports();
    let mut nodes = ["--pre-vote=true", "--pre-vote=false"].map(|flag| {
        let mut node = Node::new("http", &format!("{flag} --election-timeout=200 --heartbeat-interval=20"));
        node.add(&format!("--initial-cluster=default=http://127.0.0.1:{},b=http://127.0.0.1:{absent}", node.peer_port));
        node
    });
    let needs_five_heartbeats = nodes[0].fails_with("--heartbeat-interval=50").await.contains("5 times");
    for node in &mut nodes {
        node.spawn().await;
    }
    let [with_pre_vote, without_pre_vote] = &nodes;
    let campaigns = eventually(async || status(without_pre_vote).await.raft_term >= 5).await;
    let waiting = status(with_pre_vote).await;
    seen.check(without_pre_vote, "pre-vote", campaigns && waiting.raft_term <= 1);
    seen.check(with_pre_vote, "initial-cluster", waiting.leader == 0);
    seen.check(with_pre_vote, "heartbeat-interval", needs_five_heartbeats);
    // A joining member needs a peer that responds; a founding one does not.
    let mut joining = Node::new("http", "--initial-cluster-state=existing");
    joining.add(&format!("--initial-cluster=default=http://127.0.0.1:{}", joining.peer_port));
    let error = joining.fails_with("").await;
    seen.check(&joining, "initial-cluster-state", error.contains("cannot fetch cluster info from peer urls"));
}
