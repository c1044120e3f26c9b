//! One member after hours of use: deleted keys, overwritten keys, then the data of a large cluster. Each step leaves its data behind.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::calls::{delete_range, once};
use super::{
    Kv, Steps, bulk, client, delete, expect_keys, median_time, p999, put, scattered_key, time, whole, with_bystander,
};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, Seen, drive_all};
use crate::connect::kvs;
use crate::sample::Sample;
use crate::target::Running;
use crate::values::{Random, value};
use crate::workload::fill::key;
use crate::workload::txn::{Owned, update};

const LOCKS: u64 = 100_000;
const AFTER_COMPACTION: Duration = Duration::from_secs(5);
const OVERWRITTEN_KEYS: u64 = 1_000;
const OVERWRITTEN_BYTES: usize = 300;
const VERSIONS: u64 = 300;
const FIRST_LISTS: usize = 9;
pub(super) const LARGE: &str = "large";
pub(super) const LARGE_KEYS: u64 = 150_000;
const LARGE_BYTES: usize = 4_096;
const UPDATES: u64 = 200_000;
const UPDATERS: usize = 64;
pub(super) const PAGE: u64 = 500;

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let mut kv = client(running).await?;
    locks(running, &mut kv, steps).await?;
    if !steps.is_done() {
        overwritten(running, &mut kv, steps).await?;
    }
    if !steps.is_done() {
        large(running, &mut kv, steps).await?;
    }
    Ok(())
}

async fn locks(running: &Running, kv: &mut Kv, steps: &mut Steps) -> Result<(), Error> {
    let (count, mut random) = (steps.scaled(LOCKS), Random::new(1));
    bulk(kv, count + 1, &mut |at| put(key("lock", at), value(&mut random, 16))).await?;
    let revision = bulk(kv, count, &mut |at| delete(key("lock", at))).await?[count as usize - 1];
    let (sort_order, sort_target) = (SortOrder::Ascend.into(), SortTarget::Create.into());
    let oldest = pb::RangeRequest { limit: 1, sort_order, sort_target, ..whole("lock") };
    steps.repeat("aged-lock", running, oldest.clone(), 1).await;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.map_err(Error::request("compact"))?;
    sleep(AFTER_COMPACTION.min(steps.settings.length)).await;
    steps.repeat("aged-lock-compacted", running, oldest, 1).await;
    Ok(())
}

async fn overwritten(running: &Running, kv: &mut Kv, steps: &mut Steps) -> Result<(), Error> {
    let (versions, mut random) = (steps.scaled(VERSIONS), Random::new(2));
    let mut write = |at| put(key("overwritten", at % OVERWRITTEN_KEYS), value(&mut random, OVERWRITTEN_BYTES));
    let revisions = bulk(kv, versions * OVERWRITTEN_KEYS, &mut write).await?;
    steps.optional("aged-list-first", Box::pin(first_lists(kv))).await;
    steps.repeat("aged-list", running, whole("overwritten"), OVERWRITTEN_KEYS).await;
    let revision = revisions[(versions / 2 * OVERWRITTEN_KEYS) as usize - 1];
    let old = pb::RangeRequest { revision, ..whole("overwritten") };
    steps.repeat("aged-list-old", running, old, OVERWRITTEN_KEYS).await;
    Ok(())
}

/// The median of the first lists, which come before a store has reacted to the garbage that they meet.
async fn first_lists(kv: &mut Kv) -> Result<Sample, Error> {
    let mut times = Vec::new();
    for _ in 0..FIRST_LISTS {
        let begun = Instant::now();
        let response = kv.range(whole("overwritten")).await.map_err(Error::request("list"))?.into_inner();
        times.push(begun.elapsed());
        expect_keys(response.kvs.len() as i64, OVERWRITTEN_KEYS).map_err(Error::request("list"))?;
    }
    Ok(median_time(times))
}

pub(super) fn large_key(at: u64) -> String {
    scattered_key(LARGE, at)
}

/// Returns the revision of each key.
pub(super) async fn create_large(kv: &mut Kv, keys: u64) -> Result<Vec<i64>, Error> {
    let mut random = Random::new(3);
    bulk(kv, keys, &mut |at| put(large_key(at), value(&mut random, LARGE_BYTES))).await
}

async fn large(running: &Running, kv: &mut Kv, steps: &mut Steps) -> Result<(), Error> {
    let (keys, begun) = (steps.scaled(LARGE_KEYS), Instant::now());
    let revisions = create_large(kv, keys).await?;
    steps.record("aged-create", Ok(time(begun.elapsed())));
    if steps.is_done() {
        return Ok(());
    }
    let seen = updates(running, &revisions, steps).await?;
    steps.record("aged-update", Ok(seen.sample()));
    steps.record("aged-update-p999", p999(&seen));
    let count = pb::RangeRequest { count_only: true, ..whole(LARGE) };
    steps.record("aged-count", once(kv, count, keys).await);
    let page = pb::RangeRequest { limit: PAGE as i64, revision: revisions[keys as usize - 1], ..whole(LARGE) };
    steps.optional("aged-page-old", Box::pin(once(kv, page, keys))).await;
    if steps.is_done() {
        return Ok(());
    }
    let after = steps.settings.length;
    let delete = Box::pin(delete_range(kv, whole(LARGE), keys));
    let [took, wait] = with_bystander(client(running).await?, after, delete).await;
    steps.record("aged-delete", took);
    steps.record("aged-delete-wait", wait);
    Ok(())
}

pub(super) async fn updates(running: &Running, revisions: &[i64], steps: &Steps) -> Result<Seen, Error> {
    let clients = UPDATERS.min(revisions.len());
    let left = steps.scaled(UPDATES).div_ceil(clients as u64);
    let updater = |(client, kv): (usize, Kv)| {
        let owned = |at: usize| Owned { key: large_key(at as u64).into(), revision: revisions[at] };
        let keys = (client..revisions.len()).step_by(clients).map(owned).collect();
        Updater { kv, random: Random::new(100 + client as u64), keys, left }
    };
    let updaters = kvs(&running.endpoints, clients).await?.into_iter().enumerate().map(updater).collect();
    drive_all(running, updaters).await
}

/// Updates random keys that no other client writes.
struct Updater {
    kv: Kv,
    random: Random,
    keys: Vec<Owned>,
    left: u64,
}

impl Client for Updater {
    async fn step(&mut self) -> Result<Done, Status> {
        self.left -= 1;
        let at = self.random.below(self.keys.len() as u64) as usize;
        match update(&mut self.kv, &mut self.keys[at], value(&mut self.random, LARGE_BYTES)).await? {
            true => Ok(ONE),
            false => Err(Status::aborted("the key is not at the revision of its last acknowledged write")),
        }
    }

    fn is_done(&self) -> bool {
        self.left == 0
    }
}
