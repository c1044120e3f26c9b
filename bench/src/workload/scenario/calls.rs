//! Single requests that several scenarios time, each with a check of its response.

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::{Kv, expect_keys, time};
use crate::Error;
use crate::connect::{kv, patient_channel};
use crate::sample::Sample;
use crate::target::Running;

pub(super) type Maintenance = MaintenanceClient<Channel>;

/// A client of the leader for requests that can take minutes.
pub(super) async fn patient_client(running: &Running) -> Result<Kv, Error> {
    Ok(kv(patient_channel(&running.endpoints[0]).await?))
}

pub(super) async fn maintenance(url: &str) -> Result<Maintenance, Error> {
    Ok(MaintenanceClient::new(patient_channel(url).await?))
}

pub(super) async fn status(url: &str) -> Result<pb::StatusResponse, Error> {
    let response = maintenance(url).await?.status(pb::StatusRequest {}).await;
    Ok(response.map_err(Error::request("status"))?.into_inner())
}

/// The current revision, by a linearizable read.
pub(super) async fn revision(kv: &mut Kv) -> Result<i64, Error> {
    let response = kv.range(pb::RangeRequest { key: "bench".into(), ..Default::default() }).await;
    let header = response.map_err(Error::request("read the revision"))?.into_inner().header;
    Ok(header.map_or(0, |header| header.revision))
}

/// Times a physical compaction at the current revision.
pub(super) async fn compact(kv: &mut Kv) -> Result<Sample, Error> {
    let (revision, begun) = (revision(kv).await?, Instant::now());
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.map_err(Error::request("compact"))?;
    Ok(time(begun.elapsed()))
}

/// Times the HashKV of the current revision.
pub(super) async fn hash_kv(client: &mut Maintenance) -> Result<Sample, Error> {
    let begun = Instant::now();
    client.hash_kv(pb::HashKvRequest { revision: 0 }).await.map_err(Error::request("HashKV"))?;
    Ok(time(begun.elapsed()))
}

/// Times one range over `keys` keys.
pub(super) async fn once(kv: &mut Kv, request: pb::RangeRequest, keys: u64) -> Result<Sample, Error> {
    let (returned, begun) = (keys.min(request.limit as u64), Instant::now());
    let response = kv.range(request).await.map_err(Error::request("range"))?.into_inner();
    let took = begun.elapsed();
    let checked = expect_keys(response.count, keys).and(expect_keys(response.kvs.len() as i64, returned));
    checked.map(|()| time(took)).map_err(Error::request("range"))
}

/// Times one request that deletes the `keys` keys of `range`.
pub(super) async fn delete_range(kv: &mut Kv, range: pb::RangeRequest, keys: u64) -> Result<Sample, Error> {
    let (pb::RangeRequest { key, range_end, .. }, begun) = (range, Instant::now());
    let response = kv.delete_range(pb::DeleteRangeRequest { key, range_end, ..Default::default() }).await;
    let checked = response.and_then(|response| expect_keys(response.into_inner().deleted, keys));
    checked.map(|()| time(begun.elapsed())).map_err(Error::request("delete a range"))
}
