//! What a member concludes from the calls that reach it.

use fairlead_proto::peer::Frame;
use fairlead_proto::peer::raft_client::RaftClient;
use http_body_util::BodyExt as _;
use tokio::time::sleep;
use tower::ServiceExt as _;

use super::harness::{Cluster, peer_url};
use super::{MS, call_of};
use crate::raft::base::types::{AppendRequest, Vote};
use crate::raft::wire;
use crate::server::http::{LINKS_PATH, Links};

#[tokio::test(start_paused = true)]
async fn heartbeats_of_a_deposed_leader_are_no_sign_of_the_present_one() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (deposed, term) = cluster.leader(0..3).await;
    let follower = (deposed + 2) % 3;
    cluster.move_leader(deposed, (deposed + 1) % 3).await.unwrap();
    cluster.put(follower, "k", "v").await.unwrap();
    cluster.cut_off(&[follower]);
    let vote = Vote::new_committed(term, cluster.id(deposed));
    let heartbeat = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    for _ in 0..10 {
        let request = call_of(&cluster, deposed, follower, Frame { body: wire::encode_append(&heartbeat) }).await;
        RaftClient::new(cluster.way(&peer_url(follower))).append(request).await.unwrap();
        sleep(100 * MS).await;
    }
    assert_eq!(cluster.status(follower).await.unwrap().leader, 0);
}

#[tokio::test(start_paused = true)]
async fn the_others_report_a_member_that_can_only_dial_out_until_its_port_opens() {
    let mut cluster = Cluster::simulated(3);
    cluster.links().closed_ports.insert(2);
    cluster.start(0..2).await;
    cluster.launch(2).await.unwrap();
    let reported = async || {
        sleep(5_000 * MS).await;
        let request = http::Request::get(LINKS_PATH).body(tonic::body::Body::empty()).unwrap();
        let page = cluster.client(0).oneshot(request).await.unwrap().into_body().collect().await.unwrap();
        let links: Links = serde_json::from_slice(&page.to_bytes()).unwrap();
        [links.unreachable, links.only_dialling].map(Vec::from_iter)
    };
    assert_eq!(reported().await, [[cluster.id(2)]; 2]);
    cluster.links().closed_ports.clear();
    assert!(reported().await.iter().all(Vec::is_empty));
}
