//! Sharing as clients of the services meet it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use fairlead_proto::served::etcdserverpb as pb;
use futures::FutureExt as _;
use pb::kv_server::Kv as _;
use pb::lease_server::Lease as _;
use pb::maintenance_server::Maintenance as _;
use tonic::Request;

use super::*;
use crate::base::simulated;
use crate::rpc::testing::{MEMBER, context_with};
use crate::rpc::{KvService, LeaseService, MaintenanceService};
use crate::state::quota::{ABOVE_QUOTA, Quota};

const QUOTA: i64 = 1 << 20;
const NOSPACE: pb::AlarmType = pb::AlarmType::Nospace;

fn from<T>(host: u8, message: T) -> Request<T> {
    let remote = Remote::Tcp(([10, 0, 0, host], 1000).into());
    let mut request = Request::new(message);
    request.extensions_mut().insert(Connection { id: 1, listener: "client", remote, is_tls: false, certificate: None });
    request
}

async fn put(ctx: &Context, host: u8, key: &str, value_bytes: usize) -> Result<(), Status> {
    let put = pb::PutRequest { key: key.to_owned().into(), value: vec![0; value_bytes].into(), ..Default::default() };
    KvService::new(ctx.clone()).put(from(host, put)).await.map(drop)
}

async fn fill(ctx: &Context) {
    for n in 0.. {
        if let Err(refused) = put(ctx, 1, &format!("/junk/a/{n}"), 5_000).await {
            return assert_eq!(refused.message(), NO_SPACE.text);
        }
    }
}

async fn delete_and_compact(ctx: &Context) {
    let kv = KvService::new(ctx.clone());
    let delete = pb::DeleteRangeRequest { key: "/junk/".into(), range_end: "/junk0".into(), prev_kv: false };
    kv.delete_range(Request::new(delete)).await.unwrap();
    kv.compact(Request::new(pb::CompactionRequest { revision: ctx.mvcc.revision(), physical: false })).await.unwrap();
}

async fn errors(ctx: &Context) -> Vec<String> {
    MaintenanceService::new(ctx.clone()).status(Request::new(pb::StatusRequest {})).await.unwrap().into_inner().errors
}

fn with_quota() -> Context {
    context_with(|parts| parts.quota = Quota::from_flag(QUOTA)).0
}

