//! A lease ages while it can be renewed, and only then.

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::time::{Instant, advance, sleep, timeout};

use super::MS;
use super::harness::Cluster;
use crate::base::simulated::{DiskFaults, replace_disk_faults};

impl Cluster {
    async fn grant(&self, member: usize, id: i64, ttl: i64) {
        LeaseClient::new(self.client(member)).lease_grant(pb::LeaseGrantRequest { id, ttl }).await.unwrap();
    }

    /// Returns the TTL; 0 if the lease is gone.
    async fn renew(&self, member: usize, id: i64) -> i64 {
        let requests = futures::stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let responses = LeaseClient::new(self.client(member)).lease_keep_alive(requests).await.unwrap();
        responses.into_inner().message().await.unwrap().unwrap().ttl
    }

    async fn has_lease(&self, member: usize, id: i64) -> bool {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        LeaseClient::new(self.client(member)).lease_time_to_live(request).await.unwrap().into_inner().ttl >= 0
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_outlives_a_lost_quorum_within_one_term_and_then_expires() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (leader, term) = cluster.leader(0..3).await;
    cluster.grant(leader, 1, 5).await;
    cluster.stop((leader + 1) % 3).await;
    cluster.stop((leader + 2) % 3).await;
    sleep(7_000 * MS).await;
    cluster.launch((leader + 1) % 3).await.unwrap();
    sleep(4_500 * MS).await;
    assert_eq!(cluster.leader([leader]).await, (leader, term));
    assert_eq!(cluster.renew(leader, 1).await, 5);
    sleep(5_100 * MS).await;
    assert!(!cluster.has_lease(leader, 1).await);
}

#[tokio::test(start_paused = true)]
async fn no_lease_ages_under_a_new_leader_that_is_heard_but_cannot_commit() {
    for is_restarted in [false, true] {
        let mut cluster = Cluster::simulated(3);
        let old = cluster.start(0..3).await;
        cluster.grant(old, 1, 5).await;
        sleep(2_000 * MS).await;
        let others = [(old + 1) % 3, (old + 2) % 3];
        cluster.links().held_appends = (0..3).collect();
        cluster.stop(old).await;
        for member in others.into_iter().filter(|_| is_restarted) {
            cluster.stop(member).await;
            cluster.launch(member).await.unwrap();
        }
        sleep(20_000 * MS).await;
        cluster.leader(others).await;
        cluster.links().held_appends.clear();
        sleep(3_000 * MS).await;
        assert_eq!(cluster.renew(others[0], 1).await, 5, "restarted: {is_restarted}");
        sleep(5_500 * MS).await;
        assert!(!cluster.has_lease(others[0], 1).await);
        for member in others {
            cluster.stop(member).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_outlives_a_pause_of_the_only_member() {
    let mut cluster = Cluster::simulated(1);
    cluster.start(0..1).await;
    cluster.grant(0, 1, 5).await;
    advance(60_000 * MS).await;
    sleep(4_900 * MS).await;
    assert_eq!(cluster.renew(0, 1).await, 5);
}

#[tokio::test(start_paused = true)]
async fn no_lease_ages_while_a_renewal_waits_for_a_hung_disk() {
    let mut cluster = Cluster::simulated(1);
    cluster.start(0..1).await;
    cluster.grant(0, 1, 3_600).await;
    // Its renewal now has to clear a checkpoint.
    sleep(301_000 * MS).await;
    cluster.grant(0, 2, 5).await;
    let healthy = replace_disk_faults(DiskFaults { syncs_hang: true, ..DiskFaults::default() });
    let heal = async {
        sleep(6_000 * MS).await;
        replace_disk_faults(healthy);
    };
    assert_eq!(tokio::join!(cluster.renew(0, 1), heal).0, 3_600);
    assert_eq!(cluster.renew(0, 2).await, 5);
    sleep(5_500 * MS).await;
    assert!(!cluster.has_lease(0, 2).await);
}

#[tokio::test(start_paused = true)]
async fn under_frequent_elections_an_abandoned_lease_expires_and_a_renewed_one_stays() {
    for term_ms in [1_200, 3_000, 7_000] {
        let mut cluster = Cluster::simulated(3);
        let mut leader = cluster.start(0..3).await;
        let granted = Instant::now();
        cluster.grant(leader, 1, 10).await;
        cluster.grant(leader, 2, 10).await;
        let mut renewed = granted;
        while cluster.has_lease(leader, 1).await {
            assert!(granted.elapsed() < 30_000 * MS, "terms of {term_ms} ms keep the lease");
            cluster.move_leader(leader, (leader + 1) % 3).await.unwrap();
            leader = (leader + 1) % 3;
            sleep(term_ms * MS).await;
            if renewed.elapsed() + term_ms * MS > 9_500 * MS {
                assert_eq!(cluster.renew(leader, 2).await, 10, "terms of {term_ms} ms");
                renewed = Instant::now();
            }
        }
        assert!(granted.elapsed() >= 10_000 * MS && cluster.has_lease(leader, 2).await);
        for member in 0..3 {
            cluster.stop(member).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_rolling_restart_no_renewal_waits_for_the_disk() {
    let mut cluster = Cluster::simulated(3);
    let first = cluster.start(0..3).await;
    for id in 1..=20 {
        cluster.grant(first, id, 10).await;
    }
    for restarted in (1..=6).map(|step| (first + step) % 3) {
        cluster.stop(restarted).await;
        cluster.start(restarted..restarted + 1).await;
        sleep(3_300 * MS).await;
        let healthy = replace_disk_faults(DiskFaults { syncs_hang: true, ..DiskFaults::default() });
        for id in 1..=20 {
            assert_eq!(timeout(10 * MS, cluster.renew(restarted, id)).await, Ok(10), "lease {id}");
        }
        replace_disk_faults(healthy);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_is_not_acknowledged_while_apply_refuses_to_clear_its_checkpoint() {
    let mut cluster = Cluster::simulated(1);
    cluster.start(0..1).await;
    cluster.grant(0, 1, 3_600).await;
    sleep(301_000 * MS).await;
    let alarm = async |action: pb::alarm_request::AlarmAction| {
        let request = pb::AlarmRequest { action: action.into(), member_id: 1, alarm: pb::AlarmType::Corrupt.into() };
        MaintenanceClient::new(cluster.client(0)).alarm(request).await.unwrap();
    };
    alarm(pb::alarm_request::AlarmAction::Activate).await;
    assert!(timeout(2_000 * MS, cluster.renew(0, 1)).await.is_err());
    alarm(pb::alarm_request::AlarmAction::Deactivate).await;
    assert_eq!(cluster.renew(0, 1).await, 3_600);
}
