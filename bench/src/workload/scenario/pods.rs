//! Minutes of an apiserver's requests at full speed, with real objects, watchers and compactions.
//!
//! Of 200 requests, 70 renew a Lease, 50 update a pod, 4 delete one (a later update creates it again), 40 create an Event with a lease,
//! 35 get a pod, and 1 reads the next page of a namespace's pods. Every write is conditional. Each member has a watcher of the pods
//! and one of the Leases. History is compacted five times a run, each time up to the revision of the time before.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use fairlead_task::SpawnBoxed as _;
use pb::request_op::Request;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::aged::PAGE;
use super::stored::{EVENT, LEASE, POD};
use super::{Kv, Steps, bulk, client, delete, p999, put};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, Window, drive};
use crate::connect::{channel, channels, kv};
use crate::sample::{Figure, Sample};
use crate::target::Running;
use crate::values::Random;
use crate::workload::txn::{Owned, guarded, update};
use crate::workload::watch::{Watching, open_with};

/// The run's length in lengths of a repetition.
pub(super) const LENGTHS: u32 = 60;
const COMPACTIONS: u32 = 5;
const CLIENTS: u64 = 64;
const PODS: u64 = 30_000;
const NODES: u64 = 5_000;
const NAMESPACES: u64 = 16;
const WATCHED: [&str; 2] = ["/registry/pods", "/registry/leases"];
const DRAIN_WITHIN: Duration = Duration::from_secs(60);

/// What all clients share.
struct Shared {
    /// When the warm-up ends.
    from: Instant,
    /// Requests that succeeded in each whole second after that.
    by_second: Vec<AtomicU64>,
    /// Acknowledged writes of watched keys.
    writes: AtomicU64,
    event_lease: AtomicI64,
    /// The second in which it was granted.
    event_lease_second: AtomicU64,
    events: AtomicU64,
    event_ttl: i64,
}

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let window = Window { length: steps.settings.length * LENGTHS, ..steps.settings.window() };
    let (pods_each, nodes_each) = (steps.scaled(PODS).div_ceil(CLIENTS), steps.scaled(NODES).div_ceil(CLIENTS));
    let pod_key =
        |at| format!("/registry/pods/team-{:02}/web-{:016x}", at / pods_each % NAMESPACES, Random::new(at).next());
    let lease_key = |at| format!("/registry/leases/kube-node-lease/node-{at:05}");
    let mut admin = client(running).await?;
    let pods = bulk(&mut admin, pods_each * CLIENTS, &mut |at| put(pod_key(at), POD.copy(at, 0))).await?;
    let leases = bulk(&mut admin, nodes_each * CLIENTS, &mut |at| put(lease_key(at), LEASE.copy(at, 0))).await?;

    let mut watchers = JoinSet::new();
    for url in &running.endpoints {
        for (key, range_end) in WATCHED.map(below) {
            let start_revision = leases[leases.len() - 1] + 1;
            let create = pb::WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
            watchers
                .spawn_boxed(follow(open_with(channel(url).await?, create).await.map_err(Error::request("watch"))?));
        }
    }
    let channels = channels(&running.endpoints, CLIENTS as usize).await?;
    let (interval, event_ttl) = (window.length / COMPACTIONS, (window.length / COMPACTIONS).as_secs().max(10) as i64);
    let first_lease = grant(channels[0].clone(), event_ttl).await.map_err(Error::request("grant a lease"))?;
    let shared = Arc::new(Shared {
        from: Instant::now() + window.warm,
        by_second: (0..window.length.as_secs().max(1)).map(|_| AtomicU64::new(0)).collect(),
        writes: AtomicU64::new(0),
        event_lease: AtomicI64::new(first_lease),
        event_lease_second: AtomicU64::new(0),
        events: AtomicU64::new(0),
        event_ttl,
    });
    let apiserver = |(number, channel): (u64, &Channel)| {
        let owned = |key: &dyn Fn(u64) -> String, revisions: &[i64], each: u64| -> Vec<Owned> {
            let one = |at| Owned { key: key(at).into(), revision: revisions[at as usize] };
            (number * each..(number + 1) * each).map(one).collect()
        };
        Apiserver {
            number,
            kv: kv(channel.clone()),
            channel: channel.clone(),
            random: Random::new(1_000 + number),
            pods: owned(&pod_key, &pods, pods_each),
            leases: owned(&lease_key, &leases, nodes_each),
            next_page: None,
            shared: Arc::clone(&shared),
        }
    };
    let clients = (0..CLIENTS).zip(channels.iter().cycle()).map(apiserver).collect();
    let mut failures = Vec::new();
    let seen = tokio::select! {
        seen = drive(running, clients, window) => seen?,
        never = keep_compacting(&mut admin, interval, &mut failures) => match never {},
    };

    let mut sample = seen.sample();
    sample.errors += failures.len() as u64;
    sample.first_error = failures.first().map(|status| format!("compact: {}", status.message())).or(sample.first_error);
    match drain(&mut admin, watchers).await {
        Ok(events) => {
            sample.missing = (shared.writes.load(Relaxed) * running.endpoints.len() as u64).saturating_sub(events);
        }
        Err(status) => sample.refuse(|| format!("a watch failed: {}", status.message())),
    }
    let sample = sample.judged();
    let worst = shared.by_second.iter().map(|count| count.load(Relaxed) as f64).reduce(f64::min);
    let invalid = || sample.invalid.clone();
    steps.record(
        "pods-mix-worst",
        Ok(Sample { invalid: invalid(), ..Sample::default() }.with_some(Figure::Rate, worst)),
    );
    steps.record("pods-mix-p999", p999(&seen).map(|tail| Sample { invalid: invalid(), ..tail }));
    steps.record("pods-mix-rate", Ok(sample));
    Ok(())
}

