//! An old copy of a founder, or an emptied one, acknowledges nothing while the cluster that it founded runs.

use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{sleep, timeout};

use super::MS;
use super::harness::Cluster;
use crate::storage::log::MemDisk;

/// Three members that have grown from member 0, which is stopped, and its log from when it was alone.
async fn grown(is_forced: bool, terms: usize) -> (Cluster, MemDisk) {
    let mut cluster = Cluster::simulated(1);
    cluster.start(0..1).await;
    if is_forced {
        cluster.stop(0).await;
        cluster.members[0].config.cluster.force_new_cluster = true;
        cluster.start(0..1).await;
        cluster.members[0].config.cluster.force_new_cluster = false;
    }
    cluster.stop(0).await;
    let copy = cluster.members[0].copy_log();
    cluster.start(0..1).await;
    for member in 1..3 {
        cluster.add(0, true).await.unwrap();
        cluster.launch(member).await.unwrap();
        sleep(6_000 * MS).await;
        cluster.admin(0).member_promote(pb::MemberPromoteRequest { id: cluster.id(member) }).await.unwrap();
    }
    for term in 0..terms {
        cluster.move_leader(term % 3, (term + 1) % 3).await.unwrap();
    }
    cluster.put(1, "k", "v").await.unwrap();
    cluster.stop(0).await;
    (cluster, copy)
}

/// Starts member 0 and keeps writing to it. Returns why it ended.
async fn acknowledges_nothing(cluster: &mut Cluster) -> String {
    cluster.launch(0).await.unwrap();
    let acknowledged = cluster.until("a write", async || cluster.put(0, "k", "lost").await.ok());
    assert!(timeout(5_000 * MS, acknowledged).await.is_err());
    let reason = cluster.exit(0).await.unwrap_err().to_string();
    for member in 1..3 {
        assert_eq!(cluster.get(member, "k").await.unwrap(), "v");
    }
    for member in 1..3 {
        cluster.stop(member).await;
    }
    reason
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_acknowledges_nothing_whenever_it_starts() {
    for (is_forced, terms, pause) in [(false, 0, 0), (false, 1, 130), (false, 2, 370), (true, 0, 2_490)] {
        let (mut cluster, copy) = grown(is_forced, terms).await;
        cluster.members[0].roll_back(copy);
        sleep(pause * MS).await;
        let reason = acknowledges_nothing(&mut cluster).await;
        assert!(reason.contains("old copies of their disks"), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_emptied_founder_acknowledges_nothing() {
    let (mut cluster, _) = grown(false, 0).await;
    std::fs::remove_dir_all(&cluster.members[0].config.data_dir).unwrap();
    cluster.members[0].roll_back(MemDisk::new(true));
    let reason = acknowledges_nothing(&mut cluster).await;
    assert!(reason.contains("emptied or copied"), "{reason}");
}
