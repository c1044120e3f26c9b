//! Membership changes under partitions, restarts and concurrent requests.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::MS;
use super::harness::{Cluster, peer_url};
use crate::base::config::{ClusterState, InitialCluster, Url};
use crate::raft::wire;
use crate::storage::meta;

/// Longer than the strict check wants peers to have been connected.
const STEADY: Duration = Duration::from_secs(6);

impl Cluster {
    /// A running cluster that passes the strict check, and its leader.
    async fn steady(count: usize) -> (Cluster, usize) {
        let mut cluster = Cluster::simulated(count);
        let leader = cluster.start(0..count).await;
        sleep(STEADY).await;
        (cluster, leader)
    }

    async fn remove(&self, via: usize, member: usize) -> Result<(), Status> {
        self.admin(via).member_remove(pb::MemberRemoveRequest { id: self.id(member) }).await.map(drop)
    }

    async fn promote(&self, via: usize, member: usize) -> Result<(), Status> {
        self.admin(via).member_promote(pb::MemberPromoteRequest { id: self.id(member) }).await.map(drop)
    }

    async fn list(&self, via: usize, linearizable: bool) -> Result<Vec<pb::Member>, Status> {
        Ok(self.admin(via).member_list(pb::MemberListRequest { linearizable }).await?.into_inner().members)
    }

