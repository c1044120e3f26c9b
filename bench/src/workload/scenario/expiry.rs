//! Many leases of one member expire within the same second, while another client puts.
//! The time is from the start of that second until a watcher has seen every delete.

use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use fairlead_proto::etcd::etcdserverpb::lease_client::LeaseClient;
use fairlead_task::SpawnBoxed as _;
use pb::request_op::Request;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

use super::{Steps, bulk, client, time, with_bystander};
use crate::Error;
use crate::connect::{channel, kv};
use crate::target::Running;
use crate::values::{Random, value};
use crate::workload::fill::{VALUE_BYTES, bounds, key};
use crate::workload::watch::open;

const SET: &str = "expiry";
const LEASES: u64 = 10_000;
const KEYS_EACH: u64 = 10;
const GRANTERS: u64 = 64;
const GONE_WITHIN: Duration = Duration::from_secs(120);

pub(super) async fn run(running: &Running, steps: &mut Steps) -> Result<(), Error> {
    let (leases, channel) = (steps.scaled(LEASES), channel(&running.endpoints[0]).await?);
    let keys = leases * KEYS_EACH;
    let due = Instant::now() + Duration::from_secs(4) + Duration::from_millis(leases * 3 / 2);
    let mut granters = JoinSet::new();
    for first in 1..=GRANTERS {
        granters.spawn_boxed(grant(channel.clone(), (first..=leases).step_by(GRANTERS as usize).collect(), due));
    }
    granters.join_all().await.into_iter().collect::<Result<(), _>>().map_err(Error::request("grant a lease"))?;
    let mut random = Random::new(1);
    let mut attach = |at| {
        let (value, lease) = (value(&mut random, VALUE_BYTES), (at % leases + 1) as i64);
        Request::RequestPut(pb::PutRequest { key: key(SET, at).into(), value, lease, ..Default::default() })
    };
    bulk(&mut kv(channel.clone()), keys, &mut attach).await?;
    let mut watching = open(channel, bounds(SET)).await.map_err(Error::request("watch"))?;
    if Instant::now() >= due {
        return Err(Error::Unable("the leases were due before all had their keys".to_owned()));
    }
    sleep_until(due).await;
    let gone = async {
        let mut deleted = 0;
        while deleted < keys {
            match timeout_at(due + GONE_WITHIN, watching.events.message()).await {
                Ok(Ok(Some(response))) => deleted += response.events.len() as u64,
                Ok(Err(status)) => return Err(Error::request("watch")(status)),
                _ => {
                    return Err(Error::Unable(format!("{deleted} of {keys} keys were gone after {:?}", due.elapsed())));
                }
            }
        }
        Ok(time(due.elapsed()))
    };
    let [gone, wait] = with_bystander(client(running).await?, Duration::ZERO, Box::pin(gone)).await;
    steps.record("expiry-all", gone);
    steps.record("expiry-wait", wait);
    Ok(())
}

/// Grants leases that expire in the second after `due`.
async fn grant(channel: Channel, ids: Vec<u64>, due: Instant) -> Result<(), Status> {
    let mut leases = LeaseClient::new(channel);
    for id in ids {
        let ttl = (due - Instant::now()).as_secs_f64().ceil() as i64;
        leases.lease_grant(pb::LeaseGrantRequest { ttl, id: id as i64 }).await?;
    }
    Ok(())
}
