//! Keeps requests away from an endpoint that belongs to another cluster than the rest, such as a wrongly rebuilt member.
//!
//! The cluster that most endpoints have reported counts, or of equally many the one that was seen first. A restore can give all
//! members a new cluster id, so an endpoint becomes foreign only while one of that cluster serves.

use std::cmp::Reverse;
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};

use super::health::{Endpoint, Health};
use super::probe;

fn size(all: &[Arc<Endpoint>], cluster: u64) -> usize {
    all.iter().filter(|it| it.cluster().is_some_and(|(id, _)| id == cluster)).count()
}

/// Marks the endpoint if it is foreign, and returns whether it is.
pub(super) fn exclude_if_foreign(endpoint: &Endpoint, all: &[Arc<Endpoint>]) -> bool {
    let Some((own, since)) = endpoint.cluster() else { return false };
    let was_foreign = endpoint.health() == Health::Foreign;
    let outranks = |(id, seen)| id != own && (size(all, id), Reverse(seen)) > (size(all, own), Reverse(since));
    let mut rivals = all.iter().filter(|it| was_foreign || it.health() == Health::Serving);
    let Some(other) = rivals.find(|it| it.cluster().is_some_and(outranks)) else { return false };
    if !was_foreign {
        tracing::error!(
            endpoint = endpoint.name,
            other = other.name,
            "etcd endpoint belongs to another cluster than the others, and is not used"
        );
    }
    endpoint.set_health(Health::Foreign);
    true
}

/// Probes all endpoints until a majority agrees. The others get requests only after a later probe.
pub(super) async fn identify(all: &[Arc<Endpoint>]) {
    let mut probes: FuturesUnordered<_> = all.iter().map(|endpoint| probe::identify(endpoint)).collect();
    let is_agreed = || all.iter().filter_map(|it| it.cluster()).any(|(id, _)| 2 * size(all, id) > all.len());
    while !is_agreed() && probes.next().await.is_some() {}
    for endpoint in all {
        if !exclude_if_foreign(endpoint, all) && endpoint.cluster().is_none() {
            endpoint.failed();
        }
    }
}
