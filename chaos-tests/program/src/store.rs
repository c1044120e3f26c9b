//! The store of a run, with the suite's own clients: a watch of all keys, and a writer of the keys that the replicas cache.
//!
//! These reach the members without a proxy. The suite's requests are idempotent, and are repeated until the store responds.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use fairlead_chaos_tests::cluster::process::{Cluster, Config, Target};
use fairlead_etcd_client::{self as etcd, Client, Options, Update, kv, mvccpb, pb};
use fairlead_task::SpawnBoxed as _;
use pb::request_op::Request;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::history::{Change, DATA};
use crate::{Error, failed};

/// For the store's start and for each request. A slower machine makes the run inconclusive.
pub(crate) const STORE_WITHIN: Duration = Duration::from_secs(120);
const WRITE_EVERY: Duration = Duration::from_millis(100);
/// The store counts as slow while the writer has had no response for this long.
const SLOW_AFTER: Duration = Duration::from_millis(600);
const WRITTEN_KEYS: u32 = 16;
/// The watch waits while this many of its responses are unread.
const RESPONSES_BUFFERED_MAX: usize = 1024;

/// Whole revisions, with the time of their arrival.
type Observed = Result<(Instant, Vec<Change>), etcd::Error>;

pub(crate) struct Store {
    /// Dropping it aborts the watch and the writer.
    _tasks: JoinSet<()>,
    observed: mpsc::Receiver<Observed>,
    /// When the writer last had a response, and whether it has stopped writing.
    writer: watch::Receiver<(Instant, bool)>,
    stop_writing: CancellationToken,
    pub(crate) client: Client,
    pub(crate) cluster: Cluster,
}

impl Store {
    pub(crate) async fn start(target: &Target, dir: Option<PathBuf>, seed: u64) -> Result<Store, Error> {
        let config = Config { dir, direct_peers: true, ready_within: STORE_WITHIN, ..Config::new(target.clone()) };
        let cluster = Cluster::start(config).await.map_err(failed("start the store"))?;
        let client =
            Client::connect(cluster.client_urls(), Options::default()).map_err(failed("connect to the store"))?;
        let (sender, observed) = mpsc::channel(RESPONSES_BUFFERED_MAX);
        let (state, writer) = watch::channel((Instant::now(), false));
        let (mut tasks, stop_writing) = (JoinSet::new(), CancellationToken::new());
        tasks.spawn_boxed(observe(client.clone(), sender));
        tasks.spawn_boxed(write(client.clone(), seed, stop_writing.clone(), state));
        Ok(Store { _tasks: tasks, observed, writer, stop_writing, client, cluster })
    }

    /// The next revisions that the watch has received.
    pub(crate) fn poll(&mut self) -> Result<Option<(Instant, Vec<Change>)>, Error> {
        self.observed.try_recv().ok().transpose().map_err(failed("watch the store"))
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.writer.borrow().0.elapsed() > SLOW_AFTER
    }

    /// Stops the writer, and waits for its last write.
    pub(crate) async fn stop_writing(&mut self) -> Result<(), Error> {
        self.stop_writing.cancel();
        self.writer.wait_for(|(_, has_stopped)| *has_stopped).await.map(drop).map_err(failed("stop the suite's writes"))
    }

