//! What the start of a member means for the others.

use tokio::time::sleep;

use super::MS;
use super::harness::Cluster;

#[tokio::test(start_paused = true)]
async fn a_restarted_follower_protects_its_leader() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (leader, term) = cluster.leader(0..3).await;
    let [restarted, other] = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.stop(restarted).await;
    // The leader reaches it only after its own search for a leader has begun.
    cluster.links().closed_ports.insert(restarted);
    cluster.launch(restarted).await.unwrap();
    sleep(1_000 * MS).await;
    cluster.links().closed_ports.clear();
    cluster.put(restarted, "k", "v").await.unwrap();
    sleep(1_000 * MS).await;

    cluster.links().held.extend([(leader, other), (other, leader)]);
    sleep(6_000 * MS).await;
    assert_eq!(cluster.leader([leader, restarted]).await, (leader, term), "after a cut link");
    cluster.links().held.clear();

    cluster.stop(other).await;
    cluster.start(other..other + 1).await;
    for _ in 0..4 {
        cluster.cut_off(&[leader]);
        sleep(700 * MS).await;
        cluster.links().held.clear();
        sleep(1_000 * MS).await;
    }
    assert_eq!(cluster.leader(0..3).await, (leader, term), "after pauses below the election timeout");
}

#[tokio::test(start_paused = true)]
async fn a_new_member_counts_as_connected_from_its_first_call() {
    let mut cluster = Cluster::simulated(1);
    cluster.start(0..1).await;
    let second = cluster.add(0, false).await.unwrap();
    // Just after the first member's probe has failed.
    sleep(20 * MS).await;
    cluster.launch(second).await.unwrap();
    sleep(4_900 * MS).await;
    assert_eq!(cluster.add(0, false).await.unwrap_err().message(), "etcdserver: unhealthy cluster");
    sleep(150 * MS).await;
    cluster.add(0, false).await.unwrap();
}
