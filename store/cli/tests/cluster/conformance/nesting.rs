//! Nested Txns on ours and on a real etcd side by side: how deep they may be, and which overlaps are accepted.

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use fairlead_proto::etcd::etcdserverpb::{RequestOp, TxnRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tonic::transport::{Channel, Endpoint};

use super::request::{all, op_delete, op_get, op_put, op_txn, then, txn, version_is};
use crate::settings::PATIENT;

const GENERATED: usize = 600;

async fn start(target: Target, members: usize) -> anyhow::Result<(Cluster, Channel)> {
    let mut args = PATIENT.map(str::to_owned).to_vec();
    // A lone member has no election to lose.
    args.retain(|_| members > 1);
    let cluster = Cluster::start(Config { members, args, ..Config::new(target) }).await?;
    let channel = Endpoint::from_shared(cluster.client_urls().remove(0))?.connect().await?;
    Ok((cluster, channel))
}

/// The error of a Txn, if any, and the revision and all keys after it.
async fn run(channel: &Channel, request: &TxnRequest) -> anyhow::Result<(Option<String>, String)> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await?;
    // The response is skipped, since it may be deeper than prost decodes.
    let codec = tonic_prost::ProstCodec::<TxnRequest, ()>::default();
    let response = grpc.unary(tonic::Request::new(request.clone()), "/etcdserverpb.KV/Txn".parse()?, codec).await;
    let state = KvClient::new(channel.clone()).range(all()).await?.into_inner();
    let error = response.err().map(|status| format!("{:?}: {}", status.code(), status.message()));
    Ok((error, format!("{:?} {:?}", state.header.map(|header| header.revision), state.kvs)))
}

fn nested(levels: usize, innermost: Vec<RequestOp>) -> TxnRequest {
    (0..levels).fold(then(innermost), |inner, _| then(vec![op_txn(inner)]))
}

fn generate(rng: &mut StdRng, levels: usize) -> TxnRequest {
    let key = |rng: &mut StdRng| ["a", "b", "c", "d", "e"][rng.random_range(0..5)];
    let operation = |rng: &mut StdRng| match rng.random_range(0..if levels > 0 { 16 } else { 8 }) {
        0..3 => op_put(key(rng), &rng.random::<u8>().to_string()),
        3 | 4 => op_delete(key(rng), ""),
        5 => op_delete(key(rng), key(rng)),
        6 => op_delete(key(rng), "\0"),
        7 => op_get(key(rng)),
        _ => op_txn(generate(rng, levels - 1)),
    };
    let mut branch = |most| (0..rng.random_range(0..=most)).map(|_| operation(rng)).collect::<Vec<_>>();
    let (success, failure) = (branch(3), branch(1));
    txn(rng.random_bool(0.3).then(|| version_is(key(rng), 0)).into_iter().collect(), success, failure)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nested_txns_are_accepted_exactly_where_etcd_accepts_them() -> anyhow::Result<()> {
    let ((cluster, ours), (_etcd, etcd)) =
        tokio::try_join!(start(crate::settings::ours(), 3), start(Target::etcd()?, 1))?;
    let compare = async |request: TxnRequest| {
        let (ours, etcd) = tokio::try_join!(run(&ours, &request), run(&etcd, &request))?;
        assert_eq!(ours, etcd, "{request:?}");
        anyhow::Ok(ours.0.is_none())
    };
    for (levels, is_accepted) in [(49, true), (50, true), (127, true), (128, false), (600, false)] {
        assert_eq!(compare(nested(levels, vec![op_put("a", &levels.to_string())])).await?, is_accepted, "{levels}");
    }
    assert!(compare(nested(128, vec![])).await?);
    let (put, delete) = (|| op_txn(then(vec![op_put("a", "1")])), || op_txn(then(vec![op_delete("a", "")])));
    assert!(compare(then(vec![put(), delete()])).await? && !compare(then(vec![delete(), put()])).await?);

    let (mut rng, mut accepted) = (StdRng::seed_from_u64(16), 0);
    for _ in 0..GENERATED {
        accepted += usize::from(compare(generate(&mut rng, 2)).await?);
    }
    assert!((GENERATED / 10..GENERATED * 9 / 10).contains(&accepted), "{accepted} were accepted");
    let expected = run(&etcd, &then(vec![])).await?;
    for url in cluster.client_urls() {
        assert_eq!(run(&Endpoint::from_shared(url)?.connect().await?, &then(vec![])).await?, expected);
    }
    Ok(())
}
