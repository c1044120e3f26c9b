//! Compares a Job's pods with its spec whenever one is created, and its status with its pods whenever it changes.

use std::collections::{HashMap, HashSet};

use fairlead_plane_history::{Facts, Object, PodPhase};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, is_active, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-75",
    name: "job-bounded",
    statement: "A Job gets no more pods than its parallelism and remaining completions allow, one for each index, \
                and counts no pod twice.",
    check,
};

const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";

/// What has become of a Job's pods.
#[derive(Default)]
struct Tally<'a> {
    parallelism: u32,
    succeeded: HashSet<&'a str>,
    /// Successes that the controller has to count, by index or UID, with their positions.
    completed: HashMap<(Option<u32>, &'a str), usize>,
    failed_or_deleted: HashSet<&'a str>,
}

impl<'a> Tally<'a> {
    fn note(&mut self, object: &'a Object, is_removed: bool, pos: usize) {
        let Some(pod) = pod_facts(object) else { return };
        if pod.phase == PodPhase::Succeeded && self.succeeded.insert(&object.uid) {
            let is_tracked = object.deleted_at.is_none() && object.finalizers.iter().any(|it| it == TRACKING_FINALIZER);
            let name = if pod.completion_index.is_some() { "" } else { &object.uid };
            self.completed.extend(is_tracked.then_some(((pod.completion_index, name), pos)));
        }
        if pod.phase == PodPhase::Failed || is_removed || object.deleted_at.is_some() {
            self.failed_or_deleted.insert(&object.uid);
        }
    }
}

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut tallies = HashMap::<&str, Tally<'_>>::new();
        ObjectIndex::replay(epoch, |objects, version| {
            let object = version.object;
            if let Facts::Job(job) = &object.facts {
                let tally = tallies.entry(&object.uid).or_default();
                tally.parallelism = tally.parallelism.max(job.parallelism);
                // A Job that fails counts its active pods as failed.
                let failed = tally.failed_or_deleted.len() + objects.active_pods(object).len();
                if version.is_checked
                    && (job.succeeded as usize > tally.succeeded.len() || job.failed as usize > failed)
                {
                    let summary = format!(
                        "{} counts {} succeeded and {} failed pods, which is more than it had",
                        object.key, job.succeeded, job.failed
                    );
                    found.violation(version.pos, tally.completed.values().copied(), summary);
                }
            }
            let Some((owner, tally)) =
                objects.controller_of(object).and_then(|it| Some((it, tallies.get_mut(it.object.uid.as_str())?)))
            else {
                return;
            };
            tally.note(object, version.deleted, version.pos);
            let Facts::Job(job) = &owner.object.facts else { return };
            if !(version.is_checked && version.is_create() && is_active(object)) || run.is_by_user(version) {
                return;
            }
            found.case();
            let pods = objects.active_pods(owner.object);
            let index = |object| pod_facts(object).and_then(|pod| pod.completion_index);
            let problem = match () {
                () if pods.len() > tally.parallelism as usize => "more active pods than its parallelism",
                () if job.completions.is_some_and(|it| pods.len() + tally.completed.len() > it as usize) => {
                    "more pods than completions"
                }
                () if index(object).is_some()
                    && pods.iter().filter(|it| index(it.object) == index(object)).count() > 1 =>
                {
                    "two pods for one index"
                }
                () => return,
            };
            let causes = pods.iter().filter_map(|pod| epoch.back_from(pod).last()).map(|it| it.pos);
            found.violation(
                version.pos,
                causes.chain(tally.completed.values().copied()),
                format!("{} got {problem}", owner.object.key),
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Job;

    fn job(completions: u32, parallelism: u32, succeeded: u32) -> Object {
        object(
            "jobs",
            "j",
            Facts::Job(Job { completions: Some(completions), parallelism, succeeded, ..Job::default() }),
        )
    }

    fn worker(name: &str, phase: PodPhase) -> Object {
        pod(name).owned_by("j").with(|pod| pod.phase = phase).edit(|it| it.finalizers.push(TRACKING_FINALIZER.into()))
    }

    #[test]
    fn only_a_failed_pod_is_replaced() {
        for (completions, wrong) in [(1, PodPhase::Succeeded), (5, PodPhase::Running)] {
            detects(&GUARANTEE, |h, bad| {
                h.put(job(completions, 1, 0));
                h.put(worker("a", if bad { wrong } else { PodPhase::Failed }));
                h.put(worker("b", PodPhase::Pending));
            });
        }
    }

    #[test]
    fn index_has_one_pod() {
        detects(&GUARANTEE, |h, bad| {
            h.put(job(2, 2, 0));
            h.put(worker("a", PodPhase::Running).with(|pod| pod.completion_index = Some(0)));
            h.put(worker("b", PodPhase::Pending).with(|pod| pod.completion_index = Some(u32::from(!bad))));
        });
    }

    #[test]
    fn success_is_counted_once() {
        detects(&GUARANTEE, |h, bad| {
            h.put(job(2, 1, 0));
            h.put(worker("a", PodPhase::Pending));
            h.put(worker("a", PodPhase::Succeeded));
            h.put(job(2, 1, if bad { 2 } else { 1 }));
        });
    }
}