    /// Adds a learner through `via`, starts it and promotes it.
    async fn grow(&mut self, via: usize) -> usize {
        let added = self.add(via, true).await.unwrap();
        self.launch(added).await.unwrap();
        self.until("the promotion", async || self.promote(via, added).await.ok()).await;
        sleep(STEADY).await;
        added
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_voter_is_added_at_once_and_needed_from_then_on() {
    let (mut cluster, _) = Cluster::steady(1).await;
    let began = Instant::now();
    cluster.add(0, false).await.unwrap();
    assert!(began.elapsed() < 500 * MS);
    assert!(cluster.list(0, true).await.is_err());
    cluster.stop(0).await;
    cluster.launch(0).await.unwrap();
    cluster.start(1..2).await;
    let names: Vec<String> = cluster.list(1, true).await.unwrap().into_iter().map(|member| member.name).collect();
    assert!(names.len() == 2 && names.contains(&"n1".to_owned()), "{names:?}");

    sleep(STEADY).await;
    cluster.remove(1, 0).await.unwrap();
    cluster.exit(0).await.unwrap();
    cluster.put(1, "k", "alone").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_rpc_on_follower() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let follower = (leader + 1) % 3;
    let learner = cluster.add(follower, true).await.unwrap();
    let early = cluster.promote(follower, learner).await.unwrap_err();
    assert!(early.message().ends_with("which is in sync with leader"), "{early}");

    // The leader replicates to the new URL.
    let moved = vec![Url::parse("http://moved:1").unwrap()];
    let update = pb::MemberUpdateRequest { id: cluster.id(learner), peer_ur_ls: vec![moved[0].to_string()] };
    let members = cluster.admin(follower).member_update(update).await.unwrap().into_inner().members;
    assert_eq!(members.iter().filter(|member| member.is_learner).count(), 1);
    let config = &mut cluster.members[learner].config;
    let initial = config.initial_cluster.to_string().replace(&peer_url(learner), "http://moved:1");
    config.initial_cluster = InitialCluster::parse(&initial).unwrap();
    (config.listen_peer_urls, config.initial_advertise_peer_urls) = (moved.clone(), moved);
    cluster.launch(learner).await.unwrap();
    cluster.until("the promotion", async || cluster.promote(follower, learner).await.ok()).await;
    cluster.until("a write", async || cluster.put(learner, "k", "v").await.ok()).await;

    sleep(STEADY).await;
    cluster.remove(follower, follower).await.unwrap();
    cluster.exit(follower).await.unwrap();
    assert_eq!(cluster.list(learner, true).await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_removes_itself_hands_over_first_and_cannot_return() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let began = Instant::now();
    cluster.remove(leader, leader).await.unwrap();
    cluster.put((leader + 1) % 3, "k", "v").await.unwrap();
    assert!(began.elapsed() < 800 * MS, "no election timeout has passed");
    cluster.exit(leader).await.unwrap();
    cluster.launch(leader).await.unwrap();
    cluster.exit(leader).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_a_change() {
    let (cluster, leader) = Cluster::steady(3).await;
    cluster.links().delay = 20 * MS;
    let mut admin = cluster.admin(leader);
    let cut = async {
        cluster.until("the decision", async || cluster.list(leader, false).await.ok().filter(|it| it.len() == 4)).await;
        cluster.cut_off(&[leader]);
    };
    let (added, ()) =
        tokio::join!(admin.member_add(pb::MemberAddRequest { peer_ur_ls: vec![peer_url(3)], is_learner: true }), cut);
    let id = added.unwrap().into_inner().member.unwrap().id;
    let seated_in = |member: usize| {
        let stored = meta::membership(&*cluster.members[member].engine.snapshot()).unwrap().unwrap();
        let stored = wire::decode_stored_membership(stored).unwrap();
        stored.get_node(&id).and(wire::membership_log_id(&stored)).map(|(term, _)| term)
    };
    let (next, term) = cluster.leader([(leader + 1) % 3, (leader + 2) % 3]).await;
    assert_eq!(cluster.until("raft's membership", async || seated_in(next)).await, term);
    cluster.links().held.clear();
    cluster.until("the old leader", async || seated_in(leader).filter(|seated| *seated == term)).await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_validated_one_after_the_other() {
    let (cluster, _) = Cluster::steady(3).await;
    cluster.links().delay = 5 * MS;
    let add = async |via: usize| {
        let request = pb::MemberAddRequest { peer_ur_ls: vec![peer_url(3 + via)], is_learner: true };
        cluster.admin(via).member_add(request).await.err().map(|status| status.message().to_owned())
    };
    let errors: Vec<String> = futures::future::join_all((0..3).map(add)).await.into_iter().flatten().collect();
    assert_eq!(errors, ["etcdserver: too many learner members in cluster"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_never_starts_can_be_removed() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let absent = cluster.add(leader, false).await.unwrap();
    cluster.put(0, "k", "v").await.unwrap();
    cluster.remove(0, absent).await.unwrap();
    let refused = cluster.launch(absent).await.unwrap_err().to_string();
    assert!(refused.contains("member count is unequal"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_never_started_does_not_block_its_own_removal() {
    let mut cluster = Cluster::simulated(3);
    let follower = 1 - cluster.start(0..2).await;
    cluster.remove(follower, 2).await.unwrap();
    cluster.launch(2).await.unwrap();
    cluster.exit(2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn old_binaries_block_changes_and_are_not_admitted_later() {
    let mut cluster = Cluster::simulated(3);
    // Two, because each of them runs this binary and would raise the version if it saw no other of version 1.
    cluster.links().first_version.extend([1, 2]);
    cluster.start(0..3).await;
    sleep(STEADY).await;
    for refused in [cluster.add(0, true).await.unwrap_err(), cluster.remove(0, 2).await.unwrap_err()] {
        assert!(refused.message().contains("needs cluster version 3"), "{refused}");
    }
    cluster.links().first_version.clear();
    sleep(STEADY).await;
    let learner = cluster.add(0, true).await.unwrap();
    cluster.links().first_version.insert(learner);
    cluster.launch(learner).await.unwrap();
    sleep(STEADY).await;
    assert!(cluster.list(0, true).await.unwrap().iter().any(|member| member.name.is_empty()), "it cannot publish");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_missed_changes_follows_a_leader_that_it_does_not_know() {
    let (mut cluster, _) = Cluster::steady(3).await;
    cluster.stop(2).await;
    cluster.stop(0).await;
    cluster.members[0].config.strict_reconfig_check = false;
    cluster.start(0..1).await;
    let added = cluster.grow(0).await;
    let (leader, _) = cluster.leader([0, 1, added]).await;
    cluster.move_leader(leader, added).await.unwrap();
    cluster.put(added, "k", "missed").await.unwrap();
    cluster.launch(2).await.unwrap();
    assert_eq!(cluster.until("a read", async || cluster.get(2, "k").await.ok()).await, "missed");
    assert_eq!(cluster.leader([0, 1, 2, added]).await.0, added);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_removed_behind_a_partition_stops_when_it_heals() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let other = (leader + 1) % 3;
    cluster.cut_off(&[leader]);
    sleep(STEADY).await;
    cluster.remove(other, leader).await.unwrap();
    let term = cluster.status(other).await.unwrap().raft_term;
    cluster.links().held.clear();
    cluster.exit(leader).await.unwrap();
    assert_eq!(cluster.status(other).await.unwrap().raft_term, term);
}

#[tokio::test(start_paused = true)]
async fn a_learner_confirms_no_read() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let learner = cluster.add(leader, true).await.unwrap();
    cluster.launch(learner).await.unwrap();
    sleep(STEADY).await;
    assert!(cluster.status(learner).await.unwrap().is_learner);
    assert!(cluster.put(learner, "k", "v").await.unwrap_err().message().ends_with("not supported for learner"));
    cluster.cut_off(&[leader, learner]);
    assert!(timeout(500 * MS, cluster.get(leader, "started")).await.is_err());
    #[cfg(feature = "planted")]
    {
        crate::base::planted::on_this_thread(Some(crate::base::planted::Bug::LearnerCounted));
        cluster.get(leader, "started").await.expect("the planted bug shows here");
    }
}

#[tokio::test(start_paused = true)]
async fn membership_survives_purge() {
    let mut cluster = Cluster::simulated(2);
    for member in &mut cluster.members {
        (member.config.snapshot_count, member.config.snapshot_catchup_entries) = (20, 1);
    }
    cluster.start(0..2).await;
    sleep(STEADY).await;
    let gone = cluster.grow(0).await;
    cluster.remove(0, gone).await.unwrap();
    cluster.exit(gone).await.unwrap();
    for n in 0..300 {
        cluster.put(0, "k", &n.to_string()).await.unwrap();
    }
    let before = cluster.list(0, true).await.unwrap();
    cluster.stop(0).await;
    cluster.stop(1).await;
    cluster.start(0..2).await;
    assert_eq!(cluster.list(1, true).await.unwrap(), before);

    sleep(STEADY).await;
    let added = cluster.grow(0).await;
    assert_eq!(meta::applied(&*cluster.members[added].engine.snapshot()).unwrap(), None, "it got a snapshot");
    assert_eq!(cluster.get(added, "k").await.unwrap(), "299");
    assert_eq!(cluster.list(added, true).await.unwrap(), cluster.list(0, true).await.unwrap());
    cluster.launch(gone).await.unwrap();
    cluster.exit(gone).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_emptied_directory_does_not_join_under_its_old_id() {
    let (mut cluster, _) = Cluster::steady(3).await;
    cluster.stop(2).await;
    let config = &mut cluster.members[2].config;
    std::fs::remove_dir_all(&config.data_dir).unwrap();
    config.initial_cluster_state = ClusterState::Existing;
    let refused = cluster.launch(2).await.unwrap_err().to_string();
    assert!(refused.contains("has already been bootstrapped"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_forced_cluster_keeps_a_write_whose_commit_it_never_heard_of() {
    let (mut cluster, leader) = Cluster::steady(2).await;
    let survivor = 1 - leader;
    cluster.links().delay = 20 * MS;
    cluster.put(leader, "k", "acknowledged").await.unwrap();
    cluster.cut_off(&[leader]);
    cluster.members[survivor].config.cluster.force_new_cluster = true;
    // Twice: the flag is often left in place.
    for _ in 0..2 {
        cluster.stop(survivor).await;
        cluster.start(survivor..survivor + 1).await;
        assert_eq!(cluster.get(survivor, "k").await.unwrap(), "acknowledged");
    }
    cluster.links().held.clear();
    cluster.exit(leader).await.unwrap();
    let added = cluster.grow(survivor).await;
    assert_eq!(cluster.get(added, "k").await.unwrap(), "acknowledged");
    assert_eq!(cluster.list(added, true).await.unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_tick_advance_shortens_the_first_election() {
    let mut cluster = Cluster::simulated(3);
    cluster.members.iter_mut().for_each(|member| member.config.election_timeout = 10_000 * MS);
    cluster.start(0..3).await;
    for advance in [true, false] {
        for n in 0..3 {
            cluster.stop(n).await;
            cluster.members[n].config.cluster.election_tick_advance = advance;
        }
        let began = Instant::now();
        cluster.start(0..3).await;
        assert_eq!(began.elapsed() < 2_000 * MS, advance, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_follower_ends_before_it_would_campaign() {
    let (mut cluster, leader) = Cluster::steady(3).await;
    let follower = (leader + 1) % 3;
    cluster.links().delay = 5 * MS;
    cluster.remove(leader, follower).await.unwrap();
    timeout(600 * MS, cluster.exit(follower)).await.expect("it is told").unwrap();
}
