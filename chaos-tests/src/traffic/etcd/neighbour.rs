//! Neighbours: clients that take as much of a store's time or space as they can get, under one prefix.
//!
//! Their requests are not recorded. A [`Tally`] keeps 16 bytes of each, and ranges are discarded while they arrive, so neither the
//! history nor the suite's memory holds their values.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fairlead_etcd_client::{Channel, Client, ConnectOptions, Options, kv, pb};
use futures::future::{join_all, try_join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, Full};
use pb::range_request::{SortOrder, SortTarget};
use pb::watch_request::RequestUnion;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::ServiceExt as _;

use crate::external::Sample;
use crate::history::neighbour::LOAD_KEYS;

static VALUE: [u8; 100_000] = [b'x'; 100_000];
const SMALL_BYTES: usize = 100;
/// Below etcd's limit of 128 operations in a transaction.
const BATCH: u32 = 100;
/// Batches in flight.
const BATCHES_MAX: usize = 4;
const WATCHERS_PER_STREAM: u32 = 1_000;
const WATCHED_PUT_PERIOD: Duration = Duration::from_millis(250);
const FILLERS: u32 = 4;
/// etcd raises a shorter TTL.
const TTL_SECONDS_MIN: u64 = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(100);

/// What a neighbour does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Neighbour {
    /// Each client overwrites a value of 100 kB, without a pause.
    Writers {
        /// How many.
        clients: u32,
    },
    /// Each client lists all of its values of 100 kB in one response, without a pause.
    Lists {
        /// How many.
        clients: u32,
        /// The number of values.
        keys: u32,
    },
    /// Each client requests the newest of many small keys, without a pause.
    Sorts {
        /// How many.
        clients: u32,
        /// The number of keys.
        keys: u32,
    },
    /// Watchers of a key that is put four times a second.
    Watchers {
        /// How many.
        watchers: u32,
    },
    /// Leases with one key each expire within the same second, again and again.
    Leases {
        /// How many, rounded up to hundreds.
        leases: u32,
        /// The time from the first grant to the expiry. All grants have to fit into it.
        seconds: u32,
    },
    /// Creates keys of 100 kB, and goes on trying once the quota is reached.
    Quota,
}

/// What a neighbour has done so far.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// One for each request.
    pub(crate) samples: Vec<Sample>,
    /// How often it has had its [effect](Neighbour::effect), and when last.
    pub(crate) effects: u64,
    pub(crate) last_effect: Option<Instant>,
    pub(crate) last_error: Option<String>,
}

/// The connections and the tally of a neighbour.
pub(crate) struct Load {
    /// Of all its members.
    client: Client,
    channels: Vec<Channel>,
    tally: Arc<Mutex<Tally>>,
}

impl Neighbour {
    /// The name of the figure that counts its effect, and what is missing if there is none.
    pub(crate) fn effect(self) -> (&'static str, &'static str) {
        match self {
            Neighbour::Writers { .. } => ("puts", "no put succeeded"),
            Neighbour::Lists { .. } | Neighbour::Sorts { .. } => ("lists", "no list succeeded"),
            Neighbour::Watchers { .. } => ("events", "no event arrived while all watchers existed"),
            Neighbour::Leases { .. } => ("mass_expiries", "no whole set of leases reached its TTL"),
            Neighbour::Quota => ("refusals", "no put was refused for lack of space"),
        }
    }
}

impl Load {
    pub(crate) fn connect(urls: &[String], tally: Arc<Mutex<Tally>>) -> Result<Load> {
        // A connection must survive the load that it causes.
        let connect = ConnectOptions { keep_alive_timeout: TIMEOUT, ..ConnectOptions::default() };
        let options =
            Options { connect, request_timeout: TIMEOUT, read_attempt_timeout: TIMEOUT, ..Options::default() };
        let channels = urls.iter().map(|url| Channel::to(url, None, connect)).collect::<Result<Vec<_>, _>>()?;
        Ok(Load { client: Client::over(urls.iter().cloned().zip(channels.clone()), options)?, channels, tally })
    }

