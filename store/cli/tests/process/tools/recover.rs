//! `fairlead member recover` and `repair` with auth enabled and a separate log directory. The manual's test has them with TLS.

use fairlead_etcd_client::{Credentials, kv};
use serde_json::Value;

use super::{cluster, etcdctl, run, shell, url};
use crate::node::READY;

const DIRECTORIES: &str = "--data-dir=d --wal-dir=w";

#[tokio::test]
async fn a_cluster_continues_from_its_intact_survivor_and_the_damaged_one_rejoins() {
    let mut nodes = cluster::<3>();
    for node in &mut nodes {
        node.add(&format!("{DIRECTORIES} --bcrypt-cost=4 --log-segment-bytes=1MiB"));
        node.spawn().await;
    }
    for node in &nodes {
        assert!(node.logs(&[READY]).await);
    }
    let [survivor, damaged, lost] = &mut nodes;
    let endpoint = format!("--endpoints={}", url(survivor.client_port));
    for command in ["put key value", "user add root:secret", "auth enable"] {
        etcdctl(&format!("{endpoint} {command}")).await;
    }
    run(survivor, &format!("member recover {endpoint}"), 0, "nothing to recover").await;
    run(survivor, &format!("snapshot save saved.db {endpoint}"), 1, "user name is empty").await;
    let save = format!("snapshot save saved.db {endpoint},{} --user=root:secret", super::unused_url());
    shell(survivor, "head -c 100000 /dev/zero >saved.db.part").await;
    run(survivor, &save, 0, "verified revision 2").await;
    run(survivor, &save, 1, "add --overwrite").await;
    run(survivor, &format!("{save} --overwrite"), 0, "Snapshot saved at saved.db").await;
    assert_eq!(shell(survivor, "stat -c '%n %a' saved.db*").await, "saved.db 600\n");
    shell(damaged, "mkdir -p copy/member/log; cp d/member/IDENTITY copy/member").await;
    let copy = format!("member repair --data-dir=copy --user=root:secret {endpoint}");
    run(damaged, &copy, 1, "is running on another directory").await;

    for node in [&mut *survivor, damaged, lost] {
        node.kill().await;
    }
    shell(damaged, "rm d/member/state/CURRENT").await;
    let repair = format!("member repair {DIRECTORIES} --user=root:secret");
    run(damaged, "member repair --data-dir=d", 1, "set --wal-dir").await;
    run(damaged, "member repair --data-dir=d --wal-dir=typo", 1, "set --wal-dir").await;
    run(damaged, &repair, 1, "none of this member's peers responds").await;
    let stopped = run(survivor, &format!("member recover {DIRECTORIES} --json"), 0, "m0").await;
    std::fs::write(damaged.path("m0.json"), &stopped).unwrap();
    run(damaged, &format!("member recover {DIRECTORIES} --report=m0.json"), 0, "Continue from m0").await;
    survivor.spawn().await;
    let running = run(survivor, &format!("member recover {endpoint} --json --command-timeout=50s"), 0, "m0").await;
    let [stopped, running] = [stopped, running].map(|text| serde_json::from_str::<Value>(&text).unwrap());
    assert_eq!(stopped[0]["position"], running[0]["position"]);

    survivor.add("--force-new-cluster");
    survivor.start().await;
    let foreign = format!("member repair --data-dir=d --wal-dir={}", survivor.path("w").display());
    run(damaged, &foreign, 1, "another member is running on --wal-dir").await;
    run(damaged, &format!("{repair} --no-wait"), 0, "moved the old files").await;
    run(damaged, "member repair --data-dir=d", 1, "needs --wal-dir").await;
    run(damaged, &format!("{repair} --no-wait"), 0, "start the member now").await;
    damaged.start().await;
    // The successor is damaged before its promotion.
    damaged.kill().await;
    shell(damaged, "rm -r d/member/state/CURRENT d/member.damaged-* w/log.damaged-*").await;
    run(damaged, &format!("{repair} --no-wait"), 0, "to promote it").await;
    damaged.start().await;
    run(damaged, &repair, 0, "is a voting member").await;
    let client = damaged.client().with_credentials(Credentials::new("root", "secret"));
    assert_eq!(client.range(kv::key("key")).await.unwrap().count, 1);
    let kept = shell(damaged, "test ! -e d/repair.json; ls d/member.damaged-*/IDENTITY w/log.damaged-*/*.log").await;
    assert_eq!(kept.lines().count(), 2, "{kept}");
}

