//! What follows a lost quorum or a corrupt member: revisions, alarms, backups, and a flag that is left in place.

use fairlead_etcd_client::{kv, pb};

use super::{cluster, line_with, run, shell, url};
use crate::node::{Node, READY};

async fn started<const N: usize>(flags: &str) -> [Node; N] {
    let mut nodes = cluster::<N>();
    for node in &mut nodes {
        node.add(&format!("--data-dir=d --log-segment-bytes=1MiB {flags}"));
        node.spawn().await;
    }
    for node in &nodes {
        assert!(node.logs(&[READY]).await);
    }
    nodes
}

/// Runs the command `repair` around a start of its member.
async fn bring_back(node: &mut Node, repair: &str) {
    shell(node, &format!("{repair} --no-wait")).await;
    node.start().await;
    shell(node, repair).await;
}

#[tokio::test]
async fn the_steps_of_recover_use_no_revision_twice() {
    let [mut survivor, mut damaged] = started("").await;
    survivor.client().put(kv::put("key", "value")).await.unwrap();
    survivor.kill().await;
    damaged.kill().await;
    shell(&damaged, "rm d/member/state/CURRENT").await;
    let recover = format!("member recover --data-dir=d --data-dir={}", damaged.path("d").display());
    let advice = run(&survivor, &recover, 0, "Continue from m0").await;
    let steps = advice.split_once("\n1. ").unwrap().1;
    let printed = shell(&survivor, line_with(steps, "--salvage")).await;
    shell(&survivor, line_with(&printed, "snapshot restore")).await;
    survivor.start().await;

    let ([unrelated], rejoin) = (started("").await, line_with(steps, "--rejoin"));
    let misdirected = format!("! ETCDCTL_ENDPOINTS={} {rejoin} 2>&1", url(unrelated.client_port));
    assert!(shell(&damaged, &misdirected).await.contains("none of this member's peers"));
    let both = format!("doctor --endpoints={},{}", url(survivor.client_port), url(unrelated.client_port));
    run(&survivor, &both, 1, "not in this cluster").await;
    bring_back(&mut damaged, rejoin).await;
    assert_eq!(damaged.client().range(kv::key("key")).await.unwrap().count, 1);
    // A client may have seen this revision at a lost member.
    let error = damaged.client().range(pb::RangeRequest { revision: 52, ..kv::key("key") }).await.unwrap_err();
    assert!(error.to_string().contains("compacted"), "{error}");
    damaged.kill().await;
    assert!(shell(&damaged, &format!("! {rejoin} 2>&1")).await.contains("already belongs"));
}

#[tokio::test]
async fn mistakes_in_bringing_members_back_are_named() {
    let [mut survivor, mut intact, mut lost] = started("").await;
    for node in [&mut survivor, &mut intact, &mut lost] {
        node.kill().await;
    }
    let printed = shell(&survivor, "etcd member repair --salvage --data-dir=d").await;
    shell(&survivor, line_with(&printed, "snapshot restore")).await;
    survivor.start().await;
    let endpoint = url(survivor.client_port);
    let repair = format!("member repair --data-dir=d --endpoints={endpoint}");
    let doctor = format!("doctor --endpoints={},{endpoint}", url(lost.client_port));
    let report = run(&survivor, &doctor, 3, "no member advertises this endpoint").await;
    assert!(report.contains("1 of 1 voting members have a leader"), "{report}");

    intact.spawn().await;
    let old_first = format!("doctor --endpoints={},{endpoint}", url(intact.client_port));
    let report = run(&survivor, &old_first, 1, "with a leader").await;
    assert!(report.contains("--rejoin") && !report.contains("member recover"), "{report}");
    intact.kill().await;
    run(&intact, &repair, 1, "add --rejoin").await;
    bring_back(&mut intact, &format!("etcd {repair} --rejoin")).await;

    shell(&lost, "rm -r d").await;
    run(&lost, &repair, 1, "install -d").await;
    shell(&lost, "mkdir d").await;
    let (right, wrong) = (url(lost.peer_port), super::unused_url());
    let begin = |name: &str, urls: &str| format!("{repair} --no-wait --name={name} --peer-urls={urls}");
    for expected in ["added learner", "continuing the repair"] {
        run(&lost, &begin("m2", &wrong), 0, expected).await;
    }
    for corrected in [begin("m2", &right), begin("other", &wrong)] {
        run(&lost, &corrected, 1, &format!("is for m2 at {wrong}")).await;
    }
    // The learner is not at its peer URL, so it receives nothing and lists no members.
    lost.spawn().await;
    let report = run(&survivor, &doctor, 1, "2 of 2 voting members have a leader").await;
    assert!(report.contains("to promote a learner") && !report.contains("not in this cluster"), "{report}");
    run(&survivor, &format!("doctor --endpoints={}", url(lost.client_port)), 1, "adding a running voting member").await;
    lost.kill().await;

    let members = survivor.client().member_list(true).await.unwrap().members;
    survivor.client().member_remove(members.iter().find(|it| it.is_learner).unwrap().id).await.unwrap();
    shell(&lost, "mv d unwanted; mkdir d").await;
    bring_back(&mut lost, &format!("etcd {repair} --name=m2 --peer-urls={right}")).await;
    run(&survivor, &doctor, 0, "3 of 3 voting members have a leader").await;
}

