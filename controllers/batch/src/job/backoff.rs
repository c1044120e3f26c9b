//! The delay before a failed pod is replaced.

use std::collections::HashSet;
use std::time::Duration;

use fairlead_client::typed::Cached;
use fairlead_typed::batch_v1::Job;
use fairlead_typed::core_v1::Pod;
use fairlead_typed::{Instant, InstantExt as _, Kind as _};

use super::pods::{finish_time, has_failed, has_succeeded, is_tracked};

const FIRST_SECONDS: i64 = 10;
const MAX_SECONDS: i64 = 600;

/// What is left of the delay after so many failures in a row.
pub(super) fn remaining(failures: i64, last_failure: Instant, now: Instant) -> Duration {
    if failures <= 0 {
        return Duration::ZERO;
    }
    last_failure.plus_seconds((FIRST_SECONDS << (failures - 1).min(10)).min(MAX_SECONDS)).since(now)
}

/// A Job's failures since its last success. Kept in memory because failed pods may be deleted; after a restart it is rebuilt
/// from the pods that still exist.
#[derive(Debug, Default)]
pub(super) struct Streak {
    job_uid: String,
    failures: i64,
    last_failure: Option<Instant>,
    /// The UIDs of existing pods that are accounted for.
    seen: HashSet<String>,
}

impl Streak {
    /// Accounts for pods that have finished since the last call, and returns the remaining delay.
    pub(super) fn observe(&mut self, job: &Job, pods: &[Cached<Pod>], now: Instant) -> Duration {
        if self.job_uid != job.uid() {
            *self = Streak { job_uid: job.uid().to_owned(), ..Streak::default() };
        }
        // A terminating pod without the finalizer was either seen before or deleted by the controller itself.
        let finished: Vec<_> = pods
            .iter()
            .filter(|pod| (has_succeeded(pod) || has_failed(job, pod)) && (is_tracked(pod) || !pod.is_terminating()))
            .collect();
        let unseen = finished.iter().filter(|pod| !self.seen.contains(pod.uid()));
        let mut outcomes: Vec<_> = unseen.map(|pod| (finish_time(pod), has_succeeded(pod))).collect();
        outcomes.sort_unstable();
        for (time, is_success) in &outcomes {
            self.failures = if *is_success { 0 } else { self.failures + 1 };
            self.last_failure = (!is_success).then_some(*time);
        }
        if !outcomes.is_empty() {
            self.seen = finished.iter().map(|pod| pod.uid().to_owned()).collect();
        }
        self.last_failure.map_or(Duration::ZERO, |last| remaining(self.failures, last, now))
    }
}
