//! Less common requests, each repeated by one client of one member: counts, the keys of a lease, resumed watches and progress requests.

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use fairlead_proto::etcd::etcdserverpb::watch_client::WatchClient;
use pb::request_op::Request;
use pb::response_op::Response;
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc;
use tokio::time::{Duration, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::{Kv, Steps, bulk, client, expect_keys, leased_put, put, whole};
use crate::Error;
use crate::closed_loop::{Client, Done, ONE, drive};
use crate::connect::burst_channel;
use crate::target::Running;
use crate::values::{Random, fresh_value};
use crate::workload::fill::key;

const SET: &str = "wide";
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 1 << 10;
const COUNTED_KEYS: u64 = 100;
const TXN_COUNTS: u64 = 128;
const LEASE_SECONDS: i64 = 3_600;
const RESPONSE_WITHIN: Duration = Duration::from_secs(30);

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (mut kv, mut random, keys) = (client(running).await?, Random::new(1), steps.scaled(KEYS));
    let revisions = bulk(&mut kv, keys, &mut |at| put(key(SET, at), fresh_value(&mut random, VALUE_BYTES))).await?;
    let channel = burst_channel(&running.endpoints[0]).await?;

    let counted = COUNTED_KEYS.min(keys);
    let count = |first: u64| pb::RangeRequest {
        key: key(SET, first).into(),
        range_end: key(SET, first + counted).into(),
        count_only: true,
        ..Default::default()
    };
    repeat(running, steps, "wide-count", Count { kv: kv.clone(), request: count(keys - counted), keys: counted }).await;
    let counts = (0..TXN_COUNTS).map(|at| Request::RequestRange(count(at * (keys - counted) / TXN_COUNTS)));
    repeat(running, steps, "wide-txn-counts", Txn::new(&kv, counts, counted)).await;
    let all = pb::RangeRequest { count_only: true, ..whole(SET) };
    let put_and_count = [put("bench/other", "x".into()), Request::RequestRange(all)];
    let put_and_count = Txn::new(&kv, put_and_count, keys);

    // Before the puts that follow, so that each store has the same history to read.
    for (name, watches) in [("wide-resume-few", 100), ("wide-resume-many", 1_000)] {
        let resume = Resume { channel: channel.clone(), keys, watches: keys.min(watches), from: revisions[0] };
        repeat(running, steps, name, resume).await;
    }
    repeat(running, steps, "wide-txn-put-count", put_and_count).await;

    for (id, (name, keys)) in (1..).zip([("wide-lease-keys-few", 10), ("wide-lease-keys-many", 1_000)]) {
        let mut leases = LeaseClient::new(channel.clone());
        let grant = pb::LeaseGrantRequest { id, ttl: LEASE_SECONDS };
        leases.lease_grant(grant).await.map_err(Error::request("grant a lease"))?;
        bulk(&mut kv, keys, &mut |at| leased_put(key(name, at), "x".into(), id)).await?;
        repeat(running, steps, name, LeaseKeys { leases, id, keys }).await;
    }

    let mut stream = WatchStream::open(channel, (0..keys).map(|at| (at, 0))).await.map_err(Error::request("watch"))?;
    for _ in 0..keys {
        stream.next().await.map_err(Error::request("watch"))?;
    }
    repeat(running, steps, "wide-progress", Progress { kv, stream }).await;
    Ok(())
}

async fn repeat(running: &Running, steps: &mut Steps, name: &str, client: impl Client) {
    let window = steps.settings.window();
    steps.optional(name, Box::pin(async move { Ok(drive(running, vec![client], window).await?.sample()) })).await;
}

struct Count {
    kv: Kv,
    request: pb::RangeRequest,
    keys: u64,
}

impl Client for Count {
    async fn step(&mut self) -> Result<Done, Status> {
        expect_keys(self.kv.range(self.request.clone()).await?.into_inner().count, self.keys).map(|()| ONE)
    }
}

/// A Txn in which each range counts `keys`.
struct Txn {
    kv: Kv,
    request: pb::TxnRequest,
    keys: u64,
}

impl Txn {
    fn new(kv: &Kv, operations: impl IntoIterator<Item = Request>, keys: u64) -> Txn {
        let success = operations.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
        Txn { kv: kv.clone(), request: pb::TxnRequest { success, ..Default::default() }, keys }
    }
}

impl Client for Txn {
    async fn step(&mut self) -> Result<Done, Status> {
        for operation in self.kv.txn(self.request.clone()).await?.into_inner().responses {
            if let Some(Response::ResponseRange(range)) = operation.response {
                expect_keys(range.count, self.keys)?;
            }
        }
        Ok(ONE)
    }
}

struct LeaseKeys {
    leases: LeaseClient<Channel>,
    id: i64,
    keys: u64,
}

impl Client for LeaseKeys {
    async fn step(&mut self) -> Result<Done, Status> {
        let response = self.leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: self.id, keys: true }).await?;
        expect_keys(response.into_inner().keys.len() as i64, self.keys).map(|()| ONE)
    }
}

/// One stream with many watches, each of one key.
struct WatchStream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    /// Asks for a watch of each key from its revision on.
    async fn open(channel: Channel, watches: impl Iterator<Item = (u64, i64)>) -> Result<WatchStream, Status> {
        let (requests, sent) = mpsc::unbounded_channel();
        for (at, start_revision) in watches {
            let create = pb::WatchCreateRequest { key: key(SET, at).into(), start_revision, ..Default::default() };
            let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            requests.send(request).expect("the receiver is still here");
        }
        let responses = WatchClient::new(channel).watch(UnboundedReceiverStream::new(sent)).await?.into_inner();
        Ok(WatchStream { requests, responses })
    }

    async fn next(&mut self) -> Result<pb::WatchResponse, Status> {
        let response = timeout(RESPONSE_WITHIN, self.responses.message()).await.unwrap_or(Ok(None))?;
        response.filter(|it| !it.canceled).ok_or_else(|| Status::data_loss("the watch stream ended or stayed silent"))
    }
}

/// Opens a stream, and waits for the one event of each watch.
struct Resume {
    channel: Channel,
    keys: u64,
    watches: u64,
    from: i64,
}

impl Client for Resume {
    async fn step(&mut self) -> Result<Done, Status> {
        let Resume { keys, watches, from, .. } = *self;
        let watched = (0..watches).map(move |at| (at * keys / watches, from));
        let (mut stream, mut events) = (WatchStream::open(self.channel.clone(), watched).await?, 0);
        while events < watches {
            events += stream.next().await?.events.len() as u64;
        }
        Ok(Done { units: watches, ..ONE })
    }
}

struct Progress {
    kv: Kv,
    stream: WatchStream,
}

impl Client for Progress {
    async fn step(&mut self) -> Result<Done, Status> {
        self.kv.put(pb::PutRequest { key: "bench/other".into(), ..Default::default() }).await?;
        let request =
            pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})) };
        self.stream.requests.send(request).map_err(|_| Status::unavailable("the watch stream was closed"))?;
        self.stream.next().await.map(|_| ONE)
    }
}
