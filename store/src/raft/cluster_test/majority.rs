//! A majority serves despite closed ports, absent founders, slow disks and links, and disks that were rolled back.

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use tokio::time::{sleep, timeout};

use super::MS;
use super::harness::Cluster;
use crate::base::simulated::{DiskFaults, replace_disk_faults};
use crate::state::member::version;
use crate::storage::meta;

const SNAPSHOT_PATH: &str = "/fairlead.peer.v1.Snapshot/Install";

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_be_dialled_hands_over_within_two_seconds() {
    for count in [3, 5] {
        let mut cluster = Cluster::simulated(count);
        cluster.start(0..count).await;
        let (leader, term) = cluster.leader(0..count).await;
        cluster.links().closed_ports.insert(leader);
        sleep(2_000 * MS).await;
        for member in (0..count).filter(|member| *member != leader) {
            timeout(50 * MS, cluster.put(member, "k", "v")).await.unwrap().unwrap();
            assert_eq!(timeout(50 * MS, cluster.get(member, "k")).await.unwrap().unwrap(), "v");
        }
        assert!(cluster.get(leader, "started").await.is_err());
        cluster.links().closed_ports.clear();
        assert_eq!(cluster.get(leader, "k").await.unwrap(), "v");
        assert_eq!(cluster.leader(0..count).await.1, term + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_be_dialled_stays_if_no_other_could_serve() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (leader, term) = cluster.leader(0..3).await;
    cluster.stop((leader + 1) % 3).await;
    cluster.links().closed_ports.insert(leader);
    sleep(10_000 * MS).await;
    cluster.put(leader, "k", "v").await.unwrap();
    assert_eq!(cluster.leader([leader]).await, (leader, term));
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_never_started_does_not_hold_back_the_cluster_version() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..2).await;
    let role = pb::AuthRoleAddRequest { name: "reader".into() };
    AuthClient::new(cluster.client(0)).role_add(role).await.unwrap();
    cluster.start(2..3).await;
    let roles = AuthClient::new(cluster.client(2)).role_list(pb::AuthRoleListRequest {}).await.unwrap();
    assert_eq!(roles.into_inner().roles, ["reader"]);
}

#[tokio::test(start_paused = true)]
async fn syncs_of_a_second_allow_an_election_and_keep_its_leader() {
    for (count, running, pre_vote) in [(3, 3, true), (3, 2, true), (5, 5, true), (3, 3, false)] {
        println!("{running} of {count}, pre-vote: {pre_vote}");
        let mut cluster = Cluster::simulated(count);
        cluster.members.iter_mut().for_each(|member| member.config.pre_vote = pre_vote);
        crate::base::simulated::set_sync_delay(1_000 * MS);
        cluster.start(0..running).await;
        let first = cluster.leader(0..running).await;
        for member in 0..running {
            cluster.put(member, "k", "v").await.unwrap();
        }
        assert_eq!(cluster.leader(0..running).await, first);
        for member in 0..running {
            cluster.stop(member).await;
        }
    }
}

/// The snapshots that a member needs if 4 MiB are written while the first is in transit.
async fn snapshots_needed(log_bytes_max: u64) -> usize {
    let mut cluster = Cluster::simulated(3);
    for member in &mut cluster.members {
        member.config.log_segment_bytes = 32 << 10;
        member.config.log_retained_bytes_max = log_bytes_max;
    }
    let leader = cluster.start(0..2).await;
    let write = async |cluster: &Cluster, count| {
        for _ in 0..count {
            cluster.put(leader, "large", &"v".repeat(32 << 10)).await.unwrap();
            sleep(30 * MS).await;
        }
    };
    write(&cluster, 32).await;
    cluster.links().held_path = Some(SNAPSHOT_PATH);
    cluster.launch(2).await.unwrap();
    cluster.until("a snapshot", async || cluster.links().calls.get(SNAPSHOT_PATH).copied()).await;
    write(&cluster, 128).await;
    cluster.put(leader, "k", "last").await.unwrap();
    cluster.links().held_path = None;
    assert_eq!(cluster.get(2, "k").await.unwrap(), "last");
    cluster.links().calls[SNAPSHOT_PATH]
}

#[tokio::test(start_paused = true)]
async fn the_log_is_kept_during_a_snapshot_transfer_up_to_a_limit() {
    assert_eq!(snapshots_needed(512 << 10).await, 1);
    assert_eq!(snapshots_needed(64 << 10).await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_purges_what_it_kept_for_a_slow_follower() {
    let mut cluster = Cluster::simulated(3);
    for member in &mut cluster.members {
        (member.config.log_segment_bytes, member.config.log_retained_bytes_max) = (32 << 10, 64 << 10);
    }
    let leader = cluster.start(0..3).await;
    let (slow, next) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.links().held_appends.insert(slow);
    for _ in 0..16 {
        cluster.put(leader, "large", &"v".repeat(32 << 10)).await.unwrap();
        sleep(10 * MS).await;
    }
    let kept = cluster.members[leader].log_files();
    cluster.move_leader(leader, next).await.unwrap();
    sleep(1_000 * MS).await;
    let left = cluster.members[leader].log_files();
    assert!(left + 8 <= kept, "{left} of {kept} files are left");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_waits_until_its_receiver_has_space() {
    let mut cluster = Cluster::simulated(3);
    for member in &mut cluster.members {
        (member.config.log_segment_bytes, member.config.log_retained_bytes_max) = (32 << 10, 64 << 10);
    }
    let leader = cluster.start(0..2).await;
    for _ in 0..16 {
        cluster.put(leader, "large", &"v".repeat(32 << 10)).await.unwrap();
        sleep(30 * MS).await;
    }
    let healthy = replace_disk_faults(DiskFaults { is_full: true, ..DiskFaults::default() });
    // Until it has measured its disk.
    cluster.links().closed_ports.insert(2);
    cluster.launch(2).await.unwrap();
    sleep(500 * MS).await;
    cluster.links().closed_ports.clear();
    sleep(5_000 * MS).await;
    assert_eq!(cluster.links().calls.get(SNAPSHOT_PATH), None);
    replace_disk_faults(healthy);
    cluster.until("a read", async || cluster.get(2, "large").await.ok()).await;
    assert_eq!(cluster.links().calls[SNAPSHOT_PATH], 1);
}

/// Member 0 leads. The key `k` was committed by it and member 1, which is then stopped and rolled back. Member 2 is stopped.
async fn rolled_back() -> Cluster {
    let mut cluster = Cluster::simulated(3);
    let leader = cluster.start(0..3).await;
    cluster.move_leader(leader, 0).await.unwrap();
    cluster.put(2, "k", "old").await.unwrap();
    cluster.stop(1).await;
    let copy = cluster.members[1].copy_log();
    cluster.start(1..2).await;
    cluster.stop(2).await;
    cluster.put(0, "k", "new").await.unwrap();
    cluster.stop(1).await;
    cluster.members[1].roll_back(copy);
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_rolled_back_catches_up_under_the_same_leader() {
    let mut cluster = rolled_back().await;
    let before = cluster.leader([0]).await;
    cluster.launch(1).await.unwrap();
    sleep(500 * MS).await;
    assert_eq!(timeout(50 * MS, cluster.get(1, "k")).await.unwrap().unwrap(), "new");
    assert_eq!(cluster.leader(0..2).await, before);
    cluster.move_leader(0, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_rolled_back_elects_no_leader_that_lacks_what_it_acknowledged() {
    let mut cluster = rolled_back().await;
    cluster.links().held_path = Some("/fairlead.peer.v1.Raft/StreamAppend");
    cluster.launch(1).await.unwrap();
    sleep(300 * MS).await;
    cluster.cut_off(&[0]);
    cluster.stop(1).await;
    cluster.links().held_path = None;
    for member in 1..3 {
        cluster.launch(member).await.unwrap();
    }
    assert!(timeout(10_000 * MS, cluster.leader(1..3)).await.is_err(), "a member without the write leads");
    cluster.links().held.clear();
    for member in 0..3 {
        assert_eq!(cluster.until("a read", async || cluster.get(member, "k").await.ok()).await, "new");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_ends_if_the_others_have_lost_what_it_committed() {
    let mut cluster = rolled_back().await;
    cluster.stop(0).await;
    cluster.start(1..3).await;
    for _ in 0..2 {
        cluster.launch(0).await.unwrap();
        let error = cluster.exit(0).await.unwrap_err().to_string();
        assert!(error.contains("the leader lacks entries that this member has committed"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_ends_if_a_rolled_back_majority_has_used_its_term_again() {
    for purges in [false, true] {
        let mut cluster = Cluster::simulated(3);
        let leader = cluster.start(0..3).await;
        cluster.move_leader(leader, 0).await.unwrap();
        for member in [2, 1, 0] {
            cluster.stop(member).await;
        }
        let copies = [0, 1].map(|member| cluster.members[member].copy_log());
        cluster.start(0..2).await;
        cluster.start(2..3).await;
        let (leader, term) = cluster.leader(0..2).await;
        cluster.put(2, "k", "lost").await.unwrap();
        for member in [2, 1 - leader, leader] {
            cluster.stop(member).await;
        }
        for (member, copy) in cluster.members.iter_mut().zip(copies) {
            member.roll_back(copy);
            if purges {
                (member.config.snapshot_count, member.config.snapshot_catchup_entries) = (2, 1);
            }
        }
        cluster.start(0..2).await;
        for _ in 0..20 {
            cluster.put(0, "k", "new").await.unwrap();
            sleep(100 * MS).await;
        }
        cluster.launch(2).await.unwrap();
        let error = cluster.exit(2).await.unwrap_err().to_string();
        assert!(error.contains(&format!("writes were lost around term {term}")), "{error}");
        assert_eq!(cluster.leader(0..2).await, (leader, term));
        for member in 0..2 {
            cluster.stop(member).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_has_this_binarys_version_before_a_member_is_ready() {
    let mut cluster = Cluster::simulated(5);
    cluster.links().delay = 20 * MS;
    for member in 0..5 {
        cluster.launch(member).await.unwrap();
    }
    let first_state = async || {
        let state = cluster.members[0].engine.snapshot();
        let has_member = !meta::incarnations(&*state).unwrap().is_empty();
        has_member.then(|| meta::cluster_version(&*state).unwrap())
    };
    assert_eq!(cluster.until("a published member", first_state).await, Some(version::CURRENT));
}

#[tokio::test(start_paused = true)]
async fn both_members_name_the_new_leader_when_a_transfer_returns() {
    let mut cluster = Cluster::simulated(3);
    let from = cluster.start(0..3).await;
    let to = (from + 1) % 3;
    cluster.links().delay = 20 * MS;
    cluster.move_leader(from, to).await.unwrap();
    for member in [to, from] {
        assert_eq!(cluster.status(member).await.unwrap().leader, cluster.id(to));
    }
}

#[tokio::test(start_paused = true)]
async fn equally_slow_disks_depose_nobody() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let first = cluster.leader(0..3).await;
    crate::base::simulated::set_sync_delay(1_800 * MS);
    for member in 0..6 {
        cluster.put(member % 3, "k", "v").await.unwrap();
    }
    assert_eq!(cluster.leader(0..3).await, first);
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_although_a_sync_outlasts_three_election_timeouts() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (leader, _) = cluster.leader(0..3).await;
    crate::base::simulated::set_sync_delay(3_300 * MS);
    cluster.cut_off(&[leader]);
    let (next, _) = cluster.leader((0..3).filter(|member| *member != leader)).await;
    cluster.until("a write", async || cluster.put(next, "k", "v").await.ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_from_before_the_cluster_grew_ends_and_the_others_go_on() {
    for knows_a_learner in [false, true] {
        let mut cluster = Cluster::simulated(1);
        cluster.start(0..1).await;
        let mut copy = None;
        for member in 1..3 {
            if member == 1 && knows_a_learner {
                cluster.add(0, true).await.unwrap();
            }
            if member == 1 {
                cluster.stop(0).await;
                copy = Some(cluster.members[0].copy_log());
                cluster.start(0..1).await;
            }
            if cluster.members.len() == member {
                cluster.add(0, true).await.unwrap();
            }
            cluster.launch(member).await.unwrap();
            sleep(6_000 * MS).await;
            cluster.admin(0).member_promote(pb::MemberPromoteRequest { id: cluster.id(member) }).await.unwrap();
        }
        cluster.put(0, "k", "v").await.unwrap();
        cluster.stop(0).await;
        cluster.members[0].roll_back(copy.unwrap());
        cluster.links().closed_ports.insert(0);
        cluster.launch(0).await.unwrap();
        sleep(3_000 * MS).await;
        cluster.links().closed_ports.clear();
        assert!(cluster.exit(0).await.unwrap_err().to_string().contains("old copies of their disks"));
        for member in 1..3 {
            assert_eq!(cluster.get(member, "k").await.unwrap(), "v");
        }
        for member in 1..3 {
            cluster.stop(member).await;
        }
    }
}
