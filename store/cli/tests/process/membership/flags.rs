//! The effects of the flags for membership changes and corruption checks.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use fairlead_etcd_client::{self as etcd, kv, pb};
use fairlead_store::storage::engine::{Batch, Direction, Family};
use fairlead_test_support::wait::eventually;

use super::harness::{found, id_of};
use crate::flags::Seen;
use crate::node::{Node, ports};

pub(super) async fn limits(seen: &mut Seen) {
    let [first, mut second, _third] = found("--max-learners=2 --strict-reconfig-check=false").await;
    let client = first.client();
    // A fresh cluster needs every member once to raise its version.
    assert!(first.logs(&["raised the cluster version"]).await);
    second.kill().await;
    assert!(eventually(async || client.put(kv::put("k", "v")).await.is_ok()).await);
    let mut added = Vec::new();
    for port in ports::<3>() {
        let response = client.member_add(vec![format!("http://127.0.0.1:{port}")], true).await;
        added.push(response.err().map(|error| error.message().to_owned()));
    }
    seen.check(&first, "strict-reconfig-check", added[0].is_none());
    let too_many = Some("etcdserver: too many learner members in cluster".to_owned());
    seen.check(&first, "max-learners", added[1..] == [None, too_many]);
}

pub(super) async fn priority(seen: &mut Seen) {
    let mut servers = found::<3>("").await;
    let status = servers[0].client().status().await.unwrap();
    let follower = &mut servers[usize::from(status.leader == status.header.unwrap().member_id)];
    follower.add("--leader-priority=1");
    follower.launch().await;
    follower.ready().await;
    let (id, client) = (id_of(follower).await, follower.client());
    let leads = eventually(async || client.status().await.is_ok_and(|status| status.leader == id)).await;
    seen.check(follower, "leader-priority", leads);
}

pub(super) async fn forced(seen: &mut Seen) {
    let mut servers = found::<2>("").await;
    // The put is then the last entry of both logs, so either member can be elected.
    assert!(servers[0].logs(&["raised the cluster version"]).await);
    servers[0].client().put(kv::put("k", "v")).await.unwrap();
    // Only one campaigns early: after a split vote, both would wait for a whole election timeout.
    for (server, advances) in servers.iter_mut().zip([true, false]) {
        server.kill().await;
        server.add(&format!("--election-timeout=50000 --initial-election-tick-advance={advances}"));
    }
    let began = Instant::now();
    for server in &mut servers {
        server.launch().await;
    }
    let [survivor, other] = &mut servers;
    survivor.ready().await;
    // Without the flag, no member campaigns within two fifths of the election timeout.
    seen.check(survivor, "initial-election-tick-advance", began.elapsed() < Duration::from_secs(20));

    other.kill().await;
    survivor.add("--election-timeout=1000 --force-new-cluster");
    survivor.launch().await;
    survivor.ready().await;
    let client = survivor.client();
    let alone = client.member_list(true).await.unwrap().members.len() == 1;
    seen.check(survivor, "force-new-cluster", alone && client.range(kv::key("k")).await.unwrap().count == 1);
    other.launch().await;
    assert_eq!(other.exit().await, Some(0));
}

const VALUE: &[u8] = b"the value to damage";

/// Flips a bit of [`VALUE`] in the state of a member that is down.
fn damage(server: &Node) {
    let state = server.path("data/member/state");
    let engine =
        fairlead_store::raft::open_state(&state, fairlead_store::storage::engine::open::rocks_engine()).unwrap();
    let mut batch = Batch::default();
    for family in [Family::Latest, Family::History] {
        let mut flip = |key: &[u8], row: &[u8]| {
            if let Some(at) = row.windows(VALUE.len()).position(|bytes| bytes == VALUE) {
                let mut row = row.to_vec();
                row[at] ^= 1;
                batch.put(family, key.to_vec(), row);
            }
            ControlFlow::Continue(())
        };
        engine.snapshot().scan(family, &[], None, Direction::Ascending, &mut flip).unwrap();
    }
    assert!(!batch.ops.is_empty(), "the value is flushed");
    engine.write(batch).unwrap();
    engine.flush().unwrap();
}

async fn is_alarmed(client: &etcd::Client, member_id: u64) -> bool {
    let expected = pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt as i32 };
    eventually(async || client.alarm(pb::AlarmRequest::default()).await.is_ok_and(|it| it.alarms.contains(&expected)))
        .await
}

pub(super) async fn corruption(seen: &mut Seen) {
    let mut servers =
        found::<3>("--snapshot-count=5 --compact-hash-check-enabled --compact-hash-check-time=200ms").await;
    let (client, damaged) = (servers[0].client(), id_of(&servers[2]).await);
    client.put(kv::put("k", VALUE)).await.unwrap();
    servers[2].client().range(kv::key("k")).await.unwrap();
    // A flush that begins from now on has the value; the next one to end may have begun before.
    let flushes = || servers[2].log().matches("saved snapshot").count();
    let before = flushes();
    assert!(eventually(async || client.put(kv::put("other", "")).await.is_ok() && flushes() > before + 1).await);
    servers[2].kill().await;
    damage(&servers[2]);

    for (flag, value) in [("initial-corrupt-check", "true"), ("feature-gates", "InitialCorruptCheck=true")] {
        let node = &mut servers[2];
        node.add(&format!("--{flag}={value}"));
        // The long timeout is the wait for each peer.
        let error = node.fails_with("--election-timeout=30000").await;
        seen.check(node, flag, error.contains("found data inconsistency with peers"));
        node.args.pop();
    }

    servers[2].launch().await;
    servers[2].ready().await;
    let revision = client.put(kv::put("other", "")).await.unwrap().header.unwrap().revision;
    client.compact(pb::CompactionRequest { revision, physical: false }).await.unwrap();
    let raised = is_alarmed(&client, damaged).await;
    seen.check(&servers[0], "compact-hash-check-enabled compact-hash-check-time", raised);
    assert!(servers[0].logs(&["finished scheduled compaction", &format!("\"compact-revision\":{revision}")]).await);
    assert!(eventually(async || servers.iter().any(|it| it.log().contains("finished compaction hash check"))).await);

    let (action, alarm) = (pb::alarm_request::AlarmAction::Deactivate as i32, pb::AlarmType::Corrupt as i32);
    for server in &mut servers {
        server.kill().await;
        server.add("--compact-hash-check-enabled=false --corrupt-check-time=200ms");
    }
    for server in &mut servers {
        server.launch().await;
    }
    servers[0].ready().await;
    let (client, disarm) = (servers[0].client(), pb::AlarmRequest { action, member_id: damaged, alarm });
    assert!(eventually(async || client.alarm(disarm).await.is_ok()).await);
    seen.check(&servers[0], "corrupt-check-time", is_alarmed(&client, damaged).await);
}
