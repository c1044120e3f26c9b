//! `/metrics`: what has been counted, and what is looked up only then.
//!
//! Promises: an answer within a second or so, also when the store is away.
//! Source: apiserver `pkg/storage/etcd3/metrics/metrics.go` (`monitorCollector`), `pkg/storage/cacher/metrics/metrics.go`,
//! kube-aggregator `pkg/controllers/status/metrics`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_api::gvk::GroupResource;
use fairlead_apiserver_base::metrics::Found;
use fairlead_etcd_client::Client;
use futures::future::join_all;
use http::Response;
use prometheus::{GaugeVec, Opts, Registry};
use tokio::time::timeout;

use super::show;
use crate::aggregator;
use crate::cacher::Stats;
use crate::objects::Objects as _;
use crate::registry::Stores;

/// How long the store may take to tell of itself.
const STORE_MAX: Duration = Duration::from_secs(1);
/// The only store: upstream may have several.
const STORE: &str = "etcd-0";

/// Everything that `/metrics` shows.
#[derive(Debug)]
pub(crate) struct Scrape {
    /// What has been counted.
    pub registry: Registry,
    /// Whose objects and caches are told of.
    pub stores: Arc<Stores>,
    /// Whose size is told; `None` for nobody's.
    pub client: Option<Client>,
}

impl Scrape {
    /// The answer.
    pub(crate) async fn show(&self) -> Response<Body> {
        let mut families = self.registry.gather();
        match self.look().await {
            Ok(found) => families.extend(found.gather()),
            Err(error) => {
                tracing::error!(%error, "failed to collect watch cache and APIService metrics; omitting them")
            }
        }
        show(&families)
    }

    async fn look(&self) -> Result<Registry, prometheus::Error> {
        let registry = Registry::new();
        let (found, services) = (Found::register(&registry)?, aggregator::SERVICES);
        let (services, bytes, ()) = tokio::join!(
            timeout(STORE_MAX, self.stores.list(&services, "")),
            self.store_bytes(),
            self.tell_all(&found)
        );
        for service in services.ok().and_then(Result::ok).unwrap_or_default() {
            let is_away = !aggregator::is_available(&service);
            found.unavailable.with_label_values(&[service.name()]).set(is_away.into());
        }
        let help = "Seconds since a watch cache was last known to be current.";
        let staleness =
            GaugeVec::new(Opts::new("fairlead_watch_cache_staleness_seconds", help), &["group", "resource"])?;
        for (resource, cache) in self.stores.caches() {
            staleness.with_label_values(&[&*resource.group, &*resource.resource]).set(cache.staleness().as_secs_f64());
        }
        registry.register(Box::new(staleness))?;
        if let Some(bytes) = bytes {
            found.store_bytes.with_label_values(&[STORE]).set(bytes);
        }
        Ok(registry)
    }

    async fn store_bytes(&self) -> Option<i64> {
        let status = timeout(STORE_MAX, self.client.as_ref()?.status()).await;
        status.ok()?.ok().map(|status| status.db_size)
    }

    /// Tells of each resource that somebody has asked for.
    async fn tell_all(&self, found: &Found) {
        let told = self.stores.all().into_iter().map(|(resource, store, stats)| async move {
            match &stats {
                Some(stats) => tell(found, &resource, stats),
                // What has no cache is counted by the store itself.
                None => {
                    let count = timeout(STORE_MAX, store.count()).await.ok().and_then(Result::ok);
                    tell_count(found, &resource, count.map_or(-1, to_gauge));
                }
            }
        });
        join_all(told).await;
    }
}

fn to_gauge(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn tell_count(found: &Found, resource: &GroupResource, count: i64) {
    found.objects_by_name.with_label_values(&[resource.to_string()]).set(count);
    found.objects.with_label_values(&[&*resource.group, &*resource.resource]).set(count);
}

/// Tells of a cache.
fn tell(found: &Found, resource: &GroupResource, stats: &Stats) {
    let (name, done) = ([&*resource.group, &*resource.resource], &stats.done);
    tell_count(found, resource, to_gauge(stats.objects));
    for (gauge, value) in [
        (&found.object_bytes, to_gauge(stats.object_bytes)),
        (&found.revision, stats.revision.to_wire()),
        (&found.capacity, to_gauge(stats.history_events_max)),
    ] {
        gauge.with_label_values(&name).set(value);
    }
    for (counter, value) in [
        (&found.fills, stats.lists as u64),
        (&found.received, done.received),
        (&found.dispatched, done.dispatched),
        (&found.initial, done.initial),
        (&found.closed, done.closed),
        (&found.returned, done.returned),
    ] {
        counter.with_label_values(&name).inc_by(value);
    }
    // There is one way to look through a cache, which upstream calls by no name.
    let by_index = [name[0], name[1], ""];
    found.lists.with_label_values(&by_index).inc_by(done.lists);
    found.examined.with_label_values(&by_index).inc_by(done.examined);
    found.consistent.with_label_values(&[name[0], name[1], "true", "false"]).inc_by(done.consistent);
    found.consistent.with_label_values(&[name[0], name[1], "false", "true"]).inc_by(done.behind);
}
