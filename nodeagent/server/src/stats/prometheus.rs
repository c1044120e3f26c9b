//! `/metrics/resource`, which metrics-server scrapes, and `/metrics`.

use std::collections::BTreeMap;

use fairlead_sync::Mutex;
use jiff::Timestamp;

use super::{ContainerSample, Sample};
use crate::{Host, Shared};

/// The name, type and help of each family of `/metrics/resource`.
const FAMILIES: [(&str, &str, &str); 8] = [
    ("container_cpu_usage_seconds_total", "counter", "CPU time used by the container, in core-seconds"),
    ("container_memory_working_set_bytes", "gauge", "Working set of the container, in bytes"),
    ("container_start_time_seconds", "gauge", "Start time of the container, in Unix seconds"),
    ("node_cpu_usage_seconds_total", "counter", "CPU time used by the node, in core-seconds"),
    ("node_memory_working_set_bytes", "gauge", "Working set of the node, in bytes"),
    ("pod_cpu_usage_seconds_total", "counter", "CPU time used by the pod's running containers, in core-seconds"),
    ("pod_memory_working_set_bytes", "gauge", "Working set of the pod's running containers, in bytes"),
    ("resource_scrape_error", "gauge", "1 if the usage of containers could not be read, else 0"),
];

fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

/// `series` are the lines of the family without its name.
fn family(name: &str, kind: &str, help: &str, series: impl IntoIterator<Item = String>) -> String {
    let lines: Vec<String> = series.into_iter().map(|series| format!("{name}{series}\n")).collect();
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{}", lines.concat())
}

/// The values of one scrape. It displays in Prometheus' text format.
#[derive(Debug, Default)]
pub struct Exposition(BTreeMap<&'static str, (&'static str, BTreeMap<String, f64>)>);

impl Exposition {
    /// Sets a series of a gauge or, if the name ends in `_total`, of a counter.
    pub fn set(&mut self, name: &'static str, help: &'static str, pairs: &[(&str, &str)], value: f64) {
        let labels = if pairs.is_empty() { String::new() } else { labels(pairs) };
        self.0.entry(name).or_insert((help, BTreeMap::new())).1.insert(labels, value);
    }
}

impl std::fmt::Display for Exposition {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|(name, (help, series))| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            formatter.write_str(&family(
                name,
                kind,
                help,
                series.iter().map(|(labels, value)| format!("{labels} {value}")),
            ))
        })
    }
}

pub(crate) fn health_metrics(host: &dyn Host) -> String {
    let checks = [("ping", true), ("syncloop", host.health().is_ok())];
    let series =
        checks.map(|(name, passes)| format!("{} {}", labels(&[("name", name), ("type", "healthz")]), u8::from(passes)));
    family("kubernetes_healthcheck", "gauge", "1 if the health check passes, else 0", series)
}

fn point(labels: &str, value: f64, time: Timestamp) -> String {
    format!("{labels} {value} {}", time.as_millisecond())
}

pub(crate) async fn resource_metrics(host: &dyn Host) -> String {
    let Sample { time, node, pods } = Sample::take(host).await;
    let seconds = |nanos: u64| nanos as f64 / 1e9;
    let [mut cpu, mut memory, mut started, mut pod_cpu, mut pod_memory] = <[Vec<String>; 5]>::default();
    for sample in pods.iter().flatten() {
        let (namespace, name) = (("namespace", sample.pod.namespace()), ("pod", sample.pod.name()));
        for container in &sample.containers {
            let labels = labels(&[("container", &container.name), namespace, name]);
            cpu.push(point(&labels, seconds(container.cpu_nanos), container.time));
            memory.push(point(&labels, container.working_set() as f64, container.time));
            started.extend(container.started.map(|at| format!("{labels} {}", at.as_second())));
        }
        let labels = labels(&[namespace, name]);
        pod_cpu.push(point(&labels, seconds(sample.sum(|each| each.cpu_nanos)), time));
        pod_memory.push(point(&labels, sample.sum(ContainerSample::working_set) as f64, time));
    }
    let node_cpu = vec![point("", seconds(node.cpu_usage_nanos), time)];
    let node_memory = vec![point("", node.memory_working_set_bytes as f64, time)];
    let error = vec![format!(" {}", u8::from(pods.is_err()))];
    let series = [cpu, memory, started, node_cpu, node_memory, pod_cpu, pod_memory, error];
    FAMILIES.into_iter().zip(series).map(|((name, kind, help), series)| family(name, kind, help, series)).collect()
}

/// Authorized requests, by the first segment of their path.
#[derive(Default)]
pub(crate) struct RequestCounts(Mutex<BTreeMap<&'static str, u64>>);

impl RequestCounts {
    pub(crate) fn count(&self, root: &'static str) {
        *self.0.lock().entry(root).or_default() += 1;
    }
}

pub(crate) fn agent_metrics(shared: &Shared) -> String {
    let counts = shared.requests.0.lock().clone();
    let requests = counts.into_iter().map(|(root, count)| format!("{} {count}", labels(&[("path", root)]))).collect();
    let running = shared.host.pods().iter().filter(|pod| pod.status().phase() == "Running").count();
    let name = format!("{} 1", labels(&[("node", &shared.host.node_name())]));
    let mut text = shared.host.metrics();
    for (name, kind, help, series) in [
        ("kubelet_http_requests_total", "counter", "Authorized requests to this port", requests),
        ("kubelet_node_name", "gauge", "The node's name, as a label", vec![name]),
        ("kubelet_running_pods", "gauge", "Pods in the phase Running", vec![format!(" {running}")]),
    ] {
        // The host's own version of a family is the better informed one.
        if !text.contains(&format!("# TYPE {name} ")) {
            text += &family(name, kind, help, series);
        }
    }
    text
}
