//! A tracked batch takes effect once, however often a leader appends it.

use bytes::BytesMut;
use fairlead_proto::peer::ProposeRequest;
use fairlead_proto::peer::forward_client::ForwardClient;
use fairlead_proto::served::etcdserverpb as pb;
use tokio::time::sleep;

use super::harness::{Cluster, peer_url};
use super::{MS, call_of};
use crate::state::apply::batches::Tracked;
use crate::state::command::{BatchId, Command, encode_header};

/// Has the leader append a put, by the call that binds nothing.
async fn append(cluster: &Cluster, batch: u64, is_tracked: bool) {
    let leader = cluster.leader(0..3).await.0;
    let (id, mut payload) = (BatchId { member: 1, boot: 1, batch }, BytesMut::new());
    encode_header(id, 1, &mut payload);
    Command::Put(pb::PutRequest { key: "k".into(), value: "first".into(), ..Default::default() }).encode(&mut payload);
    if is_tracked {
        Tracked { id, since: 1 }.add_to(&mut payload);
    }
    let request = call_of(cluster, (leader + 1) % 3, leader, ProposeRequest { payload: payload.freeze() }).await;
    let reply = ForwardClient::new(cluster.way(&peer_url(leader))).propose(request).await.unwrap();
    assert!(reply.into_inner().index > 0, "it is committed");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_batch_is_skipped_by_every_member_also_after_restarts_unless_it_is_untracked() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    sleep(1_000 * MS).await;
    append(&cluster, 1, true).await;
    assert_eq!(cluster.get(0, "k").await.unwrap(), "first");
    cluster.put(0, "k", "second").await.unwrap();
    for restarted in 0..3 {
        append(&cluster, 1, true).await;
        for member in 0..3 {
            assert_eq!(cluster.get(member, "k").await.unwrap(), "second");
        }
        cluster.stop(restarted).await;
        cluster.start(restarted..restarted + 1).await;
    }
    append(&cluster, 1, false).await;
    assert_eq!(cluster.get(0, "k").await.unwrap(), "first");
}
