//! What an entry makes a member read and hold, with and without a client that waits there.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fairlead_proto::served::etcdserverpb as pb;
use pb::compare::{CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::requests::{Kept, RequestId, Skipped};
use super::{Answer, Applier, Proposal, Tables};
use crate::base::metrics::Metrics;
use crate::state::command::{BatchId, Command, Outcome, encode_header};
use crate::state::lease::Lessor;
use crate::state::mvcc::{self, Mvcc};
use crate::state::watch::{self, Hub};
use crate::storage::engine::metered::Metered;

const VALUE_BYTES: usize = 100_000;

/// The applier of a state in today's format, with large values in `a` and `b`, at revision 3.
fn member() -> (Applier, Arc<Metered>) {
    let engine = Arc::new(Metered::new());
    let (mvcc, mut writer) = Mvcc::open(engine.clone(), mvcc::Config::default()).unwrap();
    let mut group = writer.begin();
    group.cluster_version_raised(crate::state::member::version::CURRENT);
    for key in ["a", "b"] {
        group.put(&pb::PutRequest { value: vec![7; VALUE_BYTES].into(), ..put(key) }, &|_| true).unwrap().unwrap();
    }
    group.commit().unwrap();
    let tables = Tables::load(&*engine, Lessor::default()).unwrap();
    let hub = Hub::new(Arc::new(mvcc.clone()), watch::Config::default(), StdRng::seed_from_u64(1));
    let metrics = Metrics::new(prometheus::Registry::new()).unwrap();
    engine.take_read_bytes();
    engine.take_written();
    (Applier::new(mvcc, writer, tables, hub, &metrics, Duration::MAX, Box::new(|_, _| ())), engine)
}

fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), ..Default::default() }
}

fn get(revision: i64) -> Op {
    Op::RequestRange(pb::RangeRequest { key: "a".into(), range_end: "c".into(), revision, ..Default::default() })
}

fn delete(range_end: &'static str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: "a".into(), range_end: range_end.into(), prev_kv: true }
}

fn txn(ops: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn entry(proposal: &Proposal) -> Bytes {
    let mut entry = BytesMut::new();
    encode_header(BatchId { member: 1, boot: 1, batch: 1 }, 1, &mut entry);
    proposal.encode(&mut entry);
    entry.freeze()
}

fn once(txn: pb::TxnRequest) -> Proposal {
    Proposal::Once(RequestId { slot: 1, sequence: 1, since: 1 }, None, Command::Txn(txn))
}

#[test]
fn a_member_without_a_client_reads_only_what_decides_and_writes_the_same() {
    let (write, swap) = (|| Op::RequestPut(put("k")), || pb::PutRequest { prev_kv: true, ..put("a") });
    let target_union = Some(TargetUnion::Value(vec![7; VALUE_BYTES].into()));
    let compare =
        pb::Compare { key: "a".into(), target: CompareTarget::Value.into(), target_union, ..Default::default() };
    // The values that are read with a client and without one, and the revision afterwards.
    let cases = [
        (Proposal::Command(Command::Put(swap())), [1, 0], 4),
        (Proposal::Command(Command::DeleteRange(delete(""))), [1, 0], 4),
        (Proposal::Command(Command::DeleteRange(delete("c"))), [2, 0], 4),
        (once(txn([write(), get(0), get(3)])), [4, 0], 4),
        (once(txn([get(0)])), [2, 0], 3),
        (once(txn([Op::RequestTxn(txn([get(0), Op::RequestPut(swap())]))])), [3, 0], 4),
        (once(txn([Op::RequestDeleteRange(delete("c"))])), [2, 0], 4),
        (once(txn([write(), get(9)])), [0, 0], 3),
        (once(pb::TxnRequest { compare: vec![compare], ..txn([write(), get(0)]) }), [3, 1], 4),
        (once(txn([Op::RequestPut(pb::PutRequest { ignore_value: true, ..swap() })])), [1, 1], 4),
    ];
    for (case, (proposal, values, revision)) in cases.into_iter().enumerate() {
        let [with, without] = [true, false].map(|has_client| {
            let (mut applier, engine) = member();
            let mut applying = applier.begin();
            let reached = match has_client {
                true => applying.proposals(1, 1, entry(&proposal)).unwrap().1[0].revision,
                false => applying.without_replies(1, 1, entry(&proposal)).unwrap(),
            };
            assert_eq!(reached, revision, "case {case}");
            let events = applying.write(1, 1, &mut || false).unwrap();
            (engine.take_read_bytes() / VALUE_BYTES, format!("{:?} {events:?}", engine.take_written()))
        });
        assert_eq!([with.0, without.0], values, "case {case}");
        assert!(with.1 == without.1, "case {case} has other rows or events");
    }
}

#[test]
fn a_request_id_keeps_no_response_that_lacks_what_was_not_read() {
    let small = || Op::RequestRange(pb::RangeRequest { key: "k".into(), ..Default::default() });
    let (write, swap) = (|| Op::RequestPut(put("k")), Op::RequestPut(pb::PutRequest { prev_kv: true, ..put("a") }));
    let kept = |txn: pb::TxnRequest| {
        let (mut applier, _) = member();
        let (mut applying, entry) = (applier.begin(), entry(&once(txn)));
        applying.without_replies(1, 1, entry.clone()).unwrap();
        match applying.proposals(1, 2, entry).unwrap().1.remove(0).answer {
            Answer::Skipped(Skipped::Repeated { kept, .. }) => kept,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(kept(txn([write(), small()])), Kept::Nothing);
    assert_eq!(kept(txn([write(), Op::RequestTxn(txn([small()]))])), Kept::Nothing);
    assert_eq!(kept(txn([swap])), Kept::Nothing);
    assert_eq!(kept(txn([Op::RequestDeleteRange(delete(""))])), Kept::Nothing);
    assert_eq!(kept(txn([small()])), Kept::Branch { succeeded: true });
    let reads_otherwise = pb::TxnRequest { failure: txn([small()]).success, ..txn([write()]) };
    assert!(matches!(kept(reads_otherwise), Kept::Response(_)));
}

#[test]
fn entry_returns_its_ranges_and_they_fill_the_group() {
    let (mut applier, _) = member();
    let (mut applying, reads) = (applier.begin(), entry(&Proposal::Command(Command::Txn(txn(vec![get(0); 50])))));
    applying.without_replies(1, 1, reads.clone()).unwrap();
    assert!(!applying.is_full());
    let Ok(Outcome::Txn(response)) = applying.entry(1, 2, reads).unwrap().1.remove(0) else { panic!() };
    let is_whole =
        |op: &&pb::ResponseOp| matches!(&op.response, Some(Response::ResponseRange(it)) if it.kvs.len() == 2);
    assert_eq!(response.responses.iter().filter(is_whole).count(), 50);
    assert!(applying.is_full());
}
