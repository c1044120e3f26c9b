//! Tracks how long each workload, namespace and bound pod differs from what it should be.
//!
//! A workload that waits for its pods to become ready has nothing left for its controller to do.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Facts, Key, Object, PodPhase, ReplicaStatus, Role};

use super::orphans_are_collected::is_orphan;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Waits, is_active, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-70",
    name: "workloads-converge",
    statement: "Without faults or changes to its spec, every workload reaches its desired state, every bound pod \
                starts and every deleted namespace disappears within the convergence time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    if !run.has_role(Role::Controller) {
        return;
    }
    for epoch in &run.epochs {
        let mut waits = Waits::new(run, epoch);
        ObjectIndex::replay(epoch, |object_index, version| {
            let owners =
                version.old.into_iter().chain([version.object]).filter_map(|it| object_index.controller_of(it));
            for subject in owners.chain([version]) {
                let dependents: Vec<_> = object_index.dependents(subject.object).map(|it| it.object).collect();
                let has_agent =
                    pod_facts(subject.object).is_none_or(|pod| run.processes.contains_key(pod.node.as_str()));
                let problem = problem(subject.object, &dependents).filter(|_| !subject.deleted && has_agent);
                waits.set(subject, problem, version, found);
            }
        });
        waits.finish(found);
    }
}

/// What controllers and node agents have yet to do in a state of the store. A run may end once this is empty.
pub fn unconverged(objects: &BTreeMap<Key, Object>) -> Vec<String> {
    let mut dependents: HashMap<&str, Vec<&Object>> =
        objects.values().map(|it| (it.uid.as_str(), Vec::new())).collect();
    for (object, owner) in objects.values().flat_map(|object| object.owners.iter().map(move |owner| (object, owner))) {
        dependents.get_mut(owner.uid.as_str()).into_iter().for_each(|all| all.push(object));
    }
    let problems = objects.values().filter_map(|object| {
        let orphan = is_orphan(object, |uid| !dependents.contains_key(uid)).then_some("has no owner left");
        let problem = orphan.or_else(|| problem(object, dependents.get(object.uid.as_str())?))?;
        Some(format!("{} {problem}", object.key))
    });
    problems.collect()
}

fn problem(object: &Object, dependents: &[&Object]) -> Option<&'static str> {
    if object.deleted_at.is_some() {
        return (object.key.resource == "namespaces").then_some("is still terminating");
    }
    let is_ready = |pod: &Object| is_active(pod) && pod_facts(pod).is_some_and(|pod| pod.ready);
    let pods = || dependents.iter().filter(|it| pod_facts(it).is_some_and(|pod| !pod.phase.is_terminal()));
    let active = pods().filter(|it| is_active(it)).count();
    let ready = pods().filter(|it| is_ready(it)).count();
    let is_waiting = pods().count() > ready;
    let compare = |status: ReplicaStatus, wanted: u32, may_wait: bool| match () {
        () if status.observed_generation < object.generation => Some("has a spec that its controller has not seen"),
        () if may_wait && is_waiting => None,
        () if active < wanted as usize => Some("has too few pods"),
        () if active > wanted as usize => Some("has too many pods"),
        () if (status.replicas, status.ready as usize) != (wanted, ready) => {
            Some("has a status that differs from its pods")
        }
        () => None,
    };
    match &object.facts {
        Facts::ReplicaSet(it) => compare(it.status, it.replicas, false),
        Facts::StatefulSet(it) => compare(it.status, it.replicas, true),
        Facts::DaemonSet(it) => compare(it.status, it.desired, true),
        Facts::Deployment(it) if it.status.observed_generation < object.generation => compare(it.status, 0, false),
        Facts::Deployment(it) => {
            let is_waiting = dependents
                .iter()
                .any(|set| matches!(&set.facts, Facts::ReplicaSet(set) if set.status.ready != set.replicas));
            let is_done = (it.status.replicas, it.status.updated) == (it.replicas, it.replicas);
            (!is_done && !is_waiting && !it.paused).then_some("has not finished its rollout")
        }
        // After a failure, a Job backs off for minutes.
        Facts::Job(it) => {
            (it.finished.is_none() && !it.suspended && it.failed == 0 && it.parallelism > 0 && pods().count() == 0)
                .then_some("is unfinished and has no pods")
        }
        Facts::Pod(pod) => {
            (pod.phase == PodPhase::Pending && !pod.node.is_empty()).then_some("is bound and has not started")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;
    use crate::script::*;
    use fairlead_plane_history::{Deployment, Job, Phase};

    fn set(replicas: u32, has: u32) -> Object {
        replica_set("rs", replicas, ReplicaStatus { replicas: has, ..ReplicaStatus::default() })
    }

    #[test]
    fn replica_set_gets_its_pods_once_faults_end() {
        detects(&GUARANTEE, |h, bad| {
            h.put(set(1, 0));
            h.outage(60_000);
            h.wait(if bad { 31_000 } else { 29_000 });
            h.put(pod("a").owned_by("rs"));
            h.put(set(1, 1));
        });
    }

    #[test]
    fn rollout_may_wait_for_readiness_only() {
        detects(&GUARANTEE, |h, bad| {
            let status = ReplicaStatus { replicas: 2, updated: 1, ..ReplicaStatus::default() };
            h.put(object(
                "deployments",
                "d",
                Facts::Deployment(Deployment { replicas: 1, status, ..Deployment::default() }),
            ));
            h.put(set(0, 0).owned_by("d"));
            if !bad {
                h.put(pod("a").owned_by("rs"));
                h.put(set(1, 1).owned_by("d"));
            }
            h.wait(31_000);
        });
    }

    #[test]
    fn job_pod_and_namespace_make_progress() {
        let job = object("jobs", "j", Facts::Job(Job { parallelism: 1, ..Job::default() }));
        for stuck in [job, pod("a").on("n1"), object("namespaces", "ns", Facts::None).terminating()] {
            detects(&GUARANTEE, |h, bad| {
                h.put(stuck.clone());
                h.wait(if bad { 31_000 } else { 10 });
                h.remove(stuck.clone());
            });
        }
    }

    #[test]
    fn run_that_ends_too_early_is_inconclusive() {
        let result = checked(&GUARANTEE, |h| {
            h.put(set(1, 0));
            h.record(Phase::Healed);
        });
        assert_eq!(result.status, Status::Inconclusive);
    }

    #[test]
    fn unconverged_names_what_is_left() {
        let state = |objects: &[Object]| unconverged(&objects.iter().map(|it| (it.key.clone(), it.clone())).collect());
        assert_eq!(state(&[set(1, 1), pod("a").owned_by("rs")]), [""; 0]);
        assert_eq!(
            state(&[set(1, 1), pod("a").owned_by("x")]),
            ["pods/ns/a has no owner left", "replicasets/ns/rs has too few pods"]
        );
    }
}