#[tokio::test]
async fn force_new_cluster_acts_again_only_after_a_start_without_it() {
    let [mut node] = started("").await;
    // With a learner, the member keeps its quorum.
    for (is_forced, expected) in [(true, 1), (true, 2), (false, 2), (true, 1)] {
        if node.client().member_list(true).await.unwrap().members.len() == 1 {
            node.client().member_add(vec![super::unused_url()], true).await.unwrap();
        }
        node.add(&format!("--force-new-cluster={is_forced}"));
        node.start().await;
        assert_eq!(node.client().member_list(true).await.unwrap().members.len(), expected);
    }

    run(&node, &format!("snapshot save saved.db --endpoints={}", url(node.client_port)), 0, "saved").await;
    node.kill().await;
    let (own, other) = (url(node.peer_port), super::unused_url());
    let flags = format!("--name=m0 --initial-advertise-peer-urls={own} --initial-cluster=m0={own},m1={other}");
    shell(&node, &format!("etcd snapshot restore saved.db --replace --data-dir=d --initial-cluster-token=new {flags}"))
        .await;
    node.spawn().await;
    assert!(node.logs(&["ignoring --force-new-cluster"]).await, "{}", node.log());
}

#[tokio::test]
async fn the_repair_of_a_corrupt_member_ends_its_alarm() {
    let mut nodes = started::<3>("").await;
    let status = nodes[0].client().status().await.unwrap();
    if status.leader == status.header.unwrap().member_id {
        nodes.swap(0, 1);
    }
    let [follower, other, _] = &mut nodes;
    let member_id = follower.client().status().await.unwrap().header.unwrap().member_id;
    let (action, alarm) = (pb::alarm_request::AlarmAction::Activate.into(), pb::AlarmType::Corrupt.into());
    other.client().alarm(pb::AlarmRequest { action, member_id, alarm }).await.unwrap();
    let doctor = format!("doctor --endpoints={}", url(other.client_port));
    let report = run(other, &doctor, 1, "data_corruption failed: alarm activated: CORRUPT").await;
    assert!(line_with(&report, "FAIL  alarm").ends_with(&format!(" ({member_id:x}): CORRUPT")), "{report}");
    assert!(!report.contains("memberID"), "{report}");
    follower.kill().await;
    run(other, &doctor, 1, "see: docs/runbooks/lost-disk.md").await;
    bring_back(follower, "etcd member repair --data-dir=d --force").await;
    other.client().put(kv::put("key", "value")).await.unwrap();
}

#[tokio::test]
async fn a_member_that_is_cut_off_writes_no_backup() {
    let [node, mut peer] =
        started("--backup-dir=b --backup-interval=1s --election-timeout=1000 --heartbeat-interval=100").await;
    assert!(node.logs(&["wrote a backup"]).await);
    peer.kill().await;
    assert!(node.logs(&["cannot write a backup", "quorum"]).await, "{}", node.log());
}

#[tokio::test]
async fn without_a_quorum_the_doctor_suggests_no_repair() {
    let [node, mut peer] = started("").await;
    peer.kill().await;
    let doctor = format!("doctor --endpoints={}", url(node.client_port));
    let report = run(&node, &doctor, 1, "see: docs/runbooks/lost-quorum.md").await;
    assert!(!report.contains("member repair") && !report.contains("lost-disk.md"), "{report}");
}
