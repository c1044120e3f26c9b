//! Resource usage, sampled when it is requested: nothing runs while no client asks.

mod prometheus;
mod summary;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Error, label, v1};
use fairlead_sync::Mutex;
use fairlead_typed::core_v1::Pod;
use jiff::Timestamp;
use tokio::time::Instant;

use crate::host::container_status;
use crate::{Host, NodeUsage};

pub use prometheus::Exposition;
pub(crate) use prometheus::{RequestCounts, agent_metrics, health_metrics, resource_metrics};
pub(crate) use summary::summary;

/// The interval of a CPU rate, if an earlier request has left a sample that old.
const WINDOW: Duration = Duration::from_secs(10);
/// The shortest interval. A request without an earlier sample waits this long for a second one.
const WINDOW_MIN: Duration = Duration::from_millis(500);
/// Older samples do not show current usage.
const WINDOW_MAX: Duration = Duration::from_secs(60);
/// The node's key among container IDs.
const NODE: &str = "";

struct ContainerSample {
    id: String,
    name: String,
    started: Option<Timestamp>,
    time: Timestamp,
    cpu_nanos: u64,
    /// The rate, if the runtime reports one.
    nano_cores: Option<u64>,
    memory: v1::MemoryUsage,
    writable_layer: Option<v1::FilesystemUsage>,
}

impl ContainerSample {
    fn new(pod: &Pod, stats: v1::ContainerStats) -> Option<ContainerSample> {
        let (attributes, cpu) = (stats.attributes?, stats.cpu?);
        let name = attributes.metadata?.name;
        let started = container_status(pod, &name).and_then(|status| status.state().running()?.started_at());
        let time = Timestamp::from_nanosecond(cpu.timestamp.into()).ok().filter(|_| cpu.timestamp > 0);
        Some(ContainerSample {
            id: attributes.id,
            name,
            started: started.and_then(|started| Timestamp::from_second(started.seconds).ok()),
            time: time.unwrap_or_else(Timestamp::now),
            cpu_nanos: cpu.usage_core_nano_seconds?.value,
            nano_cores: cpu.usage_nano_cores.map(|rate| rate.value),
            memory: stats.memory.unwrap_or_default(),
            writable_layer: stats.writable_layer,
        })
    }

    fn working_set(&self) -> u64 {
        self.memory.working_set_bytes.map_or(0, |bytes| bytes.value)
    }
}

struct PodSample {
    pod: Arc<Pod>,
    containers: Vec<ContainerSample>,
}

impl PodSample {
    fn sum(&self, value: impl Fn(&ContainerSample) -> u64) -> u64 {
        self.containers.iter().map(value).fold(0, u64::saturating_add)
    }
}

struct Sample {
    time: Timestamp,
    node: NodeUsage,
    /// The pods that have running containers.
    pods: Result<Vec<PodSample>, Error>,
}

impl Sample {
    async fn take(host: &dyn Host) -> Sample {
        let node = host.node_usage().await;
        let time = Timestamp::now();
        Sample { time, node, pods: host.runtime().container_stats().await.map(|stats| by_pod(host.pods(), stats)) }
    }

    /// The CPU counters for which the runtime reports no rate.
    fn counters(&self) -> Counters {
        let containers =
            self.pods.iter().flatten().flat_map(|pod| &pod.containers).filter(|each| each.nano_cores.is_none());
        let containers = containers.map(|each| (each.id.clone(), (each.time, each.cpu_nanos)));
        containers.chain([(NODE.to_owned(), (self.time, self.node.cpu_usage_nanos))]).collect()
    }
}

fn by_pod(pods: Vec<Arc<Pod>>, stats: Vec<v1::ContainerStats>) -> Vec<PodSample> {
    let mut by_uid: HashMap<String, Vec<v1::ContainerStats>> = HashMap::new();
    for each in stats {
        if let Some(uid) = each.attributes.as_ref().and_then(|attributes| attributes.labels.get(label::POD_UID)) {
            by_uid.entry(uid.clone()).or_default().push(each);
        }
    }
    let samples = pods.into_iter().filter_map(|pod| {
        let stats = by_uid.remove(pod.uid())?;
        let mut containers: Vec<_> = stats.into_iter().filter_map(|stats| ContainerSample::new(&pod, stats)).collect();
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        containers.dedup_by(|a, b| a.name == b.name);
        (!containers.is_empty()).then_some(PodSample { pod, containers })
    });
    samples.collect()
}

type Counters = HashMap<String, (Timestamp, u64)>;

/// Recent CPU counters, oldest first, from which rates follow.
#[derive(Default)]
pub(crate) struct CpuHistory(Mutex<VecDeque<(Instant, Counters)>>);

impl CpuHistory {
    /// Records the counters, and returns the rates in nanocores of those that have an earlier value.
    fn rates(&self, counters: &Counters) -> HashMap<String, u64> {
        let mut history = self.0.lock();
        history.retain(|(at, _)| at.elapsed() <= WINDOW_MAX);
        while history.get(1).is_some_and(|(at, _)| at.elapsed() >= WINDOW) {
            history.pop_front();
        }
        let rates = counters.iter().filter_map(|(id, (time, total))| {
            let mut usable = history.iter().filter(|(at, _)| at.elapsed() >= WINDOW_MIN);
            let (before, used) = usable.find_map(|(_, earlier)| earlier.get(id))?;
            let seconds = time.duration_since(*before).as_secs_f64();
            let rate = if seconds > 0.0 { total.saturating_sub(*used) as f64 / seconds } else { 0.0 };
            Some((id.clone(), rate as u64))
        });
        let rates = rates.collect();
        let is_covered = |(at, last): &(Instant, Counters)| {
            at.elapsed() < WINDOW_MIN && counters.keys().all(|id| last.contains_key(id))
        };
        if !history.back().is_some_and(is_covered) {
            history.push_back((Instant::now(), counters.clone()));
        }
        rates
    }

    /// A sample with its rates.
    async fn measure(&self, host: &dyn Host) -> (Sample, HashMap<String, u64>) {
        let sample = Sample::take(host).await;
        let counters = sample.counters();
        let rates = self.rates(&counters);
        if rates.len() == counters.len() {
            return (sample, rates);
        }
        tokio::time::sleep(WINDOW_MIN).await;
        let sample = Sample::take(host).await;
        let rates = self.rates(&sample.counters());
        (sample, rates)
    }
}
