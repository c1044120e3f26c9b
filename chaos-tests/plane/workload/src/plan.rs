//! Workloads as data, and their limits.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::Error;

const CLIENTS: RangeInclusive<u64> = 1..=256;
const PERIOD_MS: RangeInclusive<u64> = 10..=3_600_000;
const SIZE: RangeInclusive<u64> = 1..=200;

/// The most steps per second of all clients together.
const STEPS_MAX: f64 = 2_000.0;

/// A number of equal clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    /// What they do.
    pub kind: Kind,
    /// How many there are, at most 256 in all workloads together.
    pub clients: u32,
    /// The mean pause between two steps of a client, from 10 ms to an hour.
    pub period_ms: u64,
    /// From 1 to 200; each kind says what it means.
    pub size: u32,
}

/// What a client does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Creates, updates, patches, deletes and re-creates `size` ConfigMaps that all writers share.
    Writer,
    /// Lists those ConfigMaps with every kind of resource version, in pages of `size` at times.
    Lister,
    /// Watches them from every kind of starting point, each time for up to `size` periods, or until a first event.
    Watcher,
    /// Reads and writes a ConfigMap of its own, to show that a healthy client makes progress.
    Probe,
    /// Runs an informer, and records its callbacks and, once a period, its cache.
    Informer(Informing),
    /// Competes with the other clients of its workload for a Lease. The leader has `size` loops of fenced writes.
    Elector(Electing),
    /// Scales a ReplicaSet between 1 and `size` replicas, and deletes its pods.
    ReplicaSet,
    /// The same for a Deployment, with rollouts.
    Deployment,
    /// The same for a StatefulSet.
    StatefulSet,
    /// Rolls out a DaemonSet, and deletes its pods.
    DaemonSet,
    /// Keeps two Jobs of `size` completions running.
    Job,
    /// Creates up to `size` CronJobs whose first run is due at once, and deletes them.
    CronJob,
    /// Cordons a node and evicts its pods, and uncordons it at the next step.
    Drain,
    /// Marks a node as not ready, which its agent must undo.
    FlappingNode,
    /// Fills and deletes `size` namespaces, whose names are used again.
    Namespace,
    /// Keeps up to `size` Secrets that own ConfigMaps, some by forged references, and deletes them with each propagation policy.
    Garbage,
    /// Keeps `size` pods that each need 40 % of a node's CPU, and replaces those that are bound.
    Packing,
    /// Keeps `size` pods of low priority that each need 40 % of a node's memory, and adds some of high priority.
    Preemption,
}

/// The settings of an informer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Informing {
    /// What it follows.
    pub resource: Watched,
    /// Whether it selects by a label that the writers change.
    pub selects: bool,
    /// How its handler behaves.
    pub handler: Handler,
    /// Whether it starts again with an empty cache every `size` periods.
    pub restarts: bool,
}

/// What an informer follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Watched {
    /// The writers' ConfigMaps.
    #[default]
    ConfigMaps,
    /// The workloads' pods.
    Pods,
}

/// How an informer's handler behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Handler {
    /// It returns at once.
    #[default]
    Prompt,
    /// It takes 100 ms.
    Slow,
    /// It returns at once, and a second handler panics at its first update.
    Panicking,
}

/// The settings of an elector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Electing {
    /// The Lease's duration, at most 60 s.
    pub lease_seconds: u64,
    /// Less than the Lease's duration.
    pub renew_deadline_ms: u64,
    /// Less than the renew deadline.
    pub retry_period_ms: u64,
    /// The mean time after which a leader ends its term.
    pub term_ms: u64,
    /// How it may do so. With none, only faults end a term.
    pub endings: Vec<Ending>,
}

impl Default for Electing {
    fn default() -> Electing {
        let endings = vec![Ending::Stop, Ending::Crash, Ending::Pause];
        Electing { lease_seconds: 2, renew_deadline_ms: 1400, retry_period_ms: 300, term_ms: 1000, endings }
    }
}

/// How a leader ends its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// It stops writing, waits for its writes, releases the Lease, and restarts.
    Stop,
    /// It vanishes, and restarts.
    Crash,
    /// It does nothing for longer than the Lease lasts, and then goes on where it was.
    Pause,
}

