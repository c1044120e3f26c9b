//! Probes of one member, so that no real request has to find out that it is paused or cut off.
//!
//! A member that has not responded for [`QUIET`] gets a serializable read that requires a leader; this costs no consensus round.
//! A member that has failed must also pass a linearizable read before it gets requests again. A connection proves nothing: the
//! kernel accepts it for a paused process.

use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb::cluster_client::ClusterClient;
use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use super::cluster_check::ClusterCheck;
use super::error::{Effect, Error};
use super::health::{Endpoint, Health};
use super::{Channel, Client, kv, pb};

/// Time without a response after which a serving member is probed.
pub(super) const QUIET: Duration = Duration::from_millis(500);
/// Time limit of a probe. With [`QUIET`] it stays below the 2 s of the apiserver's health check, whose read then moves on in time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between probes of a member that is not serving.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often a busy member's cluster id is checked.
const CLUSTER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The key that is read, as by `etcdctl endpoint health`.
pub(super) const KEY: &str = "health";

/// Keeps a member's health up to date; never returns.
pub(super) async fn run(endpoint: Arc<Endpoint>, check: Option<Arc<ClusterCheck>>) {
    let mut is_reported = false;
    loop {
        if endpoint.health() == Health::Serving {
            let limit = if check.is_some() { CLUSTER_CHECK_INTERVAL } else { Duration::MAX };
            timeout(limit, until_probe_is_due(&endpoint)).await.ok();
        } else {
            sleep(RETRY_PAUSE).await;
        }
        let started = Instant::now();
        let is_admitted = if let Some(check) = &check { check.admits(&endpoint).await } else { Some(true) };
        let mut found = match is_admitted {
            Some(true) => probe(&endpoint, Read::Serializable).await,
            Some(false) => continue,
            None => Health::Unresponsive,
        };
        if found == Health::Serving && endpoint.health() != Health::Serving {
            endpoint.set_health(Health::Failing);
            found = probe(&endpoint, Read::Linearizable).await.min(Health::Failing);
        }
        endpoint.set_slow(found == Health::Unresponsive);
        if found == Health::Unresponsive && (endpoint.last_response() > started || endpoint.bulk.is_recent()) {
            // Slow, but it has responded to other requests meanwhile.
            found = endpoint.health().min(Health::Failing);
        }
        if found == Health::Unresponsive {
            endpoint.suspect_connection();
        }
        endpoint.set_health(found);
        match (found == Health::Serving, std::mem::replace(&mut is_reported, found != Health::Serving)) {
            (false, false) => tracing::warn!(endpoint = endpoint.name, health = ?found, "etcd member failed a probe"),
            (true, true) => tracing::info!(endpoint = endpoint.name, "etcd member passed a probe and is used again"),
            _ => {}
        }
    }
}

async fn until_probe_is_due(endpoint: &Endpoint) {
    while endpoint.health() == Health::Serving && endpoint.last_response().elapsed() < QUIET {
        tokio::select! {
            () = endpoint.failure() => {}
            () = sleep_until(endpoint.last_response() + QUIET) => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Read {
    Serializable,
    Linearizable,
}

async fn probe(endpoint: &Endpoint, kind: Read) -> Health {
    match timeout(TIMEOUT, read(&endpoint.name, &endpoint.channel, kind)).await {
        Ok(Health::Unresponsive) => {
            endpoint.set_identified(None);
            Health::Unresponsive
        }
        Ok(health) => {
            endpoint.answered();
            health
        }
        Err(_) => Health::Unresponsive,
    }
}

/// Whether a linearizable read succeeds on this connection, however long that takes.
pub(super) async fn serves(name: &str, channel: &Channel) -> bool {
    read(name, channel, Read::Linearizable).await == Health::Serving
}

async fn read(name: &str, channel: &Channel, kind: Read) -> Health {
    let range = pb::RangeRequest { serializable: kind == Read::Serializable, count_only: true, ..kv::key(KEY) };
    let response = KvClient::<Channel>::new(channel.clone()).range(requiring_leader(range)).await;
    judge(response.map(drop).map_err(|status| Error::from_status(Effect::Read, name, status)).as_ref().err())
}

fn requiring_leader<R>(message: R) -> Request<R> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

fn judge(error: Option<&Error>) -> Health {
    match error {
        Some(Error::Refused { code: Code::Unavailable, .. }) => Health::Failing,
        // For example, this client may not read the key.
        None | Some(Error::Refused { .. }) => Health::Serving,
        Some(_) => Health::Unresponsive,
    }
}

impl Client {
    /// Returns once any member responds and knows a leader, however long that takes. It asks for the list of members, which
    /// unlike any read never waits for the member's disk.
    ///
    /// # Errors
    /// When no member can be reached.
    #[fairlead_task::compiled_once]
    pub async fn until_member_has_leader(&self) -> Result<(), Error> {
        let mut asking = FuturesUnordered::new();
        for endpoint in self.endpoints.all() {
            if endpoint.health() != Health::Foreign {
                asking.push(until_leader(endpoint));
            }
        }
        let mut result = Err(Error::no_answer_in_time(Effect::Read, "a member of the store"));
        while result.is_err()
            && let Some(next) = asking.next().await
        {
            result = next;
        }
        result
    }
}

/// Its responses do not count for the member's health, since they show nothing of its reads.
async fn until_leader(endpoint: &Endpoint) -> Result<(), Error> {
    loop {
        let request = requiring_leader(pb::MemberListRequest::default());
        let response = ClusterClient::<Channel>::new(endpoint.channel.clone()).member_list(request).await;
        let result = response.map(drop).map_err(|status| Error::from_status(Effect::Read, &endpoint.name, status));
        match judge(result.as_ref().err()) {
            Health::Serving => return Ok(()),
            Health::Failing => sleep(RETRY_PAUSE).await,
            _ => return result,
        }
    }
}

#[cfg(test)]
mod probe_test;
