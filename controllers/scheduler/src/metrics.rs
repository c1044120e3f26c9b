//! The scheduler's metrics, under upstream's names and labels.

use std::time::Duration;

use fairlead_component::registered;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry, exponential_buckets,
};

use crate::state::State;

#[derive(Debug)]
pub(crate) struct Metrics {
    attempts: IntCounterVec,
    attempt_time: HistogramVec,
    pub(crate) algorithm_time: Histogram,
    pod_time: HistogramVec,
    pod_attempts: Histogram,
    pub(crate) preemptions: IntCounter,
    pub(crate) victims: Histogram,
    incoming: IntCounterVec,
    pending: IntGaugeVec,
    cache: IntGaugeVec,
}

impl Metrics {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Metrics> {
        let opts = |name: &str, help: &str| Opts::new(name, help).subsystem("scheduler");
        let counter = |name, help, labels: &[&str]| registered(registry, IntCounterVec::new(opts(name, help), labels)?);
        let gauge = |name, help, label: &str| registered(registry, IntGaugeVec::new(opts(name, help), &[label])?);
        let histograms = |name, help, labels: &[&str], first, count| {
            let options = HistogramOpts::from(opts(name, help)).buckets(exponential_buckets(first, 2.0, count)?);
            registered(registry, HistogramVec::new(options, labels)?)
        };
        let histogram = |name, help, first, count| {
            let options = HistogramOpts::from(opts(name, help)).buckets(exponential_buckets(first, 2.0, count)?);
            registered(registry, Histogram::with_opts(options)?)
        };
        let by_result = ["profile", "result"];
        Ok(Metrics {
            attempts: counter("schedule_attempts_total", "Attempts to schedule a pod", &by_result)?,
            attempt_time: histograms(
                "scheduling_attempt_duration_seconds",
                "Seconds per scheduling attempt, including binding",
                &by_result,
                0.001,
                15,
            )?,
            algorithm_time: histogram("scheduling_algorithm_duration_seconds", "Seconds to choose a node", 0.001, 15)?,
            pod_time: histograms(
                "pod_scheduling_sli_duration_seconds",
                "Seconds from a pod's first attempt to its binding",
                &["attempts"],
                0.01,
                20,
            )?,
            pod_attempts: histogram("pod_scheduling_attempts", "Attempts until a pod was bound", 1.0, 5)?,
            preemptions: registered(
                registry,
                IntCounter::with_opts(opts("preemption_attempts_total", "Preemption attempts"))?,
            )?,
            victims: histogram("preemption_victims", "Victims of a preemption", 1.0, 7)?,
            incoming: counter(
                "queue_incoming_pods_total",
                "Pods added to a scheduling queue, by event",
                &["event", "queue"],
            )?,
            pending: gauge("pending_pods", "Pods in each queue", "queue")?,
            cache: gauge("cache_size", "Nodes, pods and assumed pods in the cache", "type")?,
        })
    }

    pub(crate) fn attempt(&self, profile: &str, result: &str, took: Duration) {
        self.attempts.with_label_values(&[profile, result]).inc();
        self.attempt_time.with_label_values(&[profile, result]).observe(took.as_secs_f64());
    }

    pub(crate) fn bound(&self, attempts: u32, took: Duration) {
        let label = if attempts < 15 { attempts.to_string() } else { "15+".to_owned() };
        self.pod_time.with_label_values(&[label.as_str()]).observe(took.as_secs_f64());
        self.pod_attempts.observe(attempts.into());
    }

    pub(crate) fn incoming(&self, event: &str, pods: usize) {
        if pods > 0 {
            self.incoming.with_label_values(&[event, "active"]).inc_by(pods as u64);
        }
    }

    pub(crate) fn observe(&self, state: &State) {
        for (queue, length) in state.queue.lengths() {
            self.pending.with_label_values(&[queue]).set(length as i64);
        }
        let (nodes, pods) = (state.snapshot.node_count(), state.snapshot.pod_keys().len());
        for (kind, size) in [("nodes", nodes), ("pods", pods), ("assumed_pods", state.queue.assumed())] {
            self.cache.with_label_values(&[kind]).set(size as i64);
        }
    }

    /// A replica that does not lead has no queue and no cache.
    pub(crate) fn clear_gauges(&self) {
        self.pending.reset();
        self.cache.reset();
    }
}
