//! The CPU time of single requests that read or rewrite many rows, on one member that has no other client.
//!
//! Every step runs whichever rows are chosen, since each leaves the state that the next one needs.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use tokio::time::{Instant, sleep};

use super::calls::{compact, delete_range, hash_kv, maintenance, once, patient_client, revision};
use super::usage::{Cpu, settle};
use super::{Step, Steps, bulk, delete, leased_put, put, time, whole};
use crate::Error;
use crate::connect::patient_channel;
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::values::{Random, fresh_value};
use crate::workload::fill::key;

const KEYS: u64 = 80_000;
const SMALL_BYTES: usize = 800;
const LARGE_BYTES: usize = 3_000;
/// One key in this many is deleted, and another is created beside it.
const CHURN_STRIDE: u64 = 10;
const LEASE: i64 = 1;
const LEASE_SECONDS: i64 = 3_600;
/// The kernel adds a thread's latest CPU time when it goes to sleep, which can be after the response has arrived.
const THREADS_ASLEEP_AFTER: Duration = Duration::from_millis(1);
const STOP_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (keys, length, url) = (steps.scaled(KEYS), steps.settings.length, &running.endpoints[0]);
    let (mut kv, mut random) = (patient_client(running).await?, Random::new(1));
    let grant = pb::LeaseGrantRequest { id: LEASE, ttl: LEASE_SECONDS };
    LeaseClient::new(patient_channel(url).await?).lease_grant(grant).await.map_err(Error::request("grant a lease"))?;
    bulk(&mut kv, keys, &mut |at| put(key("small", at * 2), fresh_value(&mut random, SMALL_BYTES))).await?;
    bulk(&mut kv, keys, &mut |at| leased_put(key("leased", at), fresh_value(&mut random, SMALL_BYTES), LEASE)).await?;
    drop(kv);
    let member = &running.cluster()?.members()[0];
    member.terminate(STOP_WITHIN).await?;
    let started = Instant::now();
    member.start().await?;

    let (mut kv, mut leases) = (patient_client(running).await?, LeaseClient::new(patient_channel(url).await?));
    let before_churn = revision(&mut kv).await?;
    let count = pb::RangeRequest { count_only: true, ..whole("small") };
    steps.record("cost-count-restart", with_cpu(running, Box::pin(once(&mut kv, count.clone(), keys))).await);
    let since_start = Cpu::default().elapsed(running)?.as_secs_f64() * 1e3;
    steps.record("cost-start-count", Ok(time(started.elapsed()).with(Figure::Cpu, since_start)));
    let revoke = async {
        let begun = Instant::now();
        leases.lease_revoke(pb::LeaseRevokeRequest { id: LEASE }).await.map_err(Error::request("revoke a lease"))?;
        Ok(time(begun.elapsed()))
    };
    steps.record("cost-revoke-restart", with_deferred_work(running, length, Box::pin(revoke)).await);
    once(&mut kv, pb::RangeRequest { count_only: true, ..whole("leased") }, 0).await?;

    let mut churn = |at: u64| match (at % 2, at / 2 * CHURN_STRIDE * 2) {
        (0, old) => delete(key("small", old)),
        (_, old) => put(key("small", old + 1), fresh_value(&mut random, SMALL_BYTES)),
    };
    bulk(&mut kv, keys.div_ceil(CHURN_STRIDE) * 2, &mut churn).await?;
    settle(running, length).await?;
    let old_count = pb::RangeRequest { revision: before_churn, ..count };
    steps.record("cost-count-old", with_cpu(running, Box::pin(once(&mut kv, old_count, keys))).await);
    if steps.is_done() {
        return Ok(());
    }

    compact(&mut kv).await?;
    bulk(&mut kv, keys, &mut |at| put(key("large", at), fresh_value(&mut random, LARGE_BYTES))).await?;
    let mut client = maintenance(url).await?;
    settle(running, length).await?;
    steps.record("cost-hash-kv", with_cpu(running, Box::pin(hash_kv(&mut client))).await);
    steps.record("cost-compact-live", with_deferred_work(running, length, Box::pin(compact(&mut kv))).await);
    let delete = Box::pin(delete_range(&mut kv, whole("small"), keys));
    steps.record("cost-delete-compacted", with_deferred_work(running, length, delete).await);
    Ok(())
}

/// Adds the member's CPU time during `step`.
async fn with_cpu(running: &Running, step: Step<'_>) -> Result<Sample, Error> {
    let cpu = Cpu::now(running)?;
    let sample = step.await?;
    sleep(THREADS_ASLEEP_AFTER).await;
    Ok(sample.with(Figure::Cpu, cpu.elapsed(running)?.as_secs_f64() * 1e3))
}

/// Runs `step` on a quiet member, and adds the CPU time and the bytes written until it is quiet again.
async fn with_deferred_work(running: &Running, length: Duration, step: Step<'_>) -> Result<Sample, Error> {
    settle(running, length).await?;
    let written = running.written_bytes()?;
    let until_quiet = async {
        let sample = step.await?;
        settle(running, length).await.map(|()| sample)
    };
    let sample = with_cpu(running, Box::pin(until_quiet)).await?;
    Ok(sample.with(Figure::Written, (running.written_bytes()? - written) as f64 / 1e6))
}
