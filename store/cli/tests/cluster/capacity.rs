//! Many keys: how long a member needs from kill -9 to serving, and that its memory does not grow with the keys.
//!
//! `make test-all` does it with a few keys and asserts that nothing is lost. `make proof` does it with 1 M and 10 M keys of 256 B,
//! asserts [`READY_MAX`], [`GROWTH_BYTES_MAX`] and [`REPLAY_BYTES_MAX`], and shows a real etcd at 1 M. `CAPACITY_KEYS` gives
//! another upper size, and leaves etcd out. One member: it has nobody to be caught up by.
//!
//! Memory after kill -9 depends on how much was not flushed. So before each kill the member is given nearly as much as it ever
//! holds unflushed, at every size, and the worst of several restarts counts.

use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Member, Target};
use fairlead_chaos_tests::traffic::cpu;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_task::SpawnBoxed as _;
use pb::kv_client::KvClient;
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use crate::settings::is_proof;

const VALUE_BYTES: usize = 256;
/// Puts in a transaction: below etcd's bound of 128.
const TXN_PUTS: u64 = 100;
const WRITERS: u64 = 8;
const KEYS_TEST: u64 = 20_000;
const KEYS_FEWER: u64 = 1_000_000;
const KEYS_MORE: u64 = 10_000_000;
/// Keys put between a flush and a kill: a little less than fills a memtable.
const KEYS_REPLAYED: u64 = 40_000;
/// Keys in one page of the read that warms all caches.
const PAGE: u64 = 10_000;

const MIB: u64 = 1 << 20;
/// From the start of the process to the first linearizable read.
const READY_MAX: Duration = Duration::from_secs(2);
/// How much more memory the upper size may take than the lower. Restarts at one size differ by nearly as much.
const GROWTH_BYTES_MAX: u64 = 16 * MIB;
/// How much more memory a start after kill -9 may take than one after a clean stop: the memtables' bound, and as much again.
const REPLAY_BYTES_MAX: u64 = 64 * MIB;
/// Restarts at each size. The log's own flush may shorten the replay of one or two.
const RESTARTS: u32 = 3;
const STOPPED_WITHIN: Duration = Duration::from_secs(30);

type Kv = KvClient<Channel>;

async fn connect(member: &Member) -> anyhow::Result<Kv> {
    Ok(KvClient::new(Endpoint::from_shared(member.client_url())?.connect().await?).max_decoding_message_size(1 << 28))
}

fn key(set: &str, at: u64) -> Vec<u8> {
    format!("{set}/{at:012}").into_bytes()
}

/// Puts the keys `from..to` of `set`.
async fn fill(member: &Member, set: &'static str, from: u64, to: u64) -> anyhow::Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let mut kv = connect(member).await?;
        writers.spawn_boxed(async move {
            let step = usize::try_from(WRITERS * TXN_PUTS)?;
            for first in (from + writer * TXN_PUTS..to).step_by(step) {
                let put = |at| pb::PutRequest {
                    key: key(set, at).into(),
                    value: vec![b'x'; VALUE_BYTES].into(),
                    ..Default::default()
                };
                let op = |at| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(at))) };
                let success = (first..to.min(first + TXN_PUTS)).map(op).collect();
                kv.txn(pb::TxnRequest { success, ..Default::default() }).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    Ok(())
}

/// Reads everything once, a page at a time; how many keys there are.
async fn read_all(kv: &mut Kv) -> anyhow::Result<u64> {
    let (mut next, mut seen) = (key("capacity", 0), 0);
    loop {
        let request = pb::RangeRequest {
            key: next.clone().into(),
            range_end: b"capacity0".to_vec().into(),
            limit: PAGE as i64,
            ..Default::default()
        };
        let page = kv.range(request).await?.into_inner();
        seen += page.kvs.len() as u64;
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => next = [&last.key[..], b"\0"].concat(),
            None => return Ok(seen),
        }
    }
}

/// Of one start, or the worst of several.
#[derive(Clone, Copy, Default)]
struct Seen {
    ready: Duration,
    /// The most that was resident until the first read.
    start_bytes: u64,
    /// Resident after everything was read once.
    warm_bytes: u64,
}

/// How a member ends before it is started again.
#[derive(Clone, Copy, Debug)]
enum End {
    Killed,
    Stopped,
}

fn pid(member: &Member) -> anyhow::Result<u32> {
    member.pid().ok_or_else(|| anyhow::anyhow!("the member has ended"))
}

fn peak_resident_bytes(pid: u32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.ok_or_else(|| anyhow::anyhow!("no VmHWM in {status}"))?.trim().trim_end_matches(" kB");
    Ok(kib.parse::<u64>()? * 1024)
}

/// A cluster of one member that is filled and restarted.
struct Subject {
    name: &'static str,
    cluster: Cluster,
    keys: u64,
    /// Keys to put before each kill, and those put so far.
    replayed_each: u64,
    replayed: u64,
}

impl Subject {
    async fn start(name: &'static str, target: Target, replayed_each: u64) -> anyhow::Result<Subject> {
        let mut config = Config { members: 1, ..Config::new(target) };
        config.args = vec!["--quota-backend-bytes=17179869184".to_owned()];
        config.ready_within = Duration::from_secs(120);
        Ok(Subject { name, cluster: Cluster::start(config).await?, keys: 0, replayed_each, replayed: 0 })
    }

