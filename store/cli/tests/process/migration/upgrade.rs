//! A cluster is upgraded member by member under load, from the previous release, and goes back before the last member.

use fairlead_chaos_tests::cluster::process::Target;
use fairlead_etcd_client::kv;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use fairlead_test_support::migration::{Server, fairlead, populate};
use fairlead_test_support::wait::eventually;
use pb::compare::TargetUnion;
use pb::kv_client::KvClient;
use pb::request_op::Request as Op;
use rustix::process::Signal;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use super::directories::{Acknowledged, start_all, write_until_aborted};
use super::rolling::assert_has_all;

const KEY: &str = "/once";

/// A Txn with a request ID that has been applied.
struct Sent {
    txn: pb::TxnRequest,
    response: pb::TxnResponse,
    /// Whether every member must be able to repeat the response.
    is_kept: bool,
}

fn raw_client(server: &Server) -> KvClient<Channel> {
    KvClient::new(Endpoint::from_shared(server.url()).unwrap().connect_lazy())
}

async fn ticket(server: &Server) -> Option<u128> {
    let mut request = Request::new(kv::key(KEY));
    request.metadata_mut().insert("fairlead-ticket", 1.into());
    let response = raw_client(server).range(request).await.ok()?;
    Some(u128::from_str_radix(response.metadata().get("fairlead-ticket")?.to_str().unwrap(), 16).unwrap())
}

/// The response, with only the revision in its header.
async fn send(client: &mut KvClient<Channel>, txn: &pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
    let response = client.txn(txn.clone()).await?.into_inner();
    let header = response.header.map(|it| pb::ResponseHeader { revision: it.revision, ..Default::default() });
    Ok(pb::TxnResponse { header, ..response })
}

/// Sends one Txn of each kind, each in a slot of its own.
async fn send_new(server: &Server, sent: &mut Vec<Sent>) {
    let (put, get) = (kv::put(KEY, sent.len().to_string()), Op::RequestRange(kv::key(KEY)));
    let kinds = [
        (vec![Op::RequestPut(put.clone()), get.clone()], false),
        (vec![Op::RequestDeleteRange(pb::DeleteRangeRequest { prev_kv: true, ..kv::delete(KEY) })], false),
        (vec![Op::RequestPut(put.clone())], true),
        (vec![Op::RequestPut(pb::PutRequest { prev_kv: true, ..put.clone() })], false),
        (vec![get], true),
    ];
    let (ticket, mut client) = (ticket(server).await.unwrap(), raw_client(server));
    let branch = |ops: Vec<Op>| ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    for (ops, is_kept) in kinds {
        let id = [&(sent.len() as u128).to_be_bytes()[..], &1u64.to_be_bytes(), &ticket.to_be_bytes()].concat();
        let (range_end, target_union) = ("fairlead-request-id".into(), Some(TargetUnion::Value(id.into())));
        let compare = vec![pb::Compare { range_end, target_union, ..Default::default() }];
        // The branch that is not taken makes it a write.
        let txn = pb::TxnRequest { compare, success: branch(ops), failure: branch(vec![Op::RequestPut(put.clone())]) };
        sent.push(Sent { response: send(&mut client, &txn).await.unwrap(), txn, is_kept });
    }
}

/// Sends everything again. Returns how many attempts got `Aborted`.
async fn send_again(server: &Server, sent: &[Sent]) -> usize {
    let (mut client, mut aborted) = (raw_client(server), 0);
    let before = server.client().range(kv::key(KEY)).await.unwrap().kvs;
    for Sent { txn, response, is_kept } in sent {
        match send(&mut client, txn).await {
            Ok(repeated) => assert_eq!(&repeated, response, "at {}", server.name),
            Err(status) if status.code() == Code::Aborted && !is_kept => aborted += 1,
            Err(status) => panic!("{} answers {txn:?} with {status:?}", server.name),
        }
    }
    assert_eq!(server.client().range(kv::key(KEY)).await.unwrap().kvs, before, "a repeated Txn had an effect");
    aborted
}

async fn assert_equal_hashes(servers: &[Server]) {
    let revision = servers[0].client().range(kv::key(KEY)).await.unwrap().header.unwrap().revision;
    let mut hashes = Vec::new();
    for client in servers.iter().map(Server::client) {
        client.range(kv::key(KEY)).await.unwrap();
        hashes.push(client.hash_kv(revision).await.map(|it| (it.hash, it.compact_revision)).unwrap());
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "at revision {revision}: {hashes:?}");
    eprintln!("all members have the hash {} at revision {revision}", hashes[0].0);
}

#[tokio::test]
async fn members_are_upgraded_under_load_with_equal_hashes_and_true_responses_to_repeated_txns() {
    let previous = Target::Fairlead(fairlead_dev::previous_release(crate::TOP, env!("CARGO_PKG_VERSION")));
    let mut servers = Server::cluster(3);
    start_all(&mut servers, &previous).await;
    populate(&servers[0].client(), "/keys", true).await;
    let (acknowledged, mut writers, mut sent) = (Acknowledged::default(), JoinSet::new(), Vec::new());
    for (number, server) in servers.iter().enumerate() {
        writers.spawn_boxed(write_until_aborted(server.client(), number, acknowledged.clone()));
    }
    // Before the last member, the others go back once.
    let (new, old) = (&fairlead(), &previous);
    let changes = [(0, new), (1, new), (1, old), (0, old), (0, new), (1, new), (2, new)];
    for (step, change) in [None].into_iter().chain(changes.map(Some)).enumerate() {
        if let Some((member, release)) = change {
            servers[member].stop(Signal::TERM).await;
            servers[member].start(release).await;
        }
        for (number, server) in servers.iter().enumerate() {
            let (prefix, count) = (format!("/load/{number}/"), acknowledged.lock().unwrap().len());
            let has_written = || acknowledged.lock().unwrap()[count..].iter().any(|(key, _)| key.starts_with(&prefix));
            assert!(eventually(async || has_written() && ticket(server).await.is_some()).await, "{}", server.name);
        }
        for server in &servers {
            send_new(server, &mut sent).await;
        }
        for server in &servers {
            let aborted = send_again(server, &sent).await;
            eprintln!("step {step}: {} aborts {aborted} of {} repeated Txns", server.name, sent.len());
        }
        assert_equal_hashes(&servers).await;
    }
    writers.shutdown().await;
    for server in &servers {
        assert_has_all(server, &acknowledged).await;
    }
}