    pub(crate) async fn revision(&self) -> Result<i64, Error> {
        let response = persist("read from the store", || self.client.range(kv::key(DATA))).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    /// Returns the revision of the put.
    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<i64, Error> {
        let response =
            persist("write to the store", || self.client.put(kv::put(key.to_owned(), value.to_owned()))).await?;
        Ok(response.header.map_or(0, |header| header.revision))
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), Error> {
        persist("delete from the store", || self.client.delete_range(kv::delete(key.to_owned()))).await.map(drop)
    }

    pub(crate) async fn compact(&self, revision: i64) -> Result<(), Error> {
        let compact = || async move {
            match self.client.compact(pb::CompactionRequest { revision, physical: true }).await {
                Err(error) if error.message().contains("has been compacted") => Ok(()),
                compacted => compacted.map(drop),
            }
        };
        persist("compact the store", compact).await
    }

    /// Raises or disarms the alarm NOSPACE.
    pub(crate) async fn set_no_space(
        &self,
        member_id: u64,
        action: pb::alarm_request::AlarmAction,
    ) -> Result<(), Error> {
        let request = || pb::AlarmRequest { action: action.into(), member_id, alarm: pb::AlarmType::Nospace.into() };
        persist("change the alarm NOSPACE", || self.client.alarm(request())).await.map(drop)
    }

    /// The longest TTL among some leases; one that is gone has none.
    pub(crate) async fn longest_ttl(&self, leases: BTreeSet<i64>) -> Result<Duration, Error> {
        const LEASES_MAX: usize = 32;
        let mut longest = 0;
        for lease in leases.into_iter().take(LEASES_MAX) {
            let read = || async move {
                match self.client.lease_time_to_live(lease, false).await {
                    Err(etcd::Error::LeaseNotFound { .. }) => Ok(0),
                    response => response.map(|response| response.granted_ttl),
                }
            };
            longest = longest.max(persist("read a lease", read).await?);
        }
        Ok(Duration::from_secs(longest.unsigned_abs()))
    }

    /// A client of the member with this index alone.
    fn member(&self, index: usize) -> Client {
        self.client.only(&self.cluster.members()[index].client_url()).expect("the client has every member")
    }

    pub(crate) async fn member_id(&self, index: usize) -> Result<u64, Error> {
        let member = self.member(index);
        let status = persist("read a member's status", || member.status()).await?;
        Ok(status.header.map_or(0, |header| header.member_id))
    }

    /// The index of the member that leads.
    pub(crate) async fn leader(&self) -> Result<usize, Error> {
        let name = self.cluster.wait_leader(STORE_WITHIN).await.map_err(failed("find the store's leader"))?;
        Ok(self.cluster.members().iter().position(|member| member.name() == name).expect("the leader is a member"))
    }

    /// Makes a member the leader.
    pub(crate) async fn move_leader(&self, to: usize) -> Result<(), Error> {
        let (from, id) = (self.leader().await?, self.member_id(to).await?);
        if from != to {
            let moved = self.member(from).move_leader(id).await;
            moved.map_err(|error| Error::Missed(format!("the store's leadership did not move: {error}")))?;
        }
        Ok(())
    }
}

async fn persist<T, F: Future<Output = Result<T, etcd::Error>>>(
    what: &str,
    request: impl Fn() -> F,
) -> Result<T, Error> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(_) if began.elapsed() < STORE_WITHIN => sleep(WRITE_EVERY).await,
            response => return response.map_err(failed(what)),
        }
    }
}

fn change(event: mvccpb::Event) -> Change {
    let is_put = event.r#type == mvccpb::event::EventType::Put as i32;
    let kv = event.kv.unwrap_or_default();
    match is_put {
        true => Change::put(kv.mod_revision, &kv.key, &kv.value, kv.create_revision, kv.lease),
        false => Change { revision: kv.mod_revision, key: kv.key.to_vec(), put: None },
    }
}

async fn observe(client: Client, sender: mpsc::Sender<Observed>) {
    let mut watch = client.watch(kv::watch_prefix("").from(1));
    loop {
        let observed = match watch.next().await {
            Ok(Update::Events { events, .. }) => Ok((Instant::now(), events.into_iter().map(change).collect())),
            Ok(Update::Progress { .. }) => continue,
            Err(error) => Err(error),
        };
        let has_failed = observed.is_err();
        if sender.send(observed).await.is_err() || has_failed {
            return;
        }
    }
}

/// Puts and deletes keys, now and then two in one revision. After `stop` it reads instead, to go on measuring the store.
async fn write(client: Client, seed: u64, stop: CancellationToken, state: watch::Sender<(Instant, bool)>) {
    let mut random = StdRng::seed_from_u64(seed);
    for round in 0_u64.. {
        let has_stopped = stop.is_cancelled();
        state.send_modify(|state| state.1 = has_stopped);
        let first = random.random_range(0..WRITTEN_KEYS);
        let key = |offset: u32| format!("{DATA}key-{:02}", (first + offset) % WRITTEN_KEYS);
        let put = |offset| Request::RequestPut(kv::put(key(offset), format!("value-{round}")));
        let requests = match random.random_range(0..5) {
            _ if has_stopped => vec![Request::RequestRange(kv::key(DATA))],
            0 => vec![Request::RequestDeleteRange(kv::delete(key(0)))],
            1 => vec![put(0), put(1)],
            _ => vec![put(0)],
        };
        let success = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
        if client.txn(pb::TxnRequest { success, ..Default::default() }).await.is_ok() {
            state.send_modify(|state| state.0 = Instant::now());
        }
        sleep(WRITE_EVERY).await;
    }
}
