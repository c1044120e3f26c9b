//! Txns with request IDs, as a client sends them to several members.

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::compare::{CompareTarget, TargetUnion};
use pb::kv_client::KvClient;
use pb::request_op::Request as Op;
use tonic::{Code, Request};

use super::harness::Cluster;

async fn ticket(cluster: &Cluster, member: usize) -> Option<u128> {
    let mut request = Request::new(pb::RangeRequest { key: "k".into(), ..Default::default() });
    request.metadata_mut().insert("fairlead-ticket", 1.into());
    let response = KvClient::new(cluster.client(member)).range(request).await.ok()?;
    Some(u128::from_str_radix(response.metadata().get("fairlead-ticket")?.to_str().unwrap(), 16).unwrap())
}

/// Creates `k`, or else reads it.
fn create(slot: u128, sequence: u64, ticket: u128) -> pb::TxnRequest {
    let id = [&slot.to_be_bytes()[..], &sequence.to_be_bytes(), &ticket.to_be_bytes()].concat();
    let id = pb::Compare {
        range_end: "fairlead-request-id".into(),
        target_union: Some(TargetUnion::Value(id.into())),
        ..Default::default()
    };
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    pb::TxnRequest {
        compare: vec![pb::Compare { key: "k".into(), target: CompareTarget::Mod.into(), ..Default::default() }, id],
        success: op(Op::RequestPut(pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() })),
        failure: op(Op::RequestRange(pb::RangeRequest { key: "k".into(), ..Default::default() })),
    }
}

/// The response, with only the revision in its header.
async fn send(cluster: &Cluster, member: usize, txn: &pb::TxnRequest) -> Result<pb::TxnResponse, Code> {
    let response = KvClient::new(cluster.client(member)).txn(txn.clone()).await.map_err(|it| it.code())?.into_inner();
    let header = response.header.map(|it| pb::ResponseHeader { revision: it.revision, ..Default::default() });
    Ok(pb::TxnResponse { header, ..response })
}

async fn delete(cluster: &Cluster) -> i64 {
    let request = pb::DeleteRangeRequest { key: "k".into(), ..Default::default() };
    KvClient::new(cluster.client(0)).delete_range(request).await.unwrap().into_inner().deleted
}

#[tokio::test(start_paused = true)]
async fn a_repeated_txn_gets_its_first_response_from_any_member_and_after_a_restart() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..3).await;
    let ticket = cluster.until("a ticket", async || ticket(&cluster, 0).await).await;
    let (winner, loser) = (create(1, 1, ticket), create(2, 1, ticket));
    let (won, lost) = (send(&cluster, 0, &winner).await.unwrap(), send(&cluster, 0, &loser).await.unwrap());
    assert!(won.succeeded && !lost.succeeded);
    // Either would succeed now.
    assert_eq!(delete(&cluster).await, 1);
    cluster.stop(2).await;
    cluster.start(2..3).await;
    for member in 0..3 {
        assert_eq!(send(&cluster, member, &winner).await.as_ref(), Ok(&won));
        assert_eq!(send(&cluster, member, &loser).await.as_ref(), Ok(&lost));
    }

    let compaction = pb::CompactionRequest { revision: cluster.put(1, "other", "").await.unwrap(), physical: false };
    KvClient::new(cluster.client(1)).compact(compaction).await.unwrap();
    assert_eq!(send(&cluster, 1, &loser).await, Err(Code::Aborted), "what it read is gone");
    assert_eq!(delete(&cluster).await, 0);

    assert!(send(&cluster, 1, &create(1, 2, ticket)).await.unwrap().succeeded);
    assert_eq!(delete(&cluster).await, 1);
    assert_eq!(send(&cluster, 2, &winner).await, Err(Code::FailedPrecondition), "its slot has moved on");
    assert_eq!(send(&cluster, 2, &create(3, 1, ticket ^ 1)).await, Err(Code::FailedPrecondition), "another epoch");
    assert_eq!(delete(&cluster).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_has_no_request_ids_before_all_founders_have_reported_their_version() {
    let mut cluster = Cluster::simulated(3);
    cluster.start(0..2).await;
    assert_eq!(ticket(&cluster, 0).await, None);
    assert_eq!(send(&cluster, 0, &create(1, 1, 1 << 64)).await, Err(Code::FailedPrecondition));
    cluster.start(2..3).await;
    cluster.until("a ticket", async || ticket(&cluster, 0).await).await;
}
