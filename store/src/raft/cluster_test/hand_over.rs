//! Hand-overs where some links are down, or the target lags.

use tokio::time::{sleep, timeout};

use super::MS;
use super::harness::Cluster;

/// Member 1 leads. Member 0 has a higher priority, and has just lost its links to the members `cut`.
async fn led_by_the_second(count: usize, cut: &[usize]) -> (Cluster, u64) {
    let mut cluster = Cluster::simulated(count);
    cluster.members[0].config.cluster.leader_priority = 2;
    cluster.members[1].config.cluster.leader_priority = 1;
    let leader = cluster.start(0..count).await;
    cluster.move_leader(leader, 1).await.unwrap();
    cluster.links().held.extend(cut.iter().flat_map(|other| [(0, *other), (*other, 0)]));
    let term = cluster.leader([1]).await.1;
    (cluster, term)
}

#[tokio::test(start_paused = true)]
async fn a_preferred_member_leads_only_once_it_reaches_everyone() {
    for (count, cut) in [(3, &[2][..]), (5, &[2, 3, 4]), (5, &[4])] {
        let (mut cluster, term) = led_by_the_second(count, cut).await;
        sleep(20_000 * MS).await;
        assert_eq!(cluster.leader(0..count).await, (1, term), "{cut:?}");
        for member in 0..count {
            timeout(50 * MS, cluster.put(member, "k", "v")).await.unwrap().unwrap();
        }
        cluster.links().held.clear();
        sleep(7_000 * MS).await;
        assert_eq!(cluster.leader(0..count).await, (0, term + 1), "{cut:?}");
        for member in 0..count {
            cluster.stop(member).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn move_leader_and_a_stopping_leader_need_a_majority_and_no_more() {
    let (mut cluster, term) = led_by_the_second(5, &[2, 3, 4]).await;
    sleep(9_000 * MS).await;
    assert!(cluster.move_leader(1, 0).await.unwrap_err().message().contains("bad leader transferee"));
    cluster.move_leader(1, 2).await.unwrap();
    cluster.move_leader(2, 1).await.unwrap();
    cluster.stop(1).await;
    let (_, successor_term) = timeout(50 * MS, cluster.leader(2..5)).await.unwrap();
    assert_eq!(successor_term, term + 3);
}

#[tokio::test(start_paused = true)]
async fn writes_go_on_while_the_target_of_move_leader_catches_up() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let (leader, term) = cluster.leader(0..3).await;
    let target = (leader + 1) % 3;
    cluster.links().held_appends.insert(target);
    cluster.put(leader, "k", "v").await.unwrap();
    let meanwhile = async {
        for _ in 0..20 {
            sleep(100 * MS).await;
            timeout(50 * MS, cluster.put(leader, "k", "v")).await.unwrap().unwrap();
        }
        cluster.links().held_appends.clear();
    };
    tokio::join!(cluster.move_leader(leader, target), meanwhile).0.unwrap();
    assert_eq!(cluster.leader(0..3).await, (target, term + 1));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_whose_target_cannot_get_the_last_entries_is_given_up_without_an_election() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    sleep(1_000 * MS).await;
    let (leader, term) = cluster.leader(0..3).await;
    // The target has all that is committed, and gets nothing more.
    cluster.links().held_appends.extend(0..3);
    let moving = async {
        sleep(10 * MS).await;
        let moved = cluster.move_leader(leader, (leader + 1) % 3).await;
        cluster.links().held_appends.clear();
        moved
    };
    let (put, moved) = tokio::join!(cluster.put(leader, "k", "v"), moving);
    assert!(put.is_ok() && moved.unwrap_err().message().contains("transfer took too long"));
    assert_eq!(cluster.leader(0..3).await, (leader, term));
}
