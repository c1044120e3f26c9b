//! The corruption checks and the downgrade state, on clusters of three.

use std::ops::ControlFlow;

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use tokio::time::sleep;

use super::MS;
use super::harness::Cluster;
use crate::base::config::cluster::Settings;
use crate::storage::engine::{Batch, Direction, Family};

const VALUE: &str = "the value to damage";

impl Cluster {
    /// A cluster that holds [`VALUE`], and its leader.
    async fn checking(set: impl Fn(&mut Settings)) -> (Cluster, usize) {
        let mut cluster = Cluster::simulated(3);
        cluster.members.iter_mut().for_each(|member| set(&mut member.config.cluster));
        let leader = cluster.start(0..3).await;
        cluster.put(leader, "k", VALUE).await.unwrap();
        sleep(500 * MS).await;
        (cluster, leader)
    }

    /// Flips a bit of [`VALUE`] in one member's engine.
    async fn damage(&self, member: usize) {
        let (engine, mut batch) = (&self.members[member].engine, Batch::default());
        for family in [Family::Latest, Family::History] {
            let mut flip = |key: &[u8], row: &[u8]| {
                if let Some(at) = row.windows(VALUE.len()).position(|bytes| bytes == VALUE.as_bytes()) {
                    let mut row = row.to_vec();
                    row[at] ^= 1;
                    batch.put(family, key.to_vec(), row);
                }
                ControlFlow::Continue(())
            };
            engine.snapshot().scan(family, &[], None, Direction::Ascending, &mut flip).unwrap();
        }
        assert!(!batch.ops.is_empty());
        engine.write(batch).unwrap();
        self.put(member, "other", "so that readers take a new snapshot").await.unwrap();
    }

    async fn compact(&self, via: usize) {
        let revision = self.put(via, "other", "").await.unwrap();
        KvClient::new(self.client(via)).compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    }

    async fn alarmed(&self, via: usize) -> Vec<u64> {
        let alarms = MaintenanceClient::new(self.client(via)).alarm(pb::AlarmRequest::default()).await.unwrap();
        alarms.into_inner().alarms.iter().map(|alarm| alarm.member_id).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn the_periodic_check_names_the_damaged_member_even_if_it_leads() {
    for offset in 0..2 {
        let (cluster, leader) = Cluster::checking(|it| it.corrupt_check_interval = 2_000 * MS).await;
        let damaged = (leader + offset) % 3;
        cluster.damage(damaged).await;
        sleep(5_000 * MS).await;
        assert_eq!(cluster.alarmed(0).await, [cluster.id(damaged)]);
        assert_eq!(cluster.put(0, "k", "v").await.unwrap_err().message(), "etcdserver: corrupt cluster");
    }
}

#[tokio::test(start_paused = true)]
async fn the_check_after_a_compaction_names_the_damaged_member() {
    let (cluster, _) = Cluster::checking(|it| it.compact_hash_check_interval = 1_000 * MS).await;
    cluster.damage(1).await;
    sleep(3_000 * MS).await;
    assert_eq!(cluster.alarmed(0).await, [0; 0]);
    cluster.compact(0).await;
    sleep(3_000 * MS).await;
    assert_eq!(cluster.alarmed(0).await, [cluster.id(1)]);
}

#[tokio::test(start_paused = true)]
async fn the_initial_check_stops_the_damaged_member_and_no_other() {
    let (mut cluster, _) = Cluster::checking(|it| it.initial_corrupt_check = true).await;
    cluster.damage(1).await;
    cluster.stop(0).await;
    cluster.start(0..1).await;
    cluster.stop(1).await;
    cluster.launch(1).await.unwrap();
    let error = cluster.exit(1).await.unwrap_err().to_string();
    assert!(error.contains("found data inconsistency with peers"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn lag_compaction_and_restarts_raise_no_alarm() {
    let (mut cluster, leader) = Cluster::checking(|it| {
        (it.corrupt_check_interval, it.compact_hash_check_interval, it.initial_corrupt_check) =
            (30 * MS, 20 * MS, true);
    })
    .await;
    let lagging = (leader + 1) % 3;
    cluster.links().delay = 7 * MS;
    for round in 0..30 {
        match round % 10 {
            2 => cluster.cut_off(&[lagging]),
            4 => cluster.links().held.clear(),
            6 => cluster.stop(lagging).await,
            8 => cluster.launch(lagging).await.unwrap(),
            _ => {}
        }
        cluster.put(leader, &format!("k{}", round % 4), "v").await.unwrap();
        cluster.compact(leader).await;
    }
    sleep(3_000 * MS).await;
    assert_eq!(cluster.alarmed(lagging).await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_is_replicated_and_survives_a_restart() {
    let (mut cluster, _) = Cluster::checking(|_| {}).await;
    let ask = async |cluster: &Cluster, via, action: DowngradeAction| {
        let request = pb::DowngradeRequest { action: action as i32, version: "3.6".into() };
        let response = MaintenanceClient::new(cluster.client(via)).downgrade(request).await;
        response.map_or_else(|status| status.message().to_owned(), |response| response.into_inner().version)
    };
    let shown = async |cluster: &Cluster| {
        let status = cluster.status(2).await.unwrap();
        let info = status.downgrade_info.unwrap();
        format!("{} {} {}", status.storage_version, info.enabled, info.target_version)
    };
    assert_eq!(ask(&cluster, 0, DowngradeAction::Enable).await, "3.7");
    for action in [DowngradeAction::Validate, DowngradeAction::Enable] {
        assert_eq!(ask(&cluster, 2, action).await, "etcdserver: cluster has a downgrade job in progress");
    }
    cluster.stop(2).await;
    cluster.start(2..3).await;
    assert_eq!(shown(&cluster).await, "3.6.0 true 3.6.0");
    assert_eq!(ask(&cluster, 2, DowngradeAction::Cancel).await, "3.6");
    assert_eq!(shown(&cluster).await, "3.7.0 false ");
    assert_eq!(ask(&cluster, 1, DowngradeAction::Cancel).await, "etcdserver: no inflight downgrade job");
}

#[tokio::test(start_paused = true)]
async fn the_nospace_alarm_of_a_removed_member_ends() {
    let mut cluster = Cluster::simulated(3);
    let leader = cluster.start(0..3).await;
    let id = cluster.id((leader + 1) % 3);
    let (action, alarm) = (pb::alarm_request::AlarmAction::Activate as i32, pb::AlarmType::Nospace as i32);
    let raise = pb::AlarmRequest { action, member_id: id, alarm };
    MaintenanceClient::new(cluster.client(leader)).alarm(raise).await.unwrap();
    sleep(7000 * MS).await;
    assert!(cluster.put(leader, "k", "v").await.unwrap_err().message().contains("space exceeded"));
    cluster.admin(leader).member_remove(pb::MemberRemoveRequest { id }).await.unwrap();
    cluster.until("a write", async || cluster.put(leader, "k", "v").await.ok()).await;
}
