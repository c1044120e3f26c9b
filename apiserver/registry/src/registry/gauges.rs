//! How far each cache is and what it takes, as gauges that are read when somebody scrapes them.
//!
//! Does not: count anything on the path of requests or changes.

use std::sync::Arc;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use super::Stores;
use crate::cacher::Stats;

const LABELS: [&str; 2] = ["group", "resource"];

/// A family: its name, what it tells, and where that is.
type Gauge = (&'static str, &'static str, fn(&Stats) -> u64);

const GAUGES: [Gauge; 6] = [
    ("fairlead_apiserver_cache_revision", "Store revision that the watch cache has reached.", |stats| {
        stats.revision.get()
    }),
    ("fairlead_apiserver_cache_objects", "Objects in the watch cache.", |stats| stats.objects as u64),
    ("fairlead_apiserver_cache_object_bytes", "Estimated size of the watch cache's objects, in bytes.", |stats| {
        stats.object_bytes as u64
    }),
    ("fairlead_apiserver_cache_history_events", "Events retained for resuming watches.", |stats| {
        stats.history_events as u64
    }),
    (
        "fairlead_apiserver_cache_history_bytes",
        "Upper bound of the memory that retained events hold, in bytes.",
        |stats| stats.history_bytes as u64,
    ),
    (
        "fairlead_apiserver_cache_watchers",
        "Watchers of the watch cache, excluding those that are catching up.",
        |stats| stats.watchers as u64,
    ),
];
const VIEWS: (&str, &str) = (
    "fairlead_apiserver_views_bytes",
    "Upper bound on the size of cached decoded and encoded forms of objects, across all resources, in bytes.",
);

fn family((name, help): (&str, &str), labels: &[&str]) -> IntGaugeVec {
    IntGaugeVec::new(Opts::new(name, help), labels).expect("these names are good ones")
}

/// The gauges of all caches that are open.
pub struct Gauges {
    stores: Arc<Stores>,
    /// Only to say what there will be.
    families: Vec<IntGaugeVec>,
}

impl Gauges {
    /// The gauges of these stores.
    pub fn new(stores: Arc<Stores>) -> Gauges {
        let of_caches = GAUGES.iter().map(|(name, help, _)| family((name, help), &LABELS));
        Gauges { stores, families: of_caches.chain([family(VIEWS, &[])]).collect() }
    }
}

impl Collector for Gauges {
    fn desc(&self) -> Vec<&Desc> {
        self.families.iter().flat_map(Collector::desc).collect()
    }

    /// Made anew each time, so that a resource that is gone is gone here, too.
    fn collect(&self) -> Vec<MetricFamily> {
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let caches = self.stores.caches().into_iter().map(|(resource, cacher)| (resource, cacher.stats()));
        let caches: Vec<_> = caches.collect();
        let of_caches = GAUGES.iter().map(|(name, help, of)| {
            let family = family((name, help), &LABELS);
            for (resource, stats) in &caches {
                family.with_label_values(&[&*resource.group, &*resource.resource]).set(number(of(stats)));
            }
            family
        });
        let views = family(VIEWS, &[]);
        views.with_label_values::<&str>(&[]).set(number(self.stores.views_bytes() as u64));
        of_caches.chain([views]).flat_map(|family| family.collect()).collect()
    }
}