/// The range of the keys below `path`.
fn below(path: &str) -> (Bytes, Bytes) {
    (format!("{path}/").into(), format!("{path}0").into())
}

async fn grant(channel: Channel, ttl: i64) -> Result<i64, Status> {
    Ok(LeaseClient::new(channel).lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await?.into_inner().id)
}

/// Never returns. The first compaction comes after half an interval, so that the last one falls within the run.
async fn keep_compacting(kv: &mut Kv, interval: Duration, failures: &mut Vec<Status>) -> Infallible {
    let (mut marked, mut pause) = (0, interval / 2);
    loop {
        failures.extend(compact(kv, &mut marked).await.err());
        // Not less in a very short run, where a compaction would overtake the watchers.
        sleep(std::mem::replace(&mut pause, interval).max(Duration::from_secs(2))).await;
    }
}

/// Marks the current revision, and compacts up to the one that was marked before.
async fn compact(kv: &mut Kv, marked: &mut i64) -> Result<(), Status> {
    let mark = pb::PutRequest { key: Bytes::from_static(b"compact_rev_key"), ..Default::default() };
    let current = kv.put(mark).await?.into_inner().header.map_or(0, |header| header.revision);
    match std::mem::replace(marked, current) {
        0 => Ok(()),
        revision => kv.compact(pb::CompactionRequest { revision, physical: false }).await.map(drop),
    }
}

/// Counts the events before the one that [`drain`] causes.
async fn follow(mut watching: Watching) -> Result<u64, Status> {
    let mut events = 0;
    while let Some(response) = watching.events.message().await?.filter(|response| !response.canceled) {
        events += response.events.len() as u64;
        if response.events.last().and_then(|event| event.kv.as_ref()).is_some_and(|kv| kv.key.ends_with(b"/end")) {
            return Ok(events - 1);
        }
    }
    Err(Status::aborted("the member canceled it"))
}

/// Returns the number of events that all watchers saw.
async fn drain(kv: &mut Kv, watchers: JoinSet<Result<u64, Status>>) -> Result<u64, Status> {
    for path in WATCHED {
        kv.put(pb::PutRequest { key: format!("{path}/end").into(), ..Default::default() }).await?;
    }
    let counts = timeout(DRAIN_WITHIN, watchers.join_all()).await;
    counts.map_err(|_| Status::deadline_exceeded("it did not catch up"))?.into_iter().sum()
}

