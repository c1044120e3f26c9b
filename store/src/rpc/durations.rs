//! etcd's latency histograms of requests. The series of successful ranges, the most frequent, need no label lookup.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus::{Histogram, HistogramVec};

use crate::base::metrics::Metrics;

/// Handles of the histograms. A series is created by its first observation.
pub(super) struct Durations {
    requests: HistogramVec,
    reads: HistogramVec,
    range_request_ok: OnceLock<Histogram>,
    read_ok: OnceLock<Histogram>,
}

impl Durations {
    pub(super) fn new(metrics: &Metrics) -> Durations {
        Durations {
            requests: metrics.server.request_duration_seconds.clone(),
            reads: metrics.server.range_duration_seconds.clone(),
            range_request_ok: OnceLock::new(),
            read_ok: OnceLock::new(),
        }
    }

    /// Observes a whole request in `etcd_server_request_duration_seconds`.
    pub(super) fn request(&self, method: &str, success: bool, took: Duration) {
        let series = || self.requests.with_label_values(&[method, label(success)]);
        if success && method == "Range" {
            self.range_request_ok.get_or_init(series).observe(took.as_secs_f64());
        } else {
            series().observe(took.as_secs_f64());
        }
    }

    /// Observes the read of a range in `etcd_server_range_duration_seconds`.
    pub(super) fn read(&self, success: bool, took: Duration) {
        let series = || self.reads.with_label_values(&[label(success)]);
        if success {
            self.read_ok.get_or_init(series).observe(took.as_secs_f64());
        } else {
            series().observe(took.as_secs_f64());
        }
    }
}

fn label(success: bool) -> &'static str {
    if success { "true" } else { "false" }
}
