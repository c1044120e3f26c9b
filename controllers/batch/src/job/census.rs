//! Sorts a Job's pods by what they mean to it.

use std::collections::{HashMap, HashSet};

use fairlead_client::typed::Cached;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::Pod;

use super::Indexes;
use super::pods::{self, Failures};
use super::policy::has_action;

/// The state of a Job according to its status and its pods.
pub(super) struct Census<'a> {
    pub(super) job: &'a Job,
    pub(super) pods: &'a [Cached<Pod>],
    pub(super) active: Vec<&'a Cached<Pod>>,
    /// The UIDs in `status.uncountedTerminatedPods`.
    pub(super) recorded: HashSet<&'a str>,
    /// All successes, whether or not the status has them yet.
    pub(super) succeeded: i64,
    /// All failures that count against `backoffLimit`, whether or not the status has them yet.
    pub(super) failed: i64,
    pub(super) completed_indexes: Indexes,
    pub(super) failed_indexes: Indexes,
    /// With `backoffLimitPerIndex`: the last failed pod of each index that awaits a replacement. It keeps its finalizer until
    /// then, because nothing else stores the index's failure count.
    pub(super) predecessors: HashMap<i64, &'a Cached<Pod>>,
}

impl<'a> Census<'a> {
    pub(super) fn new(job: &'a Job, pods: &'a [Cached<Pod>]) -> Census<'a> {
        let status = job.status();
        let uncounted = status.uncounted_terminated_pods();
        let successes: Vec<&str> = uncounted.into_iter().flat_map(|each| each.succeeded()).collect();
        let failures: Vec<&str> = uncounted.into_iter().flat_map(|each| each.failed()).collect();
        let recorded: HashSet<&str> = successes.iter().chain(&failures).copied().collect();
        let unrecorded = pods.iter().filter(|pod| pods::is_tracked(pod) && !recorded.contains(pod.uid()));
        let unrecorded = unrecorded.filter(|pod| !pods::is_indexed(job) || pods::index(job, pod).is_some());
        let new_successes: Vec<_> = unrecorded.clone().filter(|pod| pods::has_succeeded(pod)).collect();
        let new_failures: Vec<_> = unrecorded.filter(|pod| pods::has_failed(job, pod)).collect();
        let counted_failures = new_failures.iter().filter(|pod| !has_action(job, pod, "Ignore")).count();
        let mut census = Census {
            job,
            pods,
            active: pods.iter().filter(|pod| pod.is_active()).collect(),
            recorded,
            succeeded: status.succeeded() + (successes.len() + new_successes.len()) as i64,
            failed: status.failed() + (failures.len() + counted_failures) as i64,
            completed_indexes: Indexes::default(),
            failed_indexes: Indexes::default(),
            predecessors: HashMap::new(),
        };
        if pods::is_indexed(job) {
            census.add_indexes(&new_successes, &new_failures);
        }
        census
    }

    fn add_indexes(&mut self, successes: &[&'a Cached<Pod>], failures: &[&'a Cached<Pod>]) {
        let job = self.job;
        let completions = job.spec().completions().unwrap_or(0);
        let failed = Indexes::parse(job.status().failed_indexes().unwrap_or(""), completions);
        let completed =
            successes.iter().filter_map(|pod| pods::index(job, pod)).filter(|index| !failed.contains(*index));
        self.completed_indexes = Indexes::parse(job.status().completed_indexes(), completions).with(completed);
        self.succeeded = self.completed_indexes.count();
        let Some(limit) = job.spec().backoff_limit_per_index() else { return };

        let open = failures.iter().filter_map(|pod| Some((pods::index(job, pod)?, *pod)));
        let open: Vec<_> = open.filter(|(index, _)| !self.completed_indexes.contains(*index)).collect();
        let fails_index = |pod: &Pod| {
            has_action(job, pod, "FailIndex")
                || (Failures::before(pod).counted >= limit && !has_action(job, pod, "Ignore"))
        };
        self.failed_indexes = failed.with(open.iter().filter(|(_, pod)| fails_index(pod)).map(|(index, _)| *index));

        let running: HashSet<i64> = self.active.iter().filter_map(|pod| pods::index(job, pod)).collect();
        let recency = |pod: &Pod| (Failures::before(pod).total(), pods::finish_time(pod));
        for (index, pod) in open {
            if !running.contains(&index) && !self.failed_indexes.contains(index) {
                let last = self.predecessors.entry(index).or_insert(pod);
                if recency(pod) > recency(last) {
                    *last = pod;
                }
            }
        }
    }

    pub(super) fn is_predecessor(&self, pod: &Pod) -> bool {
        let last = pods::index(self.job, pod).and_then(|index| self.predecessors.get(&index));
        last.is_some_and(|last| last.uid() == pod.uid())
    }
}