    /// Writes the keys that the neighbour reads.
    pub(crate) async fn prepare(&self, neighbour: Neighbour) -> Result<()> {
        let (keys, bytes, batch) = match neighbour {
            Neighbour::Lists { keys, .. } => (keys, VALUE.len(), 5),
            Neighbour::Sorts { keys, .. } => (keys, SMALL_BYTES, BATCH),
            _ => return Ok(()),
        };
        let write = |first: u32| self.put_all((first..keys.min(first + batch)).map(|n| put(n, bytes)).collect());
        stream::iter((0..keys).step_by(batch as usize)).map(Ok).try_for_each_concurrent(BATCHES_MAX, write).await
    }

    /// Deletes the neighbour's keys, and returns the revision.
    pub(crate) async fn clear(&self) -> Result<i64> {
        let deleted = self.client.delete_range(kv::delete_prefix(LOAD_KEYS)).await?;
        Ok(deleted.header.unwrap_or_default().revision)
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self, neighbour: Neighbour) {
        let all = kv::prefix(LOAD_KEYS);
        match neighbour {
            Neighbour::Writers { clients } => _ = join_all((0..clients).map(|client| self.overwrite(client))).await,
            Neighbour::Lists { clients, .. } => _ = join_all((0..clients).map(|client| self.list(client, &all))).await,
            Neighbour::Sorts { clients, .. } => {
                let (sort_order, sort_target) = (SortOrder::Descend.into(), SortTarget::Mod.into());
                let newest = pb::RangeRequest { limit: 1, sort_order, sort_target, ..all };
                join_all((0..clients).map(|client| self.list(client, &newest))).await;
            }
            Neighbour::Watchers { watchers } => self.watch_and_put(watchers).await,
            Neighbour::Leases { leases, seconds } => loop {
                self.expire_together(leases.div_ceil(BATCH), Duration::from_secs(seconds.into())).await;
            },
            Neighbour::Quota => _ = join_all((0..FILLERS).map(|first| self.fill(first))).await,
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count_effect(&self) {
        let mut tally = self.tally();
        (tally.effects, tally.last_effect) = (tally.effects + 1, Some(Instant::now()));
    }

    /// Counts a request, and pauses after a failure.
    async fn measure<T, E: Into<anyhow::Error>>(&self, request: impl Future<Output = Result<T, E>>) -> Result<T> {
        let begun = Instant::now();
        let (sample, result) = match timeout(TIMEOUT, request).await {
            Ok(Ok(response)) => (Sample::Succeeded(begun.elapsed()), Ok(response)),
            Ok(Err(error)) => (Sample::Failed, Err(error.into())),
            Err(elapsed) => (Sample::Unanswered, Err(elapsed.into())),
        };
        self.tally().samples.push(sample);
        if let Err(error) = &result {
            self.tally().last_error = Some(format!("{error:#}"));
            sleep(PAUSE).await;
        }
        result
    }

    async fn put_all(&self, puts: Vec<pb::PutRequest>) -> Result<()> {
        let op = |put| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
        self.client.txn(pb::TxnRequest { success: puts.into_iter().map(op).collect(), ..Default::default() }).await?;
        Ok(())
    }

    async fn overwrite(&self, key: u32) {
        loop {
            if self.measure(self.client.put(put(key, VALUE.len()))).await.is_ok() {
                self.count_effect();
            }
        }
    }

    async fn fill(&self, first: u32) {
        for key in (first..).step_by(FILLERS as usize) {
            let result = self.measure(self.client.put(put(key, VALUE.len()))).await;
            if result.is_err_and(|error| error.to_string().contains("database space exceeded")) {
                self.count_effect();
            }
        }
    }

    /// Moves to the next member after each failure.
    async fn list(&self, first: u32, request: &pb::RangeRequest) {
        for channel in self.channels.iter().cycle().skip(first as usize) {
            while self.measure(discard_range(channel.clone(), request)).await.is_ok() {
                self.count_effect();
            }
        }
    }

    async fn watch_and_put(&self, watchers: u32) {
        let existing = std::cell::Cell::new(0);
        let streams = (0..watchers).step_by(WATCHERS_PER_STREAM as usize).enumerate().map(|(number, first)| {
            let (existing, count) = (&existing, WATCHERS_PER_STREAM.min(watchers - first));
            async move {
                for channel in self.channels.iter().cycle().skip(number) {
                    let mut created = 0;
                    let watched = watch(channel.clone(), count, |response| {
                        created += u32::from(response.created);
                        existing.set(existing.get() + u32::from(response.created));
                        response.events.iter().filter(|_| existing.get() == watchers).for_each(|_| self.count_effect());
                    });
                    if let Err(error) = watched.await {
                        self.tally().last_error = Some(format!("{error:#}"));
                    }
                    existing.set(existing.get() - created);
                    sleep(PAUSE).await;
                }
            }
        });
        let puts = async {
            for _ in 0u64.. {
                let next = Instant::now() + WATCHED_PUT_PERIOD;
                self.measure(self.client.put(put(0, SMALL_BYTES))).await.ok();
                sleep_until(next).await;
            }
        };
        futures::join!(join_all(streams), puts);
    }

    /// Grants leases that all end `after` from now, and waits until their keys are gone.
    async fn expire_together(&self, batches: u32, after: Duration) {
        let end = Instant::now() + after;
        let granted = stream::iter(0..batches).map(|batch| self.lease_batch(batch, end)).buffer_unordered(BATCHES_MAX);
        let granted = granted.fold(0, async |sum, is_granted| sum + u32::from(is_granted)).await;
        sleep_until(end).await;
        if granted == batches {
            self.count_effect();
        } else {
            self.tally().last_error = Some(format!("only {} leases were granted in time", granted * BATCH));
        }
        let first = pb::RangeRequest { limit: 1, keys_only: true, ..kv::prefix(LOAD_KEYS) };
        while !self.client.range(first.clone()).await.is_ok_and(|left| left.kvs.is_empty()) {
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Whether it got its leases and their keys in time.
    async fn lease_batch(&self, batch: u32, end: Instant) -> bool {
        let ttl = || end.saturating_duration_since(Instant::now()).as_secs();
        while ttl() >= TTL_SECONDS_MIN {
            let leased_put = async |key| {
                let granted = self.measure(self.client.lease_grant(ttl() as i64, 0)).await?;
                anyhow::Ok(pb::PutRequest { lease: granted.id, ..put(key, SMALL_BYTES) })
            };
            if let Ok(puts) = try_join_all((batch * BATCH..(batch + 1) * BATCH).map(leased_put)).await
                && self.put_all(puts).await.is_ok()
            {
                return true;
            }
        }
        false
    }
}

fn put(key: u32, bytes: usize) -> pb::PutRequest {
    kv::put(format!("{LOAD_KEYS}{key:08}"), Bytes::from_static(&VALUE[..bytes]))
}

/// Reads the response of a range without keeping it, which a generated client cannot do.
async fn discard_range(channel: Channel, request: &pb::RangeRequest) -> Result<()> {
    let message = request.encode_to_vec();
    let frame = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat();
    let request = http::Request::post("/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(tonic::body::Body::new(Full::new(Bytes::from(frame))))?;
    let (head, mut body) = channel.oneshot(request).await.map_err(anyhow::Error::from_boxed)?.into_parts();
    let mut last = head.headers;
    while let Some(frame) = body.frame().await {
        last = frame?.into_trailers().unwrap_or(last);
    }
    let status = tonic::Status::from_header_map(&last).context("the response has no status")?;
    ensure!(status.code() == tonic::Code::Ok, status);
    Ok(())
}

/// Opens `count` watchers on one stream, and passes on the responses until it ends.
async fn watch(channel: Channel, count: u32, mut receive: impl FnMut(&pb::WatchResponse)) -> Result<()> {
    let create = pb::WatchCreateRequest { key: put(0, 0).key, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter(vec![request; count as usize]).chain(stream::pending());
    let mut responses = pb::watch_client::WatchClient::new(channel).watch(requests).await?.into_inner();
    while let Some(response) = responses.message().await? {
        ensure!(!response.canceled, "a watcher was cancelled: {}", response.cancel_reason);
        receive(&response);
    }
    Ok(())
}
