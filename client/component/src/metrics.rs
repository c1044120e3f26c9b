//! The metrics of clients, queues and elections, under upstream's names and labels.
//!
//! Source: component-base `metrics/prometheus/{workqueue,restclient}/metrics.go`, client-go `tools/leaderelection/metrics.go`.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::rest::Observer;
use fairlead_client::workqueue::{Load, Meter};
use fairlead_sync::Mutex;
use prometheus::{
    GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry,
};
use prometheus::{TextEncoder, exponential_buckets};

/// Tells how much there is to do in a queue.
type LoadOf = Box<dyn Fn() -> Load + Send + Sync>;

/// All families, and the registry that they are in.
pub struct Metrics {
    registry: Registry,
    queues: Mutex<Vec<(&'static str, LoadOf)>>,
    depth: IntGaugeVec,
    unfinished: GaugeVec,
    longest: GaugeVec,
    adds: IntCounterVec,
    retries: IntCounterVec,
    waited: HistogramVec,
    worked: HistogramVec,
    requests: IntCounterVec,
    request_time: HistogramVec,
    leader: IntGaugeVec,
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Metrics {
    /// New families in a registry of their own.
    ///
    /// # Errors
    /// When two have one name.
    pub fn new() -> Result<Metrics, prometheus::Error> {
        let registry = Registry::new();
        let queue_times = exponential_buckets(10e-9, 10.0, 12)?;
        let request_times = vec![0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0];
        let counter =
            |name, help, labels: &[&str]| registered(&registry, IntCounterVec::new(Opts::new(name, help), labels)?);
        let gauge = |name, help| registered(&registry, GaugeVec::new(Opts::new(name, help), &["name"])?);
        let int_gauge = |name, help| registered(&registry, IntGaugeVec::new(Opts::new(name, help), &["name"])?);
        let histogram = |name, help, labels: &[&str], buckets: &[f64]| {
            let options = HistogramOpts::new(name, help).buckets(buckets.to_vec());
            registered(&registry, HistogramVec::new(options, labels)?)
        };
        Ok(Metrics {
            depth: int_gauge("workqueue_depth", "Current depth of the work queue")?,
            unfinished: gauge("workqueue_unfinished_work_seconds", "Seconds spent on work that is still in progress")?,
            longest: gauge(
                "workqueue_longest_running_processor_seconds",
                "Seconds for which the longest-running worker has been running",
            )?,
            adds: counter("workqueue_adds_total", "Keys added to the work queue", &["name"])?,
            retries: counter("workqueue_retries_total", "Keys requeued after a failure", &["name"])?,
            waited: histogram(
                "workqueue_queue_duration_seconds",
                "Seconds a key waited in the work queue",
                &["name"],
                &queue_times,
            )?,
            worked: histogram(
                "workqueue_work_duration_seconds",
                "Seconds taken to process a key",
                &["name"],
                &queue_times,
            )?,
            requests: counter("rest_client_requests_total", "Requests to the API", &["code", "host", "method"])?,
            request_time: histogram(
                "rest_client_request_duration_seconds",
                "Seconds a request to the API took",
                &["host", "verb"],
                &request_times,
            )?,
            leader: int_gauge("leader_election_master_status", "1 while this replica is the leader")?,
            queues: Mutex::default(),
            registry,
        })
    }

    /// What a queue of that name is to tell; give it to [`fairlead_client::workqueue::Queue::new`].
    pub fn queue(&self, name: &'static str) -> Arc<dyn Meter> {
        Arc::new(QueueMeter {
            adds: self.adds.with_label_values(&[name]),
            retries: self.retries.with_label_values(&[name]),
            waited: self.waited.with_label_values(&[name]),
            worked: self.worked.with_label_values(&[name]),
        })
    }

    /// Where the load of that queue is to be asked for; replaces what was said before.
    pub fn watch_load(&self, name: &'static str, load: impl Fn() -> Load + Send + Sync + 'static) {
        let mut queues = self.queues.lock();
        queues.retain(|(each, _)| *each != name);
        queues.push((name, Box::new(load)));
    }

    /// The registry, for a component's own families.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Whether we lead.
    pub(crate) fn set_leading(&self, lease: &str, leading: bool) {
        self.leader.with_label_values(&[lease]).set(leading.into());
    }

    /// All families of now, in Prometheus' text form.
    ///
    /// # Errors
    /// When one cannot be written.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        for (name, load) in self.queues.lock().iter() {
            let load = load();
            self.depth.with_label_values(&[name]).set(i64::try_from(load.waiting).unwrap_or(i64::MAX));
            self.unfinished.with_label_values(&[name]).set(load.unfinished.as_secs_f64());
            self.longest.with_label_values(&[name]).set(load.longest.as_secs_f64());
        }
        let of_process = fairlead_client::events::dropped_metric() + &fairlead_client::cache::staleness_metric();
        Ok(TextEncoder::new().encode_to_string(&self.registry.gather())? + &of_process)
    }
}

/// Registers a family, and returns it.
pub fn registered<C: prometheus::core::Collector + Clone + 'static>(
    registry: &Registry,
    family: C,
) -> Result<C, prometheus::Error> {
    registry.register(Box::new(family.clone()))?;
    Ok(family)
}

struct QueueMeter {
    adds: IntCounter,
    retries: IntCounter,
    waited: Histogram,
    worked: Histogram,
}

impl fairlead_client::controller::QueueMetrics for Metrics {
    fn meter(&self, name: &'static str) -> Arc<dyn Meter> {
        self.queue(name)
    }

    fn observe_load(&self, name: &'static str, load: Box<dyn Fn() -> Load + Send + Sync>) {
        self.watch_load(name, load);
    }
}

impl Meter for QueueMeter {
    fn added(&self) {
        self.adds.inc();
    }

    fn taken(&self, waited: Duration) {
        self.waited.observe(waited.as_secs_f64());
    }

    fn done(&self, worked: Duration) {
        self.worked.observe(worked.as_secs_f64());
    }

    fn retried(&self) {
        self.retries.inc();
    }
}

impl Observer for Metrics {
    fn answered(&self, method: &http::Method, host: &str, code: &str, took: Duration) {
        self.requests.with_label_values(&[code, host, method.as_str()]).inc();
        self.request_time.with_label_values(&[host, method.as_str()]).observe(took.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_have_upstreams_names() {
        let metrics = Metrics::new().unwrap();
        metrics.queue("namespace").added();
        metrics.watch_load("namespace", || Load { waiting: 3, ..Load::default() });
        metrics.answered(&http::Method::GET, "a:1", "200", Duration::from_millis(1));
        metrics.set_leading("x", true);
        let text = metrics.text().unwrap();
        for line in [
            r#"workqueue_adds_total{name="namespace"} 1"#,
            r#"workqueue_depth{name="namespace"} 3"#,
            r#"rest_client_requests_total{code="200",host="a:1",method="GET"} 1"#,
            r#"leader_election_master_status{name="x"} 1"#,
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }
}
