//! Members that are far apart, with default flags.

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use tokio::time::{Instant, sleep};

use super::MS;
use super::harness::Cluster;
use crate::base::simulated;

async fn start_far(count: usize, seed: u64) -> (Cluster, usize) {
    simulated::this_thread(seed);
    let mut cluster = Cluster::new(count);
    cluster.links().delay = 300 * MS;
    let leader = cluster.start(0..count).await;
    (cluster, leader)
}

fn others(count: usize, member: usize) -> Vec<usize> {
    (0..count).filter(|other| *other != member).collect()
}

#[tokio::test(start_paused = true)]
async fn five_members_write_read_and_renew_leases_in_one_term() {
    let (cluster, leader) = start_far(5, 1).await;
    let term = cluster.status(leader).await.unwrap().raft_term;
    for member in [leader, (leader + 1) % 5] {
        cluster.put(member, "k", &member.to_string()).await.unwrap();
        assert_eq!(cluster.get(member, "k").await.unwrap(), member.to_string());
        let mut leases = LeaseClient::new(cluster.client(member));
        let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: 30, id: 0 }).await.unwrap().into_inner().id;
        let renewals = leases.lease_keep_alive(futures::stream::iter([pb::LeaseKeepAliveRequest { id }]));
        assert_eq!(renewals.await.unwrap().into_inner().message().await.unwrap().unwrap().ttl, 30);
        let time = leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await.unwrap();
        assert_eq!(time.into_inner().granted_ttl, 30);
    }
    assert_eq!(cluster.status(leader).await.unwrap().raft_term, term);
}

#[tokio::test(start_paused = true)]
async fn a_follower_reads_and_renews_when_near_members_become_far() {
    simulated::this_thread(4);
    let mut cluster = Cluster::new(5);
    let leader = cluster.start(0..5).await;
    let follower = (leader + 1) % 5;
    cluster.put(follower, "k", "v").await.unwrap();
    let mut leases = LeaseClient::new(cluster.client(follower));
    let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: 30, id: 0 }).await.unwrap().into_inner().id;
    sleep(5_000 * MS).await;

    cluster.links().delay = 300 * MS;
    for _ in 0..5 {
        let renewals = leases.lease_keep_alive(futures::stream::iter([pb::LeaseKeepAliveRequest { id }]));
        assert_eq!(renewals.await.unwrap().into_inner().message().await.unwrap().unwrap().ttl, 30);
        assert_eq!(cluster.get(follower, "k").await.unwrap(), "v");
    }
}

#[tokio::test(start_paused = true)]
async fn a_round_trip_that_suddenly_outlasts_the_leaders_lease_delays_writes_only_by_itself() {
    simulated::this_thread(5);
    let mut cluster = Cluster::new(3);
    let leader = cluster.start(0..3).await;
    sleep(5_000 * MS).await;
    let term = cluster.status(leader).await.unwrap().raft_term;

    cluster.links().delay = 501 * MS;
    for _ in 0..6 {
        let began = Instant::now();
        cluster.put(leader, "k", "v").await.unwrap();
        assert!(began.elapsed() < 1_500 * MS, "{:?}", began.elapsed());
    }
    assert_eq!(cluster.status(leader).await.unwrap().raft_term, term);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_alone_hears_late_or_nothing_is_replaced_within_two_seconds() {
    for delay in [1_400 * MS, 60_000 * MS] {
        let mut cluster = Cluster::simulated(3);
        let leader = cluster.start(0..3).await;
        sleep(1_000 * MS).await;
        cluster.links().delay_to.insert(leader, delay);
        sleep(2_000 * MS).await;
        for member in others(3, leader) {
            assert_ne!(cluster.status(member).await.unwrap().leader, cluster.id(leader), "{delay:?}");
            tokio::time::timeout(50 * MS, cluster.put(member, "k", "v")).await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_in_one_election() {
    let (cluster, mut leader) = start_far(3, 2).await;
    for round in 0..6 {
        let (term, began) = (cluster.status(leader).await.unwrap().raft_term, Instant::now());
        cluster.cut_off(&[leader]);
        let (next, next_term) = cluster.leader(others(3, leader)).await;
        cluster.put(next, "k", "v").await.unwrap();
        assert_eq!(next_term, term + 1, "round {round} took {:?}", began.elapsed());
        cluster.links().held.clear();
        cluster.until("the old leader's return", async || cluster.put(leader, "k", "v").await.ok()).await;
        leader = next;
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_is_handed_over_and_members_change() {
    let (mut cluster, first) = start_far(3, 3).await;
    let second = (first + 1) % 3;
    cluster.move_leader(first, second).await.unwrap();
    assert_eq!(cluster.leader(0..3).await.0, second);

    sleep(5_000 * MS).await;
    let learner = cluster.add(first, true).await.unwrap();
    cluster.launch(learner).await.unwrap();
    let promotion = pb::MemberPromoteRequest { id: cluster.id(learner) };
    cluster.until("the promotion", async || cluster.admin(first).member_promote(promotion).await.ok()).await;
    cluster.put(learner, "k", "v").await.unwrap();

    let term = cluster.status(second).await.unwrap().raft_term;
    cluster.stop(second).await;
    let (_, next_term) = cluster.leader(others(4, second)).await;
    assert_eq!(next_term, term + 1);
    cluster.put(first, "k", "v").await.unwrap();
    cluster.admin(first).member_remove(pb::MemberRemoveRequest { id: cluster.id(second) }).await.unwrap();
}
