//! `fairlead member replace` on clusters of Fairlead and of etcd.

use std::process::Stdio;

use fairlead_etcd_client::kv;
use fairlead_test_support::wait::eventually;
use tokio::process::Child;

use super::{cluster, etcdctl, fairlead, finish, patient, real_etcd, url};
use crate::node::Node;

fn ours(node: &Node) -> Child {
    fairlead(node, "store").args(&node.args).spawn().unwrap()
}

async fn replace_a_lost_member(start: fn(&Node) -> Child) {
    let nodes = cluster::<3>();
    let mut processes = nodes.each_ref().map(start);
    let [first, second, lost] = &nodes;
    let endpoints = nodes.each_ref().map(|node| url(node.client_port)).join(",");
    etcdctl(&format!("--endpoints={endpoints} endpoint health")).await;
    etcdctl(&format!("--endpoints={endpoints} put key value")).await;
    processes[2].kill().await.unwrap();
    etcdctl(&format!("--endpoints={},{} endpoint health", url(first.client_port), url(second.client_port))).await;
    let replace = |member: &str, port: u16, more: &str| {
        let mut command = fairlead(first, &format!("member replace {member} --peer-urls={} {more}", url(port)));
        command.env("ETCDCTL_ENDPOINTS", &endpoints);
        command
    };
    let mut new = Node::new("http", &patient());
    for (member, expected) in [("m1", "would lose its quorum"), ("m9", "no member \"m9\"")] {
        let refused = finish(&mut replace(member, new.peer_port, "")).await;
        assert!(refused.status == Some(1) && refused.stderr.contains(expected), "{refused:?}");
    }
    assert_eq!(first.client().member_list(false).await.unwrap().members.len(), 3);

    // Interrupted soon after the removal, and again after the addition.
    let mut interrupted = replace("m2", new.peer_port, "").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let is_removed = eventually(async || {
        let members = first.client().member_list(false).await.unwrap().members;
        members.iter().all(|member| member.peer_ur_ls != [url(lost.peer_port)])
    });
    assert!(is_removed.await);
    interrupted.kill().await.unwrap();
    let added = finish(&mut replace("m2", new.peer_port, "--no-wait --env-file=new.env")).await;
    assert_eq!(added.status, Some(0), "{added:?}");
    assert_eq!(std::fs::read_to_string(first.path("new.env")).unwrap(), added.stdout);

    for (variable, value) in added.stdout.lines().filter_map(|line| line.strip_prefix("ETCD_")?.split_once('=')) {
        new.add(&format!("--{}={}", variable.to_lowercase().replace('_', "-"), value.trim_matches('"')));
    }
    let _new = start(&new);
    for expected in ["is a voting member", "nothing to do"] {
        let finished = finish(&mut replace("m2", new.peer_port, "")).await;
        assert!(finished.status == Some(0) && finished.stderr.contains(expected), "{finished:?}");
    }
    // The new member is needed for the quorum from here on.
    processes[1].kill().await.unwrap();
    assert!(eventually(async || new.client().range(kv::key("key")).await.is_ok_and(|found| found.count == 1)).await);
}

#[tokio::test]
async fn a_lost_member_is_replaced_across_interruptions() {
    replace_a_lost_member(ours).await;
}

#[tokio::test]
async fn a_lost_member_of_etcd_is_replaced_the_same_way() {
    replace_a_lost_member(real_etcd).await;
}

#[tokio::test]
async fn a_healthy_leader_is_replaced_by_its_id_with_a_login() {
    let mut nodes = cluster::<2>();
    for node in &mut nodes {
        node.add("--bcrypt-cost=4");
        node.spawn().await;
    }
    let endpoints = format!("--endpoints={},{}", url(nodes[0].client_port), url(nodes[1].client_port));
    etcdctl(&format!("{endpoints} endpoint health")).await;
    let mut leader = 0;
    let has_leader = eventually(async || {
        leader = nodes[0].client().status().await.unwrap().leader;
        leader != 0
    });
    assert!(has_leader.await);
    for command in ["user add root:secret", "auth enable"] {
        etcdctl(&format!("{endpoints} {command}")).await;
    }
    let line =
        format!("member replace {leader:x} --name=new --peer-urls={} --no-wait {endpoints}", super::unused_url());
    assert_eq!(finish(&mut fairlead(&nodes[0], &line)).await.status, Some(1));
    let added = finish(fairlead(&nodes[0], &line).env("ETCDCTL_USER", "root:secret")).await;
    assert!(added.status == Some(0) && added.stdout.starts_with("ETCD_NAME=\"new\"\n"), "{added:?}");
    assert!(added.stderr.contains(&format!("({leader:x})")) && !added.stderr.contains("secret"), "{added:?}");
}

#[tokio::test]
async fn a_voter_stays_if_its_successor_would_be_one_learner_too_many() {
    let mut nodes = cluster::<2>();
    nodes.iter_mut().for_each(|node| node.add("--max-learners=2 --strict-reconfig-check=false"));
    super::start_all(&mut nodes).await;
    let client = nodes[0].client();
    client.member_add(vec![super::unused_url()], true).await.unwrap();
    let before = client.member_list(true).await.unwrap().members;
    let endpoints = url(nodes[0].client_port);
    let line = format!("member replace m1 --peer-urls={} --no-wait --endpoints={endpoints}", super::unused_url());
    super::run(&nodes[0], &line, 1, "Promote or remove a learner").await;
    assert_eq!(client.member_list(true).await.unwrap().members.len(), before.len());
    super::run(&nodes[0], &format!("{line} --max-learners=2"), 0, "added learner").await;
}