#[tokio::test]
async fn members_that_began_anew_on_empty_disks_are_no_survivors_and_can_be_repaired() {
    let mut nodes = cluster::<3>();
    for node in &mut nodes {
        node.add("--data-dir=d --log-segment-bytes=1MiB");
        node.spawn().await;
    }
    for node in &nodes {
        assert!(node.logs(&[READY]).await);
    }
    let [survivor, first, second] = &mut nodes;
    let endpoint = format!("--endpoints={}", url(survivor.client_port));
    etcdctl(&format!("{endpoint} put key value")).await;
    for node in [&mut *survivor, first, second] {
        node.kill().await;
    }
    shell(first, "rm -r d").await;
    shell(second, "rm -r d").await;
    second.spawn().await;
    let alone = format!("member recover --endpoints={} --command-timeout=50s", url(second.client_port));
    run(second, &alone, 0, "No survivor is intact").await;
    second.kill().await;
    run(second, "doctor --data-dir=d", 0, "this member has never received data").await;
    run(second, "member repair --data-dir=d --name=m2", 1, "no peer was contacted").await;
    shell(second, "cp -a d blank").await;
    first.spawn().await;
    second.spawn().await;
    etcdctl(&format!("--endpoints={} put later value", url(first.client_port))).await;
    run(survivor, "member recover --data-dir=d", 1, "shares no history").await;
    run(survivor, "member repair --data-dir=d --force", 1, "may lack its data").await;
    // One member with another history does not stop a majority.
    survivor.spawn().await;
    for node in [&first, &second] {
        assert!(node.logs(&["rejected a peer request"]).await);
    }
    etcdctl(&format!("--endpoints={} put later again", url(first.client_port))).await;
    for node in [&mut *survivor, first, second] {
        node.kill().await;
    }
    let both = format!("member recover --data-dir=d --data-dir={}", first.path("d").display());
    run(survivor, &both, 1, "shares no history").await;
    let advice = run(survivor, "member recover --data-dir=d", 0, "Continue from m0").await;
    assert!(super::line_with(&advice, "Not compared").contains("m1 ("), "{advice}");

    survivor.add("--force-new-cluster");
    survivor.start().await;
    let repair = format!("member repair --data-dir=d --force {endpoint}");
    for (node, name) in [(&mut *first, "m1"), (second, "m2")] {
        shell(node, "mv d unwanted; mkdir d").await;
        run(
            node,
            &format!("{repair} --no-wait --name={name} --peer-urls={}", url(node.peer_port)),
            0,
            "start the member now",
        )
        .await;
        node.start().await;
        run(node, &repair, 0, "is a voting member").await;
    }
    // A start on an empty disk gives the id of a member that has now been removed.
    second.kill().await;
    shell(second, "rm -r d; mv blank d").await;
    let unforced = format!("member repair --data-dir=d --no-wait {endpoint}");
    run(second, &unforced, 1, "has never received data").await;
    run(second, &format!("{unforced} --name=m2"), 0, "moved the old files").await;
    second.start().await;
    run(second, &repair, 0, "is a voting member").await;
    assert_eq!(second.client().range(kv::key("key")).await.unwrap().count, 1);
}

#[tokio::test]
async fn the_emptied_founder_of_a_grown_cluster_exits_once_a_peer_calls() {
    let [mut founder, mut joined] = cluster::<2>();
    founder.add(&format!("--data-dir=d --initial-cluster=m0={}", url(founder.peer_port)));
    founder.start().await;
    founder.client().member_add(vec![url(joined.peer_port)], false).await.unwrap();
    joined.add("--initial-cluster-state=existing");
    joined.start().await;
    joined.kill().await;
    founder.kill().await;
    shell(&founder, "rm -r d").await;
    founder.start().await;
    joined.spawn().await;
    assert!(founder.logs(&["its disk was emptied", "restore the disk"]).await, "{}", founder.log());
}
