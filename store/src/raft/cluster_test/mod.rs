//! Clusters whose members differ in flags, version or distance, on a paused clock.

mod apply;
mod batches;
mod checks;
mod costs;
mod distance;
mod hand_over;
pub(super) mod harness;
mod joining;
mod leases;
mod links;
mod majority;
mod membership;
mod old_copies;
mod request_ids;
mod restarts;

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::peer::forward_client::ForwardClient;
use fairlead_proto::peer::raft_client::RaftClient;
use fairlead_proto::peer::reads_client::ReadsClient;
use fairlead_proto::peer::snapshot_client::SnapshotClient;
use fairlead_proto::peer::{Frame, Hello, ProposeRequest};
use futures::stream;
use pb::cluster_client::ClusterClient;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tonic::metadata::BinaryMetadataValue;
use tonic::{Code, Request};

use self::harness::{Cluster, peer_url};
use crate::base::config::{InitialCluster, Url};
use crate::state::command::{BatchId, encode_header};
use crate::storage::engine::Engine;
use crate::storage::meta;

const MS: Duration = Duration::from_millis(1);

/// Member 0 leads with a long election timeout. Responses to it are held, it is cut off, and the others overwrite a key.
/// Returns what a read at member 0 gets when the held responses arrive after the read began.
async fn read_at_a_deposed_leader(first_version: &[usize]) -> Option<String> {
    let mut cluster = Cluster::simulated(3);
    cluster.members[0].config.election_timeout = 5_000 * MS;
    cluster.links().first_version.extend(first_version);
    let leader = cluster.start(0..3).await;
    cluster.move_leader(leader, 0).await.unwrap();
    cluster.put(0, "k", "old").await.unwrap();
    assert_eq!(cluster.get(0, "k").await.unwrap(), "old");

    cluster.links().held.extend([(1, 0), (2, 0)]);
    let stuck = async { tokio::join!(cluster.put(0, "other", ""), cluster.get(0, "k")) };
    assert!(timeout(700 * MS, stuck).await.is_err());
    cluster.links().held.extend([(0, 1), (0, 2)]);
    let (leader, _) = cluster.leader(1..3).await;
    cluster.put(leader, "k", "new").await.unwrap();
    let release = async {
        sleep(50 * MS).await;
        // The old leader must not hear of the new one before the read has had its chance.
        cluster.links().held.remove(&(3 - leader, 0));
    };
    tokio::join!(cluster.get(0, "k"), release).0.ok()
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_serves_no_read_on_delayed_responses() {
    assert_ne!(read_at_a_deposed_leader(&[]).await.as_deref(), Some("old"));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_serves_no_read_on_delayed_responses_of_version_1_followers() {
    assert_ne!(read_at_a_deposed_leader(&[1, 2]).await.as_deref(), Some("old"));
}

#[cfg(feature = "planted")]
#[tokio::test(start_paused = true)]
async fn the_planted_bug_serves_a_stale_read_on_delayed_responses() {
    crate::base::planted::on_this_thread(Some(crate::base::planted::Bug::StaleReadAck));
    assert_eq!(read_at_a_deposed_leader(&[]).await.as_deref(), Some("old"));
}

#[tokio::test(start_paused = true)]
async fn a_read_takes_one_round_trip_on_any_member_while_appends_are_stuck() {
    let mut cluster = Cluster::simulated(3);
    cluster.links().delay = 20 * MS;
    cluster.start(0..3).await;
    cluster.put(0, "k", "v").await.unwrap();
    sleep(200 * MS).await;
    cluster.links().held_path = Some("/fairlead.peer.v1.Raft");
    for member in 0..3 {
        let began = Instant::now();
        assert_eq!(cluster.get(member, "k").await.unwrap(), "v");
        assert!((40 * MS..50 * MS).contains(&began.elapsed()), "member {member}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn long_round_trips_keep_one_term_and_allow_an_election() {
    for round_trip in [50 * MS, 120 * MS, 300 * MS] {
        let mut cluster = Cluster::simulated(3);
        cluster.links().delay = round_trip / 2;
        cluster.start(0..3).await;
        let (leader, term) = cluster.leader(0..3).await;
        for member in 0..3 {
            sleep(4_000 * MS).await;
            let began = Instant::now();
            cluster.put(member, "k", "v").await.unwrap();
            cluster.get(member, "k").await.unwrap();
            assert!(began.elapsed() < 3 * round_trip + 30 * MS, "{round_trip:?}: {:?}", began.elapsed());
            assert_eq!(cluster.status(member).await.unwrap().raft_term, term, "{round_trip:?}");
        }
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        cluster.links().held.extend(others.iter().flat_map(|other| [(leader, *other), (*other, leader)]));
        let (next, _) = cluster.leader(others).await;
        cluster.put(next, "k", "v").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn members_accept_an_entry_above_their_own_request_limit() {
    let mut cluster = Cluster::simulated(3);
    cluster.members[0].config.limits.request_bytes_max = 10 << 20;
    let leader = cluster.start(0..3).await;
    // Appended by member 0, then forwarded by it.
    for (from, to) in [(leader, 0), (0, 1)] {
        cluster.move_leader(from, to).await.unwrap();
        cluster.put(0, "large", &"v".repeat(5 << 20)).await.unwrap();
        for member in 0..3 {
            cluster.put(member, "small", "v").await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_reached_at_any_of_its_urls() {
    let mut cluster = Cluster::simulated(3);
    let urls = |n| [format!("http://blackhole:100{n}"), format!("http://closed:100{n}"), peer_url(n)];
    let initial: Vec<String> = (0..3).flat_map(|n| urls(n).map(|url| format!("n{n}={url}"))).collect();
    for (n, member) in cluster.members.iter_mut().enumerate() {
        member.config.initial_cluster = InitialCluster::parse(&initial.join(",")).unwrap();
        member.config.initial_advertise_peer_urls = urls(n).map(|url| Url::parse(&url).unwrap()).to_vec();
    }
    cluster.start(0..3).await;
    cluster.put(0, "k", "v").await.unwrap();
    for member in 0..3 {
        assert_eq!(cluster.get(member, "k").await.unwrap(), "v");
    }
}

fn incarnation(engine: &Arc<dyn Engine>, member: u64) -> u64 {
    meta::incarnations(&*engine.snapshot()).unwrap().get(&member).copied().unwrap_or(1)
}

/// A peer call as member `from` would make it.
async fn call_of<T>(cluster: &Cluster, from: usize, to: usize, message: T) -> Request<T> {
    let cluster_id = cluster.status(to).await.unwrap().header.unwrap().cluster_id;
    let incarnation = incarnation(&cluster.members[to].engine, cluster.id(from));
    let hello = Hello { cluster_id, from: cluster.id(from), to: cluster.id(to), incarnation, to_incarnation: 0 };
    let mut request = Request::new(message);
    request.metadata_mut().insert_bin("fairlead-hello-bin", BinaryMetadataValue::from_bytes(&hello.encode_to_vec()));
    request.metadata_mut().insert("fairlead-version", crate::state::member::version::CURRENT.into());
    request
}

#[tokio::test(start_paused = true)]
async fn the_leader_rejects_non_members_and_entries_that_cannot_be_applied() {
    let mut cluster = Cluster::simulated(3);
    let leader = cluster.start(0..3).await;
    sleep(1_000 * MS).await;
    let before = cluster.status(leader).await.unwrap();
    let (cluster_id, to) = (before.header.unwrap().cluster_id, cluster.id(leader));
    let hello = |from| {
        let incarnation = incarnation(&cluster.members[leader].engine, from);
        let hello = Hello { cluster_id, from, to, incarnation, to_incarnation: 0 };
        move |mut request: Request<()>| {
            let value = BinaryMetadataValue::from_bytes(&hello.encode_to_vec());
            request.metadata_mut().insert_bin("fairlead-hello-bin", value);
            request.metadata_mut().insert("fairlead-version", crate::state::member::version::CURRENT.into());
            Ok(request)
        }
    };
    let proposal = |kind| {
        let mut payload = BytesMut::new();
        encode_header(BatchId { member: 1, boot: 1, batch: 1 }, 1, &mut payload);
        payload.put_slice(&[kind, 0, 0, 0, 0]);
        ProposeRequest { payload: payload.freeze() }
    };
    let way = || cluster.way(&peer_url(leader));

    let member = hello(cluster.id((leader + 1) % 3));
    let unknown = ForwardClient::with_interceptor(way(), member).propose(proposal(99)).await.unwrap_err();
    assert_eq!(unknown.code(), Code::InvalidArgument, "{unknown}");
    for rejected in [
        ForwardClient::with_interceptor(way(), hello(7)).propose(proposal(1)).await.err(),
        RaftClient::with_interceptor(way(), hello(7)).vote(Frame::default()).await.err(),
        ReadsClient::with_interceptor(way(), hello(7)).rounds(stream::empty()).await.err(),
        SnapshotClient::with_interceptor(way(), hello(7)).install(stream::empty()).await.err(),
    ] {
        assert_eq!(rejected.unwrap().message(), "caller 7 is not a member of this cluster");
    }
    assert_eq!(cluster.status(leader).await.unwrap().raft_index, before.raft_index);
}

#[tokio::test(start_paused = true)]
async fn member_list_includes_a_member_that_never_started() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..2).await;
    let list = ClusterClient::new(cluster.client(0)).member_list(pb::MemberListRequest { linearizable: true }).await;
    let mut rows = list.unwrap().into_inner().members;
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let rows: Vec<_> = rows.into_iter().map(|row| (row.id, row.peer_ur_ls, row.client_ur_ls.len())).collect();
    assert_eq!(rows, [(0, 1), (1, 1), (2, 0)].map(|(n, clients)| (cluster.id(n), vec![peer_url(n)], clients)));
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_only_to_a_member_in_contact() {
    let mut cluster = Cluster::simulated(5);
    let first = cluster.start(0..5).await;
    // Among members with equal logs, the highest id is preferred. It stops first, with nothing written after it.
    let highest = (0..5).filter(|n| *n != first).max_by_key(|n| cluster.id(*n)).unwrap();
    sleep(1_000 * MS).await;
    let (_, term) = cluster.leader([first]).await;
    cluster.stop(highest).await;
    for other in 0..5 {
        cluster.links().held.extend([(highest, other), (other, highest)]);
    }
    assert!(cluster.move_leader(first, highest).await.is_err());
    assert_eq!(timeout(MS, cluster.leader([first])).await, Ok((first, term)));

    cluster.stop(first).await;
    let others: Vec<usize> = (0..5).filter(|n| ![first, highest].contains(n)).collect();
    let (_, next_term) = timeout(100 * MS, cluster.leader(others)).await.expect("a successor leads");
    assert_eq!(next_term, term + 1);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_leader_transfers_to_a_member_that_is_too_distant_to_probe_in_time() {
    let mut cluster = Cluster::simulated(3);
    for member in &mut cluster.members {
        member.config.election_timeout = 5_000 * MS;
    }
    let leader = cluster.start(0..3).await;
    cluster.links().delay = 250 * MS;
    sleep(1_000 * MS).await;
    cluster.stop(leader).await;
    let successor = timeout(2_000 * MS, cluster.leader([(leader + 1) % 3, (leader + 2) % 3])).await;
    assert!(successor.is_ok(), "the others waited for their election timeout");
}

#[tokio::test(start_paused = true)]
async fn the_cluster_version_rises_when_the_last_member_is_upgraded() {
    let mut cluster = Cluster::simulated(5);
    // Two, because each of them runs this binary and would raise the version if it saw no other of version 1.
    cluster.links().first_version.extend([3, 4]);
    let mut leader = cluster.start(0..5).await;
    let versions = |cluster: &Cluster| -> Vec<_> {
        cluster.members.iter().map(|member| meta::cluster_version(&*member.engine.snapshot()).unwrap()).collect()
    };
    // Reads work under a leader of either version.
    for (next, value) in [(4, "under 1"), (0, "under 2")] {
        cluster.move_leader(leader, next).await.unwrap();
        leader = next;
        cluster.put(1, "k", value).await.unwrap();
        for member in 0..5 {
            assert_eq!(cluster.get(member, "k").await.unwrap(), value);
        }
    }
    cluster.links().first_version.remove(&3);
    sleep(5_000 * MS).await;
    assert_eq!(versions(&cluster), [None; 5]);
    cluster.links().first_version.clear();
    sleep(1_000 * MS).await;
    assert_eq!(versions(&cluster), [Some(crate::state::member::version::CURRENT); 5]);
}
