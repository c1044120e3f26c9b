//! Bytes that the members write to disk for a put of 1 KiB, for creates and for updates apart.
//!
//! Keys are put in scattered order, which costs a sorted store more than the ascending order of `footprint`. Each phase ends with
//! a physical compaction that removes next to nothing: it makes a store write out what it holds in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use tonic::Status;
use tonic::transport::Channel;

use super::Settings;
use super::footprint::{CLIENTS, VALUE_BYTES, settle};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, Seen, drive_all};
use crate::connect::{channel, kv, kvs};
use crate::sample::{Figure, Sample};
use crate::target::{Running, Target};
use crate::values::{Random, value};

/// Which puts are measured. There are [`Settings::keys`] of them.
#[derive(Clone, Copy, Debug)]
pub(super) enum Puts {
    /// Each makes a key.
    Creates,
    /// Each of the keys that were made before is updated this often.
    Updates(u64),
}

struct Putter {
    kv: KvClient<Channel>,
    random: Random,
    next: Arc<AtomicU64>,
    keys: u64,
    puts: u64,
}

impl Client for Putter {
    async fn step(&mut self) -> Result<Done, Status> {
        let at = self.next.fetch_add(1, Ordering::Relaxed) % self.keys;
        let key = format!("bench/written/{:016x}", Random::new(at).next());
        let value = value(&mut self.random, VALUE_BYTES);
        self.kv.put(pb::PutRequest { key: key.into(), value, ..Default::default() }).await?;
        Ok(ONE)
    }

    fn is_done(&self) -> bool {
        self.next.load(Ordering::Relaxed) >= self.puts
    }
}

pub(super) async fn measure(target: &Target, settings: &Settings, puts: Puts) -> Result<Sample, Error> {
    let running = target.start(settings.members, Vec::new()).await?;
    let sample = on(&running, settings.keys, puts).await;
    running.end().await?;
    sample
}

async fn on(running: &Running, count: u64, puts: Puts) -> Result<Sample, Error> {
    let keys = match puts {
        Puts::Creates => count,
        Puts::Updates(each) => {
            let keys = count.div_ceil(each);
            phase(running, keys, keys, 1).await?;
            keys
        }
    };
    let before = running.written_bytes()?;
    let seen = phase(running, keys, count, 2).await?;
    let written = (running.written_bytes()? - before) as f64 / seen.operations().max(1) as f64;
    Ok(seen.sample().with(Figure::Written, written))
}

/// Sends `puts` to `keys` keys in turn, compacts at `revision`, and waits until the members' files are still.
async fn phase(running: &Running, keys: u64, puts: u64, revision: i64) -> Result<Seen, Error> {
    let next = Arc::new(AtomicU64::new(0));
    let putter = |(seed, kv)| Putter { kv, random: Random::new(seed), next: Arc::clone(&next), keys, puts };
    let putters = (1..).zip(kvs(&running.endpoints, CLIENTS).await?).map(putter).collect();
    let seen = drive_all(running, putters).await?;
    let compact = pb::CompactionRequest { revision, physical: true };
    kv(channel(&running.endpoints[0]).await?).compact(compact).await.map_err(Error::request("compact"))?;
    settle(running).await?;
    Ok(seen)
}
