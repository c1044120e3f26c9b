//! Counts a set's pods and chooses the ones to delete.

use std::cmp::Reverse;
use std::collections::HashMap;

use fairlead_client::typed::Cached;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::kinds::Replicated;
use crate::pods::{Health, Timer};

/// The most pods that one reconcile creates or deletes.
pub(super) const BURST: usize = 500;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The numbers in a set's status.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(super) replicas: i64,
    pub(super) fully_labeled: i64,
    pub(super) ready: i64,
    pub(super) available: i64,
    pub(super) terminating: i64,
}

/// The result of one pass over a set's pods.
pub(super) struct Census<'a> {
    pub(super) active: Vec<&'a Pod>,
    pub(super) counts: Counts,
}

impl<'a> Census<'a> {
    pub(super) fn of(set: &impl Replicated, pods: &'a [Cached<Pod>], timer: &mut Timer) -> Census<'a> {
        let (mut active, mut counts) = (Vec::with_capacity(pods.len()), Counts::default());
        let labels = set.template().map(|template| template.metadata().labels());
        let min_ready_seconds = set.min_ready_seconds();
        for pod in pods.iter().map(|pod| &**pod).filter(|pod| !pod.is_finished()) {
            if pod.is_terminating() {
                counts.terminating += i64::from(set.selects(pod));
                continue;
            }
            let health = timer.health(pod, min_ready_seconds);
            counts.replicas += 1;
            counts.fully_labeled += i64::from(labels.is_none_or(|labels| labels.is_subset_of(pod.metadata().labels())));
            counts.ready += i64::from(health >= Health::Ready);
            counts.available += i64::from(health == Health::Available);
            active.push(pod);
        }
        Census { active, counts }
    }
}

/// What is lost by deleting a pod. The fields are in order of importance, and the least pod goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Worth<'a> {
    is_scheduled: bool,
    phase: u8,
    is_ready: bool,
    deletion_cost: i32,
    pods_on_node: Reverse<usize>,
    time_ready: Option<u32>,
    /// Of regular containers, then of sidecars.
    restarts: Reverse<(i64, i64)>,
    age: Option<u32>,
    uid: &'a str,
}

/// The `count` pods to delete first. `related` are the pods whose spread over nodes is to be evened out.
pub(super) fn least_valuable<'a>(
    pods: &[&'a Pod],
    related: &[Cached<Pod>],
    count: usize,
    now: Instant,
) -> Vec<&'a Pod> {
    if count >= pods.len() {
        return pods.to_vec();
    }
    let mut on_node = HashMap::<&str, usize>::new();
    for pod in related.iter().filter(|pod| pod.is_active()) {
        *on_node.entry(pod.spec().node_name()).or_default() += 1;
    }
    // Times count by their order of magnitude, so that among similar pods the UID decides, which is random.
    let magnitude = |time: Option<Instant>| now.since(time?).as_nanos().checked_ilog2();
    let worth = |pod: &'a Pod| Worth {
        is_scheduled: !pod.spec().node_name().is_empty(),
        phase: match pod.status().phase() {
            "Running" => 2,
            "Unknown" => 1,
            _ => 0,
        },
        is_ready: pod.is_ready(),
        deletion_cost: pod.annotation(DELETION_COST).and_then(|cost| cost.parse().ok()).unwrap_or(0),
        pods_on_node: Reverse(on_node.get(pod.spec().node_name()).copied().unwrap_or(0)),
        time_ready: magnitude(pod.ready_since()),
        restarts: Reverse(most_restarts(pod)),
        age: magnitude(pod.creation_timestamp()),
        uid: pod.uid(),
    };
    let mut ranked: Vec<_> = pods.iter().map(|pod| (worth(pod), *pod)).collect();
    ranked.select_nth_unstable_by(count, |left, right| left.0.cmp(&right.0));
    ranked.into_iter().take(count).map(|(_, pod)| pod).collect()
}

fn most_restarts(pod: &Pod) -> (i64, i64) {
    let is_sidecar = |name| pod.spec().init_containers().iter().any(|each| each.is_sidecar() && each.name() == name);
    let regular = pod.status().container_statuses().iter().map(|each| each.restart_count());
    let sidecars = pod.status().init_container_statuses().iter().filter(|each| is_sidecar(each.name()));
    (regular.max().unwrap_or(0), sidecars.map(|each| each.restart_count()).max().unwrap_or(0))
}
