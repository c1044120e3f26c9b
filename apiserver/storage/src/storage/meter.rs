//! One resource's metrics of lists, decoding and its watch cache.
//!
//! Source: apiserver 1.37 `pkg/storage/metrics`, `pkg/storage/cacher/metrics`.

use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use prometheus::HistogramTimer;
use prometheus::local::LocalHistogram;

use crate::metrics::Reads;

/// Records for one resource.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Meter {
    families: Reads,
    resource: GroupResource,
}

/// The objects that one list has handled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ListCost {
    pub(crate) fetched: usize,
    pub(crate) evaluated: usize,
    pub(crate) returned: usize,
}

impl Meter {
    /// Its counters of errors start at zero, so that an alert on their rate sees the first one.
    #[must_use]
    pub fn new(families: &Reads, resource: &GroupResource) -> Meter {
        let meter = Meter { families: families.clone(), resource: resource.clone() };
        for errors in [&families.decode_errors, &families.load_errors] {
            errors.with_label_values(&meter.labels()).inc_by(0);
        }
        meter
    }

    fn labels(&self) -> [&str; 2] {
        [&self.resource.group, &self.resource.resource]
    }

    /// Counts a stored object that cannot be decoded.
    pub fn decode_failed(&self) {
        self.families.decode_errors.with_label_values(&self.labels()).inc();
    }

    pub(crate) fn listed_from_store(&self, cost: ListCost) {
        self.listed("etcd", "", cost);
    }

    /// Upstream counts no evaluations for a cache.
    pub(crate) fn listed_from_cache(&self, is_by_node: bool, fetched: usize, returned: usize) {
        let index = if is_by_node { "f:spec.nodeName" } else { "" };
        self.listed("watchcache", index, ListCost { fetched, evaluated: 0, returned });
    }

    fn listed(&self, storage: &str, index: &str, cost: ListCost) {
        let ([group, resource], families) = (self.labels(), &self.families);
        families.lists.with_label_values(&[group, resource, storage, index]).inc();
        families.fetched.with_label_values(&[group, resource, storage, index]).inc_by(cost.fetched as u64);
        families.evaluated.with_label_values(&[group, resource, storage]).inc_by(cost.evaluated as u64);
        families.returned.with_label_values(&[group, resource, storage]).inc_by(cost.returned as u64);
    }

    /// Measures a read's wait for the cache, until the timer is dropped.
    pub(crate) fn read_wait(&self) -> HistogramTimer {
        self.families.read_wait_seconds.with_label_values(&self.labels()).start_timer()
    }

    pub(crate) fn loaded(&self, took: Duration) {
        self.families.load_seconds.with_label_values(&self.labels()).observe(took.as_secs_f64());
    }

    pub(crate) fn load_failed(&self) {
        self.families.load_errors.with_label_values(&self.labels()).inc();
    }

    pub(crate) fn dispatch_stage(&self, stage: &str) -> LocalHistogram {
        let [group, resource] = self.labels();
        self.families.dispatch_seconds.with_label_values(&[group, resource, stage]).local()
    }
}