impl Kind {
    /// The prefix of its clients' names, and the default period and size.
    fn row(&self) -> (&'static str, u64, u32) {
        match self {
            Kind::Writer => ("writer", 100, 8),
            Kind::Lister => ("lister", 300, 3),
            Kind::Watcher => ("watcher", 300, 10),
            Kind::Probe => ("probe", 250, 1),
            Kind::Informer(_) => ("informer", 1000, 4),
            Kind::Elector(_) => ("elector", 100, 2),
            Kind::ReplicaSet => ("replicaset", 1500, 5),
            Kind::Deployment => ("deployment", 4000, 4),
            Kind::StatefulSet => ("statefulset", 4000, 3),
            Kind::DaemonSet => ("daemonset", 6000, 1),
            Kind::Job => ("job", 2000, 3),
            Kind::CronJob => ("cronjob", 3000, 2),
            Kind::Drain => ("drain", 6000, 1),
            Kind::FlappingNode => ("flappingnode", 5000, 1),
            Kind::Namespace => ("namespace", 6000, 2),
            Kind::Garbage => ("garbage", 1500, 3),
            Kind::Packing => ("packing", 1000, 8),
            Kind::Preemption => ("preemption", 2000, 6),
        }
    }
}

impl Workload {
    /// One client, or three electors, with the kind's default period and size.
    pub fn new(kind: Kind) -> Workload {
        let (_, period_ms, size) = kind.row();
        Workload { clients: if matches!(kind, Kind::Elector(_)) { 3 } else { 1 }, kind, period_ms, size }
    }

    /// The same with another number of clients.
    #[must_use]
    pub fn clients(self, clients: u32) -> Workload {
        Workload { clients, ..self }
    }

    /// The same with another period.
    #[must_use]
    pub fn period_ms(self, period_ms: u64) -> Workload {
        Workload { period_ms, ..self }
    }

    /// The same with another size.
    #[must_use]
    pub fn size(self, size: u32) -> Workload {
        Workload { size, ..self }
    }

    /// Checks workloads against the limits, among them 2,000 steps per second in all.
    ///
    /// # Errors
    /// Names the first value that is out of its range.
    pub fn check(all: &[Workload]) -> Result<(), Error> {
        let mut steps = 0.0;
        for Workload { kind, clients, period_ms, size } in all {
            let name = kind.row().0;
            within(name, "clients", (*clients).into(), CLIENTS)?;
            within(name, "period_ms", *period_ms, PERIOD_MS)?;
            within(name, "size", (*size).into(), SIZE)?;
            let mut loops = *clients;
            if let Kind::Elector(electing) = kind {
                within(name, "lease_seconds", electing.lease_seconds, 1..=60)?;
                within(name, "renew_deadline_ms", electing.renew_deadline_ms, 11..=electing.lease_seconds * 1000 - 1)?;
                within(name, "retry_period_ms", electing.retry_period_ms, 10..=electing.renew_deadline_ms - 1)?;
                within(name, "term_ms", electing.term_ms, PERIOD_MS)?;
                loops = *size;
            }
            steps += f64::from(loops) * 1000.0 / *period_ms as f64;
        }
        within("all workloads", "clients", all.iter().map(|each| u64::from(each.clients)).sum(), 0..=*CLIENTS.end())?;
        within("all workloads", "steps per second", steps.ceil() as u64, 0..=STEPS_MAX as u64)
    }
}

fn within(name: &str, field: &str, value: u64, range: RangeInclusive<u64>) -> Result<(), Error> {
    match range.contains(&value) {
        true => Ok(()),
        false => {
            Err(Error::Invalid(format!("{name}: {field} is {value}, not from {} to {}", range.start(), range.end())))
        }
    }
}

/// Each client's name, with the index of its workload.
pub(crate) fn clients(all: &[Workload]) -> Vec<(String, usize)> {
    let (mut counts, mut clients) = (BTreeMap::<&str, u32>::new(), Vec::new());
    for (index, workload) in all.iter().enumerate() {
        let prefix = workload.kind.row().0;
        let count = counts.entry(prefix).or_default();
        for _ in 0..u64::from(workload.clients).min(*CLIENTS.end()) {
            *count += 1;
            clients.push((format!("{prefix}-{count}"), index));
        }
    }
    clients
}

/// The names of the clients: the kind in lower case and a number, as in `writer-1`.
pub fn client_names(all: &[Workload]) -> Vec<String> {
    clients(all).into_iter().map(|(name, _)| name).collect()
}
