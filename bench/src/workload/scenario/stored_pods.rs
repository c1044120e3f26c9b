//! One member with 600 MB of generated [`pods`]: the cost of compacting them, their size on disk, and reads.
//!
//! All pods are first written once and compacted. Then a fifth of them goes through the five versions of a recreated pod, and that
//! history is compacted while the load continues. The size and the reads are measured after a last compaction, without Defragment.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::calls::{patient_client, revision};
use super::reclaim::{Moment, compact, state_bytes};
use super::usage::settle;
use super::{Kv, Steps, expect_keys, time};
use crate::closed_loop::{Client, Done, ONE, drive, drive_all};
use crate::connect::kvs;
use crate::pods::{self, READY, VERSIONS};
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::values::Random;
use crate::workload::txn::{Owned, update};
use crate::{Error, pages};

const PODS: u64 = 100_000;
const CLIENTS: u64 = 64;

/// The state that the writers share.
struct Load {
    /// The revision of each pod's last write. The number of pods is a multiple of [`CLIENTS`], so each pod has one writer.
    revisions: Vec<AtomicI64>,
    updates: AtomicU64,
    stop: CancellationToken,
}

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (count, length) = (steps.scaled(PODS).next_multiple_of(CLIENTS), steps.settings.length);
    let revisions = (0..count).map(|_| AtomicI64::new(0)).collect();
    let load = Arc::new(Load { revisions, updates: AtomicU64::new(0), stop: CancellationToken::new() });
    let mut kv = patient_client(running).await?;
    let live_bytes: u64 = (0..count).map(pods::ready_bytes).sum();
    let disk = || state_bytes(running).map(|bytes| bytes as f64 / live_bytes as f64);

    steps.record("stored-pods-create", Ok(write(running, &load, 0..count).await?));
    settle(running, length).await?;
    let free = compact(running, revision(&mut kv).await?, &load.updates, length).await?;
    settle(running, length).await?;
    steps.record("stored-pods-compact-live", Ok(time(free.elapsed).with(Figure::Disk, disk()?)));
    if steps.is_done() {
        return Ok(());
    }

    let recreated = count + (count / VERSIONS).next_multiple_of(CLIENTS);
    let updated = write(running, &load, count..recreated).await?;
    let rate_before = updated.figures[&Figure::Rate];
    steps.record("stored-pods-update", Ok(updated));
    let history = revision(&mut kv).await?;
    let compaction = async {
        let _stop = load.stop.clone().drop_guard();
        sleep(length / 5).await;
        compact(running, history, &load.updates, length).await
    };
    let (written, free) = tokio::join!(write(running, &load, recreated..u64::MAX), compaction);
    let Moment { elapsed, updates, .. } = written.and(free)?;
    let rate = updates as f64 / elapsed.as_secs_f64();
    steps.record("stored-pods-compact-load", Ok(time(elapsed).with(Figure::PutRate, rate)));
    let single = || Sample { operations: 1, ..Sample::default() };
    steps.record("stored-pods-rate-ratio", Ok(single().with(Figure::Rate, rate / rate_before)));
    if steps.is_done() {
        return Ok(());
    }

    compact(running, revision(&mut kv).await?, &load.updates, length).await?;
    settle(running, length).await?;
    steps.record("stored-pods-disk", Ok(single().with(Figure::Disk, disk()?)));
    steps.optional("stored-pods-list", Box::pin(list(&mut kv, count))).await;
    let window = steps.settings.window();
    let gets = async {
        let getter = |(seed, kv)| Getter { kv, random: Random::new(seed), count };
        let getters = (1..).zip(kvs(&running.endpoints, CLIENTS as usize).await?).map(getter).collect();
        Ok(drive(running, getters, window).await?.sample())
    };
    steps.optional("stored-pods-get", Box::pin(gets)).await;
    Ok(())
}

async fn list(kv: &mut Kv, count: u64) -> Result<Sample, Error> {
    let begun = Instant::now();
    let listed = pages::list(kv, pods::range(), |_| {}).await?;
    expect_keys(listed, count).map(|()| time(begun.elapsed())).map_err(Error::request("list"))
}

/// Runs the `turns` of [`Writer`], or fewer if the load is stopped. The first turn is a multiple of [`CLIENTS`].
async fn write(running: &Running, load: &Arc<Load>, turns: Range<u64>) -> Result<Sample, Error> {
    let writer = |(turn, kv)| Writer { kv, load: Arc::clone(load), turn, end: turns.end, written: 0 };
    let writers = (turns.start..).zip(kvs(&running.endpoints, CLIENTS as usize).await?).map(writer).collect();
    let sample = drive_all(running, writers).await?.sample();
    match sample.invalid {
        Some(why) => Err(Error::Unable(why)),
        None => Ok(sample),
    }
}

/// Writes one pod in each turn, with conditional updates. The turns go round the pods: the first round writes only the ready
/// version, and each later one all versions of a recreated pod. A writer stops only between turns, so it leaves every pod ready.
struct Writer {
    kv: Kv,
    load: Arc<Load>,
    turn: u64,
    end: u64,
    /// The versions that this turn has written.
    written: u64,
}

impl Client for Writer {
    async fn step(&mut self) -> Result<Done, Status> {
        let count = self.load.revisions.len() as u64;
        let (round, number) = (self.turn / count, self.turn % count);
        let version = if round == 0 { READY } else { round * VERSIONS + self.written };
        let revision = &self.load.revisions[number as usize];
        let mut pod = Owned { key: pods::key(number), revision: revision.load(Ordering::Relaxed) };
        let is_updated = update(&mut self.kv, &mut pod, pods::value(number, version)).await?;
        revision.store(pod.revision, Ordering::Relaxed);
        if !is_updated {
            return Err(Status::aborted("the pod is not at the revision of its last acknowledged write"));
        }
        self.load.updates.fetch_add(1, Ordering::Relaxed);
        self.written += 1;
        if version % VERSIONS == READY {
            (self.turn, self.written) = (self.turn + CLIENTS, 0);
        }
        Ok(ONE)
    }

    fn is_done(&self) -> bool {
        self.written == 0 && (self.turn >= self.end || self.load.stop.is_cancelled())
    }
}

struct Getter {
    kv: Kv,
    random: Random,
    count: u64,
}

impl Client for Getter {
    async fn step(&mut self) -> Result<Done, Status> {
        let request = pb::RangeRequest { key: pods::key(self.random.below(self.count)), ..Default::default() };
        expect_keys(self.kv.range(request).await?.into_inner().kvs.len() as i64, 1).map(|()| ONE)
    }
}