    async fn fill(&mut self, keys: u64) -> anyhow::Result<()> {
        fill(self.cluster.member("n1")?, "capacity", self.keys, keys).await?;
        self.keys = keys;
        Ok(())
    }

    async fn measure(&mut self, end: End, restarts: u32) -> anyhow::Result<Seen> {
        let mut worst = Seen::default();
        for _ in 0..restarts {
            let seen = self.restart(end).await?;
            worst.ready = worst.ready.max(seen.ready);
            worst.start_bytes = worst.start_bytes.max(seen.start_bytes);
            worst.warm_bytes = worst.warm_bytes.max(seen.warm_bytes);
        }
        println!(
            "capacity {:9} {:>8} keys  {:7} to first read {:>8.2?}  peak {:>6.1} MiB, {:>6.1} MiB when all was read",
            self.name,
            self.keys,
            format!("{end:?}").to_lowercase(),
            worst.ready,
            worst.start_bytes as f64 / MIB as f64,
            worst.warm_bytes as f64 / MIB as f64
        );
        Ok(worst)
    }

    async fn restart(&mut self, end: End) -> anyhow::Result<Seen> {
        let member = self.cluster.member("n1")?;
        member.terminate(STOPPED_WITHIN).await?;
        if let End::Killed = end {
            member.start().await?;
            fill(member, "replayed", self.replayed, self.replayed + self.replayed_each).await?;
            self.replayed += self.replayed_each;
            member.kill().await?;
        }
        let started = Instant::now();
        member.start().await?;
        let mut kv = connect(member).await?;
        let last = pb::RangeRequest { key: key("capacity", self.keys - 1).into(), ..Default::default() };
        anyhow::ensure!(kv.range(last).await?.into_inner().count == 1, "the last of {} keys is gone", self.keys);
        let (ready, start_bytes) = (started.elapsed(), peak_resident_bytes(pid(member)?)?);
        let replayed = pb::RangeRequest {
            key: "replayed/".into(),
            range_end: "replayed0".into(),
            count_only: true,
            ..Default::default()
        };
        let found = (read_all(&mut kv).await?, u64::try_from(kv.range(replayed).await?.into_inner().count)?);
        anyhow::ensure!(
            found == (self.keys, self.replayed),
            "{found:?} of {} and {} keys are there",
            self.keys,
            self.replayed
        );
        Ok(Seen { ready, start_bytes, warm_bytes: cpu::status_bytes(pid(member)?, "VmRSS")? })
    }
}

/// Fills the member up to `keys`; what is seen after kill -9 and after a clean stop.
async fn killed_and_stopped(ours: &mut Subject, keys: u64) -> anyhow::Result<[Seen; 2]> {
    ours.fill(keys).await?;
    Ok([ours.measure(End::Killed, RESTARTS).await?, ours.measure(End::Stopped, 1).await?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_keys_cost_neither_time_at_start_nor_memory() -> anyhow::Result<()> {
    if !is_proof() {
        let mut ours = Subject::start("fairlead", crate::settings::ours(), 1_000).await?;
        killed_and_stopped(&mut ours, KEYS_TEST).await?;
        return Ok(ours.cluster.shutdown().await?);
    }
    let most = std::env::var("CAPACITY_KEYS").map_or(Ok(KEYS_MORE), |keys| keys.parse())?;
    anyhow::ensure!(most > KEYS_FEWER, "CAPACITY_KEYS must be above {KEYS_FEWER}");
    let mut ours = Subject::start("fairlead", crate::settings::ours(), KEYS_REPLAYED).await?;
    let fewer = killed_and_stopped(&mut ours, KEYS_FEWER).await?;
    let more = killed_and_stopped(&mut ours, most).await?;
    ours.cluster.shutdown().await?;
    for [killed, stopped] in [fewer, more] {
        let replay = killed.start_bytes.saturating_sub(stopped.start_bytes);
        assert!(replay <= REPLAY_BYTES_MAX, "the replay takes {} MiB", replay / MIB);
    }
    for (end, (fewer, more)) in ["kill -9", "a clean stop"].into_iter().zip(fewer.into_iter().zip(more)) {
        for (when, from, to) in [
            ("at the start", fewer.start_bytes, more.start_bytes),
            ("when all was read", fewer.warm_bytes, more.warm_bytes),
        ] {
            let growth = (to as f64 - from as f64) / MIB as f64;
            println!("capacity fairlead  after {end}, {when}: {growth:+.1} MiB from {KEYS_FEWER} to {most} keys");
            assert!(to <= from + GROWTH_BYTES_MAX, "after {end}, {when}: {growth:.1} MiB more");
        }
    }
    let ready = [fewer, more].as_flattened().iter().map(|seen| seen.ready).max();
    assert!(ready <= Some(READY_MAX), "{ready:?} to the first read");
    if std::env::var_os("CAPACITY_KEYS").is_none() {
        let mut etcd = Subject::start("etcd", Target::etcd()?, KEYS_REPLAYED).await?;
        etcd.fill(KEYS_FEWER).await?;
        etcd.measure(End::Killed, 1).await?;
        etcd.cluster.shutdown().await?;
    }
    Ok(())
}
