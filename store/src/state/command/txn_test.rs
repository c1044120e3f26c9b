//! Nested Txns: equal to prost where prost can, and bounded where it cannot.

use bytes::BytesMut;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;
use crate::rpc::testing;
use crate::state::apply::Proposal;
use crate::state::command::Command;
use crate::state::member::version;

fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn put() -> pb::RequestOp {
    op(Request::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() }))
}

fn nest(levels: usize, innermost: Vec<pb::RequestOp>) -> pb::TxnRequest {
    let then = |success| pb::TxnRequest { success, ..Default::default() };
    (0..levels).fold(then(innermost), |inner, _| then(vec![op(Request::RequestTxn(inner))]))
}

fn encoded(txn: &impl Nesting) -> Bytes {
    let mut out = BytesMut::new();
    encode(txn, &mut out);
    out.freeze()
}

fn any_txn() -> impl Strategy<Value = pb::TxnRequest> {
    let txn = |op: BoxedStrategy<pb::RequestOp>| {
        let branch = || proptest::collection::vec(op.clone(), 0..3);
        (0_usize..3, branch(), branch()).prop_map(|(compares, success, failure)| pb::TxnRequest {
            compare: vec![pb::Compare { key: vec![b'c'; 70].into(), ..Default::default() }; compares],
            success,
            failure,
        })
    };
    let leaf = prop_oneof![Just(put()), Just(pb::RequestOp::default())];
    txn(leaf.prop_recursive(5, 40, 4, move |inner| txn(inner).prop_map(|txn| op(Request::RequestTxn(txn)))).boxed())
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(16), failure_persistence: None, ..Config::default() })]

    #[test]
    fn whole_and_damaged_txns_are_coded_as_prost_does(txn in any_txn(), at: usize, cut: bool) {
        let mut bytes = txn.encode_to_vec();
        prop_assert_eq!(&encoded(&txn)[..], &bytes[..]);
        prop_assert_eq!(decode(bytes.clone().into()).unwrap(), txn);
        let at = at % bytes.len().max(1);
        match bytes.get_mut(at) {
            Some(byte) if !cut => *byte ^= 0x80,
            _ => bytes.truncate(at),
        }
        prop_assert_eq!(decode(bytes.clone().into()).is_ok(), pb::TxnRequest::decode(&bytes[..]).is_ok());
    }
}

#[test]
fn exactly_what_prost_rejects_needs_the_new_cluster_version() {
    for txn in (47..53).flat_map(|levels| [nest(levels, vec![]), nest(levels, vec![put()])]) {
        let expected = if pb::TxnRequest::decode(encoded(&txn)).is_ok() { version::FIRST } else { version::OPERATIONS };
        assert_eq!(Proposal::Command(Command::Txn(txn)).version_needed(), expected);
    }
}

/// On a test thread, whose stack is as large as a worker's.
#[tokio::test]
async fn the_deepest_txn_runs_and_a_deeper_one_is_rejected() {
    assert!(matches!(decode(encoded(&nest(DEPTH_MAX + 1, vec![]))), Err(Error::TooDeep)));
    let mut entry = BytesMut::new();
    Command::Txn(nest(DEPTH_MAX, vec![put()])).encode(&mut entry);
    let Ok(Command::Txn(txn)) = Command::decode(&mut entry.freeze()) else { panic!("it does not decode") };
    let (ctx, _) = testing::context_with(|parts| parts.limits.txn_ops_max = 10_000);
    let response = testing::txn(&ctx, txn).await;
    assert_eq!((encoded(&response), ctx.mvcc.revision()), (response.encode_to_vec().into(), 2));
}