/// One of an apiserver's concurrent requests. No other client writes its pods and Leases.
struct Apiserver {
    number: u64,
    kv: Kv,
    channel: Channel,
    random: Random,
    pods: Vec<Owned>,
    leases: Vec<Owned>,
    next_page: Option<pb::RangeRequest>,
    shared: Arc<Shared>,
}

impl Apiserver {
    async fn delete_pod(&mut self, at: usize) -> Result<bool, Status> {
        let pod = &mut self.pods[at];
        let response = self.kv.txn(guarded(pod, delete(pod.key.clone()))).await?.into_inner();
        Ok(std::mem::take(&mut pod.revision) != 0 && response.succeeded)
    }

    /// The Events of one second share a lease. Its TTL is a fifth of the run, so that Events expire meanwhile.
    async fn create_event(&mut self) -> Result<(), Status> {
        let shared = &self.shared;
        let number = shared.events.fetch_add(1, Relaxed) + 1;
        let second = shared.from.elapsed().as_secs();
        if shared.event_lease_second.fetch_max(second, Relaxed) < second {
            shared.event_lease.store(grant(self.channel.clone(), shared.event_ttl).await?, Relaxed);
        }
        let key = format!("/registry/events/team-{:02}/web-{:016x}", self.number % NAMESPACES, self.random.next());
        let (new, lease) = (Owned { key: key.into(), revision: 0 }, shared.event_lease.load(Relaxed));
        let put = pb::PutRequest { key: new.key.clone(), value: EVENT.copy(number, 0), lease, ..Default::default() };
        self.kv.txn(guarded(&new, Request::RequestPut(put))).await.map(drop)
    }

    /// The later pages of a list are at the revision of the first.
    async fn page(&mut self) -> Result<(), Status> {
        let mut request = self.next_page.take().unwrap_or_else(|| {
            let (key, range_end) = below(&format!("/registry/pods/team-{:02}", self.random.below(NAMESPACES)));
            pb::RangeRequest { key, range_end, limit: PAGE as i64, ..Default::default() }
        });
        let page = match self.kv.range(request.clone()).await {
            // The revision was compacted. An apiserver's client then starts over.
            Err(status) if status.code() == Code::OutOfRange && request.revision != 0 => return Ok(()),
            page => page?.into_inner(),
        };
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            request.key = [&last.key[..], b"\0"].concat().into();
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            self.next_page = Some(request);
        }
        Ok(())
    }
}

impl Client for Apiserver {
    async fn step(&mut self) -> Result<Done, Status> {
        let (pods, leases, version) = (self.pods.len() as u64, self.leases.len() as u64, self.random.next());
        let (pod, lease) = (self.random.below(pods), self.random.below(leases));
        let is_watched = match self.random.below(200) {
            0..70 => {
                let value = LEASE.copy(self.number * leases + lease, version);
                update(&mut self.kv, &mut self.leases[lease as usize], value).await?
            }
            70..120 => {
                let value = POD.copy(self.number * pods + pod, version);
                update(&mut self.kv, &mut self.pods[pod as usize], value).await?
            }
            120..124 => self.delete_pod(pod as usize).await?,
            124..164 => self.create_event().await.map(|()| false)?,
            164..199 => {
                let key = self.pods[pod as usize].key.clone();
                self.kv.range(pb::RangeRequest { key, ..Default::default() }).await.map(|_| false)?
            }
            _ => self.page().await.map(|()| false)?,
        };
        self.shared.writes.fetch_add(u64::from(is_watched), Relaxed);
        let since = Instant::now().checked_duration_since(self.shared.from);
        if let Some(count) = since.and_then(|since| self.shared.by_second.get(since.as_secs() as usize)) {
            count.fetch_add(1, Relaxed);
        }
        Ok(ONE)
    }
}
