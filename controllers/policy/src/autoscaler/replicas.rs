//! Turns one metric's values into a replica count. Values are in thousandths.

use std::ops::RangeInclusive;

use fairlead_client::typed::Cached;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::metrics::{Sample, Samples};
use crate::Settings;

const NO_PODS: &str = "no pods returned by selector while calculating replica count";

/// What each pod should use.
#[derive(Clone, Copy)]
pub(super) enum Goal<'a> {
    Average(i64),
    /// A percentage of what the pod, or one of its containers, requests.
    Utilization {
        percent: i64,
        resource: &'a str,
        container: Option<&'a str>,
    },
}

/// A count, and the current values that it follows from.
#[derive(Debug, PartialEq)]
pub(super) struct Estimate {
    pub(super) replicas: i64,
    pub(super) average: i64,
    pub(super) utilization: Option<i64>,
}

/// The scaled workload.
pub(super) struct Workload<'a> {
    pub(super) pods: &'a [Cached<Pod>],
    /// `spec.replicas` of its scale.
    pub(super) replicas: i64,
    /// `status.replicas` of its scale.
    pub(super) observed_replicas: i64,
    /// The ratios of usage to target that change nothing.
    pub(super) tolerated: RangeInclusive<f64>,
    pub(super) settings: &'a Settings,
    pub(super) now: Instant,
}

/// Sums over some pods.
#[derive(Clone, Copy, Default)]
struct Totals {
    pods: i64,
    usage: i64,
    requests: i64,
}

impl Totals {
    fn add(&mut self, pods: i64, usage: i64, requests: i64) {
        self.pods += pods;
        self.usage = self.usage.saturating_add(usage);
        self.requests = self.requests.saturating_add(requests);
    }

    /// The whole percentage of the requests, or the average.
    fn level(self, goal: Goal<'_>) -> i64 {
        match goal {
            Goal::Average(_) => self.usage / self.pods.max(1),
            Goal::Utilization { .. } => {
                (i128::from(self.usage) * 100 / i128::from(self.requests.max(1))).clamp(0, i32::MAX.into()) as i64
            }
        }
    }

    fn ratio(self, goal: Goal<'_>) -> f64 {
        let (Goal::Average(target) | Goal::Utilization { percent: target, .. }) = goal;
        self.level(goal) as f64 / target as f64
    }
}

fn round_up(replicas: f64) -> i64 {
    (replicas.ceil() as i64).clamp(0, i32::MAX.into())
}

fn request(pod: &Pod, goal: Goal<'_>) -> Result<i64, String> {
    let Goal::Utilization { resource, container, .. } = goal else { return Ok(0) };
    let spec = pod.spec();
    if container.is_none() && spec.resources().is_some_and(|whole| whole.requests().contains_key(resource)) {
        return Ok(spec.requests().get(resource).map_or(0, |amount| amount.milli_value()));
    }
    let running = spec.containers().iter().chain(spec.init_containers().iter().filter(|each| each.is_sidecar()));
    running.filter(|each| container.is_none_or(|name| name == each.name())).try_fold(0_i64, |sum, each| {
        let amount = each.resources().requests().get(resource);
        let missing = || format!("missing request for {resource} in container {} of Pod {}", each.name(), pod.name());
        Ok(sum.saturating_add(amount.ok_or_else(missing)?.milli_value()))
    })
}

impl Workload<'_> {
    /// For a metric that each pod has. Pods without a usable sample are assumed to oppose the change, so they only dampen it.
    pub(super) fn per_pod(&self, samples: &Samples, goal: Goal<'_>, is_cpu: bool) -> Result<Estimate, String> {
        if self.pods.is_empty() {
            return Err(NO_PODS.into());
        }
        let (mut measured, mut missing, mut starting) = (Totals::default(), Totals::default(), Totals::default());
        for pod in self.pods.iter().filter(|pod| !pod.is_terminating() && pod.status().phase() != "Failed") {
            let requested = request(pod, goal)?;
            match samples.get(pod.name()) {
                _ if pod.status().phase() == "Pending" => starting.add(1, 0, requested),
                None => missing.add(1, 0, requested),
                Some(sample) if is_cpu && self.is_warming_up(pod, sample) => starting.add(1, 0, requested),
                Some(sample) => measured.add(1, sample.value, requested),
            }
        }
        if measured.pods == 0 {
            return Err("did not receive metrics for targeted pods (pods might be unready)".into());
        }
        let utilization = matches!(goal, Goal::Utilization { .. }).then(|| measured.level(goal));
        if utilization.is_some() && measured.requests == 0 {
            return Err("no metrics returned matched known pods".into());
        }
        let (ratio, mut assumed) = (measured.ratio(goal), measured);
        if ratio > 1.0 {
            assumed.add(missing.pods + starting.pods, 0, missing.requests.saturating_add(starting.requests));
        } else if ratio < 1.0 {
            let busy = match goal {
                Goal::Average(target) => target.saturating_mul(missing.pods),
                Goal::Utilization { percent, .. } => missing.requests.saturating_mul(percent.max(100)) / 100,
            };
            assumed.add(missing.pods, busy, missing.requests);
        }
        let damped = assumed.ratio(goal);
        let wanted = round_up(damped * assumed.pods as f64);
        let replicas = if self.tolerated.contains(&damped) || (ratio > 1.0) != (damped > 1.0) {
            self.replicas
        } else if assumed.pods == measured.pods {
            wanted
        } else if damped > 1.0 {
            wanted.max(self.replicas)
        } else {
            wanted.min(self.replicas)
        };
        Ok(Estimate { replicas, average: measured.usage / measured.pods, utilization })
    }

    /// Whether a CPU sample may include the work of starting up.
    fn is_warming_up(&self, pod: &Pod, sample: &Sample) -> bool {
        let (Some(ready), Some(started)) = (pod.status().condition("Ready"), pod.status().start_time()) else {
            return true;
        };
        let (is_unready, changed) = (ready.status() == "False", ready.last_transition_time().unwrap_or(Instant::ZERO));
        if self.now < started.plus(self.settings.cpu_initialization_period) {
            is_unready || sample.time < changed.plus(sample.window)
        } else {
            is_unready && changed < started.plus(self.settings.initial_readiness_delay)
        }
    }

    /// For a single value that should equal `target`.
    pub(super) fn for_value(&self, value: i64, target: i64) -> Result<i64, String> {
        let ratio = value as f64 / target as f64;
        if self.replicas == 0 {
            return Ok(round_up(ratio));
        }
        if self.tolerated.contains(&ratio) {
            return Ok(self.replicas);
        }
        if self.pods.is_empty() {
            return Err(format!("unable to calculate ready pods: {NO_PODS}"));
        }
        let ready = self.pods.iter().filter(|pod| pod.status().phase() == "Running" && pod.is_ready());
        Ok(round_up(ratio * ready.count() as f64))
    }

    /// For a single value of which each replica should handle `target`.
    pub(super) fn for_share(&self, value: i64, target: i64) -> Estimate {
        let (needed, observed) = (value as f64 / target as f64, self.observed_replicas);
        let replicas = if self.tolerated.contains(&(needed / observed as f64)) { observed } else { round_up(needed) };
        Estimate { replicas, average: (value as f64 / observed.max(1) as f64).ceil() as i64, utilization: None }
    }
}
