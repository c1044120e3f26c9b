//! Probes of one member, so that no real request has to find out that it is paused or cut off.
//!
//! A member that has not responded for [`QUIET`] gets a serializable read that requires a leader; this costs no consensus round.
//! A member that has failed must also pass a linearizable read before it gets requests again. A connection proves nothing: the
//! kernel accepts it for a paused process.

use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb::kv_client::KvClient;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use super::cluster_check::ClusterCheck;
use super::error::{Effect, Error};
use super::health::{Endpoint, Health};
use super::{Channel, kv, pb};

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

async fn probe(endpoint: &Endpoint, read: Read) -> Health {
    let range = pb::RangeRequest { serializable: read == Read::Serializable, count_only: true, ..kv::key(KEY) };
    let mut request = Request::new(range);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let mut stub = KvClient::<Channel>::new(endpoint.channel.clone());
    let health = match timeout(TIMEOUT, stub.range(request)).await {
        Ok(Ok(_)) => Health::Serving,
        Ok(Err(status)) => match Error::from_status(Effect::Read, &endpoint.name, status) {
            Error::Refused { code: Code::Unavailable, .. } => Health::Failing,
            // For example, this client may not read the key.
            Error::Refused { .. } => Health::Serving,
            _ => return Health::Unresponsive,
        },
        Err(_) => return Health::Unresponsive,
    };
    endpoint.answered();
    health
}

#[cfg(test)]
mod probe_test;
