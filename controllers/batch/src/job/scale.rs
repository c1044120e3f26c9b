//! Chooses the pods that a running Job creates and deletes.

use std::collections::HashSet;
use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_typed::Instant;
use fairlead_typed::core_v1::Pod;

use super::census::Census;
use super::pods::{self, Failures};
use super::{BATCH_MAX, backoff, policy, verdict};

fn wanted(census: &Census<'_>) -> usize {
    let spec = census.job.spec();
    let parallelism = spec.parallelism().unwrap_or(1);
    let wanted = match spec.completions() {
        _ if verdict::is_suspended(census.job) => 0,
        Some(completions) => parallelism.min(completions - census.succeeded),
        // In a work queue, one success means that the queue is empty; the other pods finish what they have.
        None if census.succeeded > 0 => census.active.len() as i64,
        None => parallelism,
    };
    usize::try_from(wanted).unwrap_or(0)
}

/// Active pods beyond the wanted number, and those with a duplicate or invalid index.
pub(super) fn surplus(census: &Census<'_>) -> Vec<Cached<Pod>> {
    let mut ranked = census.active.clone();
    ranked.sort_by_cached_key(|pod| pods::deletion_rank(pod));
    let (mut taken, mut room) = (HashSet::new(), wanted(census));
    let mut surplus = Vec::new();
    for pod in ranked.into_iter().rev() {
        let is_useful =
            !pods::is_indexed(census.job) || pods::index(census.job, pod).is_some_and(|at| taken.insert(at));
        if is_useful && room > 0 {
            room -= 1;
        } else {
            surplus.push(pod.clone());
        }
    }
    surplus.into_iter().rev().take(BATCH_MAX).collect()
}

/// The pods to create, and the time until a back-off that holds others back is over. `delay` is the Job's own back-off.
pub(super) fn shortfall(census: &Census<'_>, delay: Duration, now: Instant) -> (Vec<Pod>, Option<Duration>) {
    let job = census.job;
    let stopping = census.pods.iter().filter(|pod| pods::waits_for_termination(job) && pods::is_stopping(pod));
    let occupants: Vec<_> = census.active.iter().copied().chain(stopping).collect();
    let count = wanted(census).saturating_sub(occupants.len()).min(BATCH_MAX);
    if count > 0 && !delay.is_zero() && job.spec().backoff_limit_per_index().is_none() {
        return (Vec::new(), Some(delay));
    }
    if !pods::is_indexed(job) {
        return ((0..count).map(|_| pods::new_pod(job)).collect(), None);
    }
    let occupied = occupants.iter().filter_map(|pod| pods::index(job, pod));
    let taken = census.completed_indexes.union(&census.failed_indexes).with(occupied);
    let (mut created, mut waits) = (Vec::new(), Vec::new());
    for index in taken.missing(job.spec().completions().unwrap_or(0)).take(count) {
        let mut failures = Failures::default();
        if let Some(last) = census.predecessors.get(&index) {
            failures = Failures::before(last);
            if policy::has_action(job, last, "Ignore") {
                failures.ignored += 1;
            } else {
                failures.counted += 1;
            }
            let wait = backoff::remaining(failures.total(), pods::finish_time(last), now);
            if !wait.is_zero() {
                waits.push(wait);
                continue;
            }
        }
        created.push(pods::new_indexed_pod(job, index, failures));
    }
    (created, waits.into_iter().min())
}
