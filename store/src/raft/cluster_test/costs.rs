//! A response costs only the member that sends it, and small entries that write much do not add up in one group.

use std::sync::Arc;

use bytes::Buf;
use fairlead_proto::etcd::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::request_op::Request as Op;
use pb::response_op::Response;
use pb::watch_client::WatchClient;

use super::harness::Cluster;
use crate::storage::engine::metered::Metered;
use crate::storage::engine::{self, Family};
use crate::storage::meta;

const VALUE_BYTES: usize = 1 << 20;

/// Gives a stopped member an empty state, so that it applies its whole log at the next start.
fn meter(cluster: &mut Cluster, member: usize) -> Arc<Metered> {
    let (member, engine) = (&mut cluster.members[member], Arc::new(Metered::new()));
    member.roll_back(member.copy_log());
    member.engine = engine.clone();
    engine
}

async fn started(count: usize) -> (Cluster, Vec<Arc<Metered>>) {
    let mut cluster = Cluster::simulated(count);
    let engines: Vec<_> = (0..count).map(|_| Arc::new(Metered::new())).collect();
    for (member, engine) in cluster.members.iter_mut().zip(&engines) {
        member.engine = engine.clone();
    }
    cluster.start(0..count).await;
    (cluster, engines)
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn only_the_process_that_proposed_a_txn_reads_its_ranges_and_prev_kv() {
    let (mut cluster, engines) = started(3).await;
    let leader = cluster.leader(0..3).await.0;
    let (proposer, value) = ((leader + 1) % 3, "v".repeat(VALUE_BYTES));
    let revision = cluster.put(leader, "large", &value).await.unwrap();
    let get = Op::RequestRange(pb::RangeRequest { key: "large".into(), ..Default::default() });
    let ops = [get.clone(), get, Op::RequestPut(pb::PutRequest { prev_kv: true, ..put("large") })];
    let txn =
        pb::TxnRequest { success: ops.map(|op| pb::RequestOp { request: Some(op) }).into(), ..Default::default() };
    let responses = KvClient::new(cluster.client(proposer)).txn(txn).await.unwrap().into_inner().responses;
    let values = responses.into_iter().map(|op| match op.response.unwrap() {
        Response::ResponseRange(mut range) => range.kvs.remove(0).value,
        Response::ResponsePut(put) => put.prev_kv.unwrap().value,
        other => panic!("{other:?}"),
    });
    assert_eq!(values.filter(|read| *read == value).count(), 3);
    for (member, engine) in engines.iter().enumerate() {
        assert_eq!(cluster.get(member, "large").await.unwrap(), "");
        assert_eq!(engine.take_read_bytes() / VALUE_BYTES, if member == proposer { 3 } else { 0 }, "member {member}");
    }

    let (key, start_revision) = ("large".into(), revision + 1);
    let create = pb::WatchCreateRequest { key, start_revision, prev_kv: true, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let requests = futures::StreamExt::chain(futures::stream::iter([create]), futures::stream::pending());
    let mut watch = WatchClient::new(cluster.client(leader)).watch(requests).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    assert!(watch.message().await.unwrap().unwrap().events.remove(0).prev_kv.unwrap().value == value);

    cluster.stop(proposer).await;
    let engine = meter(&mut cluster, proposer);
    cluster.start(proposer..proposer + 1).await;
    assert_eq!(cluster.get(proposer, "large").await.unwrap(), "");
    assert_eq!(engine.take_read_bytes() / VALUE_BYTES, 0, "in the replay");
}

#[tokio::test(start_paused = true)]
async fn a_replay_ends_its_groups_when_they_hold_too_much() {
    let (mut cluster, _) = started(1).await;
    cluster.put(0, "large", &"v".repeat(VALUE_BYTES)).await.unwrap();
    // In two terms, so that the lineage changes in a later group.
    for _ in 0..2 {
        for _ in 0..10 {
            KvClient::new(cluster.client(0)).put(pb::PutRequest { ignore_value: true, ..put("large") }).await.unwrap();
        }
        cluster.stop(0).await;
        cluster.start(0..1).await;
    }
    let revision = cluster.put(0, "k", "").await.unwrap();
    cluster.stop(0).await;

    let engine = meter(&mut cluster, 0);
    cluster.start(0..1).await;
    assert_eq!(cluster.put(0, "k", "").await.unwrap(), revision + 2, "each entry is applied once");
    let mut copies = Vec::new();
    for batch in engine.take_written() {
        let values = |family, key: Option<&'static [u8]>| {
            batch.ops.iter().filter_map(move |op| match op {
                engine::Op::Put(to, at, value) if *to == family && key.is_none_or(|key| at == key) => {
                    Some(value.clone())
                }
                _ => None,
            })
        };
        copies.push(values(Family::History, None).filter(|value| value.len() > VALUE_BYTES).count());
        if let Some(lineage) = values(Family::Meta, Some(meta::LINEAGE)).next() {
            let applied_term = values(Family::Meta, Some(meta::APPLIED)).next().unwrap().get_u64();
            let last_term = lineage.slice(lineage.len() - 20..).get_u64();
            assert_eq!(last_term, applied_term, "the lineage is that of the applied entries");
        }
    }
    assert_eq!((copies.iter().sum::<usize>(), copies.iter().max()), (21, Some(&8)), "{copies:?}");
}