#[tokio::test]
async fn a_runaway_is_refused_and_named_while_others_write_and_no_alarm_is_raised() {
    let ctx = with_quota();
    put(&ctx, 2, "/leases/a/1", 100).await.unwrap();
    assert!(errors(&ctx).await.is_empty());
    fill(&ctx).await;
    put(&ctx, 2, "/leases/a/1", 100).await.unwrap();
    LeaseService::new(ctx.clone()).lease_grant(from(2, pb::LeaseGrantRequest { id: 0, ttl: 60 })).await.unwrap();
    assert_eq!(errors(&ctx).await, [ABOVE_QUOTA]);
    assert!(ctx.sharing().accounts.largest_writers().starts_with("10.0.0.1 /junk/a/ 99%"));
    assert_eq!(ctx.metrics.sharing.no_space_total.get(), 1);

    delete_and_compact(&ctx).await;
    put(&ctx, 1, "/junk/a/again", 5_000).await.unwrap();
    assert!(errors(&ctx).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_alarm_of_a_lone_writer_ends_by_itself_also_after_a_restart_and_an_operators_stays() {
    simulated::this_thread(1);
    let directory = tempfile::tempdir().unwrap();
    let run_for = async |ctx: &Context, seconds| {
        tokio::time::timeout(Duration::from_secs(seconds), run(ctx.clone(), directory.path().into()))
            .await
            .unwrap_err();
        ctx.alarms.is_active(MEMBER, NOSPACE)
    };
    let ctx = with_quota();
    assert!(!run_for(&ctx, 1).await);
    fill(&ctx).await;
    assert!(run_for(&ctx, 60).await && ctx.size() < QUOTA);
    delete_and_compact(&ctx).await;
    assert!(run_for(&ctx, 9).await);
    assert!(ctx.mvcc.sizes().total < QUOTA / 10, "no defragment is needed");

    let restarted = with_quota();
    restarted.alarms.activate(MEMBER, NOSPACE);
    assert!(!run_for(&restarted, 12).await);
    restarted.alarms.activate(MEMBER, NOSPACE);
    assert!(run_for(&restarted, 60).await);
}

#[tokio::test(start_paused = true)]
async fn an_alarm_that_an_operator_raises_after_a_disarm_stays() {
    simulated::this_thread(1);
    let directory = tempfile::tempdir().unwrap();
    let ctx = with_quota();
    let following = fairlead_task::spawn(run(ctx.clone(), directory.path().into()));
    let wait = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    wait(2).await;
    fill(&ctx).await;
    wait(2).await;
    assert!(ctx.alarms.deactivate(MEMBER, NOSPACE));
    wait(2).await;
    ctx.alarms.activate(MEMBER, NOSPACE);
    delete_and_compact(&ctx).await;
    wait(60).await;
    assert!(ctx.alarms.is_active(MEMBER, NOSPACE));
    following.abort();
}

#[tokio::test]
async fn a_put_that_keeps_its_value_costs_that_value() {
    let ctx = with_quota();
    put(&ctx, 2, "/leases/a/1", 100).await.unwrap();
    put(&ctx, 1, "/junk/a/1", 200_000).await.unwrap();
    let kv = KvService::new(ctx.clone());
    let keeping = pb::PutRequest { key: "/junk/a/1".into(), ignore_value: true, ..Default::default() };
    while kv.put(from(1, keeping.clone())).await.is_ok() {}
    assert!(ctx.size() < QUOTA && !ctx.alarms.no_space());
}

#[tokio::test(start_paused = true)]
async fn writes_in_flight_cannot_use_up_the_reserve() {
    let (ctx, single) = context_with(|parts| parts.quota = Quota::from_flag(QUOTA));
    single.stalled.store(true, Ordering::SeqCst);
    let mut puts = Box::pin(futures::future::join_all((0..100).map(|_| put(&ctx, 1, "/junk/a/1", 20_000))));
    tokio::time::timeout(Duration::from_secs(1), &mut puts).await.unwrap_err();
    let in_flight = ctx.sharing().space.in_flight_bytes.load(Ordering::SeqCst);
    assert!((60_000..100_000).contains(&in_flight), "{in_flight}");
    drop(puts);
    single.stalled.store(false, Ordering::SeqCst);
    put(&ctx, 1, "/junk/a/1", 20_000).now_or_never().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_that_takes_no_responses_waits_alone() {
    simulated::this_thread(1);
    let (ctx, _) = context_with(|parts| parts.limits.unsent_bytes_max = 150_000);
    put(&ctx, 1, "/a/b/1", 100_000).await.unwrap();
    let kv = KvService::new(ctx.clone());
    let all = pb::RangeRequest { key: "/a/b/".into(), range_end: "/a/b0".into(), ..Default::default() };
    let list = |host| kv.range(from(host, all.clone()));
    let unsent = (list(1).await.unwrap(), list(1).await.unwrap());
    let mut waiting = Box::pin(futures::future::join_all((0..10).map(|_| list(1).map(|response| response.is_ok()))));
    tokio::time::timeout(Duration::from_secs(60), &mut waiting).await.unwrap_err();
    list(2).await.unwrap();
    let other = pb::RangeRequest { key: "/c/".into(), range_end: "/c0".into(), ..Default::default() };
    kv.range(from(1, other)).await.unwrap();
    drop(unsent);
    assert_eq!(waiting.await, [true; 10]);
}

fn txn_of(operations: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let success = operations.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn every_response_with_values_counts_until_it_is_sent() {
    use pb::request_op::Request::{RequestPut, RequestRange};

    simulated::this_thread(1);
    let get = pb::RangeRequest { key: "/a/b/1".into(), ..Default::default() };
    let swap = pb::PutRequest { key: "/a/b/1".into(), ignore_value: true, prev_kv: true, ..Default::default() };
    let other = pb::PutRequest { key: "/a/b/2".into(), ..Default::default() };
    for kind in ["get", "Txn of a get", "Txn that writes", "put", "delete"] {
        let (ctx, _) = context_with(|parts| parts.limits.unsent_bytes_max = 50_000);
        put(&ctx, 1, "/a/b/1", 100_000).await.unwrap();
        let kv = KvService::new(ctx.clone());
        let call = async |host| match kind {
            "get" => kv.range(from(host, get.clone())).await.unwrap().into_parts().2,
            "Txn of a get" => kv.txn(from(host, txn_of([RequestRange(get.clone())]))).await.unwrap().into_parts().2,
            "Txn that writes" => {
                let txn = txn_of([RequestPut(other.clone()), RequestRange(get.clone())]);
                kv.txn(from(host, txn)).await.unwrap().into_parts().2
            }
            "put" => kv.put(from(host, swap.clone())).await.unwrap().into_parts().2,
            _ => {
                let delete = pb::DeleteRangeRequest { key: "/a/b/1".into(), prev_kv: true, ..Default::default() };
                kv.delete_range(from(host, delete)).await.unwrap().into_parts().2
            }
        };
        let unsent = call(1).await;
        let mut waiting = Box::pin(call(1));
        assert!(tokio::time::timeout(Duration::from_secs(6), &mut waiting).await.is_err(), "{kind}");
        call(2).await;
        drop(unsent);
        waiting.await;
    }
}

fn put_and_get(key: &str, value_bytes: usize, range_end: &'static str) -> pb::TxnRequest {
    use pb::request_op::Request::{RequestPut, RequestRange};

    let put = pb::PutRequest { key: key.to_owned().into(), value: vec![0; value_bytes].into(), ..Default::default() };
    let get = pb::RangeRequest { key: "/a/b/1".into(), range_end: range_end.into(), ..Default::default() };
    txn_of([RequestPut(put), RequestRange(get)])
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_writes_that_return_values_is_proposed_in_turns_and_the_clients_other_flows_go_on() {
    simulated::this_thread(1);
    for (range_end, prefixes, in_flight) in [("", 1, 160), ("/a/b0", 1, 16), ("", 2, 320), ("", 900, 480)] {
        let (ctx, single) = context_with(|_| {});
        let kv = KvService::new(ctx.clone());
        single.stalled.store(true, Ordering::SeqCst);
        let call = |key: &str| kv.txn(from(1, put_and_get(key, 0, range_end)));
        let mut burst: Vec<_> = (0..900).map(|n| call(&format!("/a/{}/w", n % prefixes))).collect();
        for txn in &mut burst {
            assert!(tokio::task::unconstrained(txn).now_or_never().is_none());
        }
        assert_eq!(single.waiting.load(Ordering::SeqCst), in_flight, "{range_end:?} under {prefixes} prefixes");
        single.stalled.store(false, Ordering::SeqCst);
        if prefixes <= 2 {
            call("/leases/a/1").await.unwrap();
        }
        kv.txn(from(2, put_and_get("/a/0/w", 0, range_end))).await.unwrap();
        let mut later = call("/a/0/w");
        assert!((&mut later).now_or_never().is_none());
        drop(burst);
        later.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn writes_that_wait_for_a_turn_are_limited_in_bytes_for_each_connection_and_in_time() {
    simulated::this_thread(1);
    let (ctx, _) = context_with(|parts| parts.limits.unsent_bytes_max = 50_000);
    put(&ctx, 1, "/a/b/1", 100_000).await.unwrap();
    let kv = KvService::new(ctx.clone());
    let call = |connection, value_bytes| {
        let mut request = from(1, put_and_get("/a/b/w", value_bytes, ""));
        request.extensions_mut().get_mut::<Connection>().unwrap().id = connection;
        kv.txn(request)
    };
    let unsent = (call(1, 0).await.unwrap(), call(2, 0).await.unwrap());
    let mut waiting: Vec<_> = (0..66).map(|_| call(1, 1_000_000)).chain((0..61).map(|_| call(1, 1_000))).collect();
    waiting.push(call(2, 1_000_000));
    assert!(waiting.iter_mut().all(|txn| txn.now_or_never().is_none()));
    assert_eq!(call(1, 1_000).await.unwrap_err().message(), TOO_MANY_REQUESTS.text);
    assert_eq!(ctx.metrics.sharing.too_many_total.get(), 1);

    let begun = tokio::time::Instant::now();
    for txn in waiting {
        assert_eq!(txn.await.unwrap_err().message(), crate::rpc::status::TIMEOUT.text);
    }
    assert_eq!(begun.elapsed().as_secs(), ctx.limits.request_timeout().as_secs());
    let mut later = call(1, 1_000_000);
    assert!((&mut later).now_or_never().is_none());
    drop(unsent);
    later.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leases_keys_count_until_they_are_sent() {
    simulated::this_thread(1);
    let (ctx, _) = context_with(|parts| parts.limits.unsent_bytes_max = 50_000);
    let leases = LeaseService::new(ctx.clone());
    leases.lease_grant(from(1, pb::LeaseGrantRequest { id: 7, ttl: 600 })).await.unwrap();
    let attached = pb::PutRequest { key: vec![b'k'; 100_000].into(), lease: 7, ..Default::default() };
    KvService::new(ctx).put(from(1, attached)).await.unwrap();
    let keys = |host| leases.lease_time_to_live(from(host, pb::LeaseTimeToLiveRequest { id: 7, keys: true }));
    let unsent = keys(1).await.unwrap();
    let mut waiting = keys(1);
    let mut listing = leases.lease_leases(from(1, pb::LeaseLeasesRequest {}));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut listing).await.is_err());
    keys(2).await.unwrap();
    drop(unsent);
    assert_eq!(waiting.await.unwrap().into_inner().keys.len(), 1);
    listing.await.unwrap();
}

#[tokio::test]
async fn only_what_is_stored_counts_as_written() {
    let ctx = with_quota();
    let kv = KvService::new(ctx.clone());
    let large = pb::PutRequest { key: "/lost/a/1".into(), value: vec![0; 200_000].into(), ..Default::default() };
    let exists =
        pb::Compare { key: "absent".into(), target: pb::compare::CompareTarget::Value.into(), ..Default::default() };
    let txn = pb::TxnRequest { compare: vec![exists], ..txn_of([pb::request_op::Request::RequestPut(large.clone())]) };
    assert!(!kv.txn(from(2, txn)).await.unwrap().into_inner().succeeded);
    kv.put(from(2, pb::PutRequest { lease: 7, ..large })).await.unwrap_err();
    put(&ctx, 3, "/other/a/1", 10_000).await.unwrap();
    put(&ctx, 1, "/junk/a/1", 5_000).await.unwrap();
    for _ in 0..8 {
        let keeping = pb::PutRequest { key: "/junk/a/1".into(), ignore_value: true, ..Default::default() };
        kv.put(from(1, keeping)).await.unwrap();
    }
    let largest = ctx.sharing().accounts.largest_writers();
    assert!(largest.starts_with("10.0.0.1 /junk/a/ 8"), "{largest}");
}
