//! Compares the containers that ran on each node with the pods in the store.

use std::collections::{HashMap, HashSet};

use fairlead_plane_history::{Phase, Role};

use super::containers::executions;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, is_active, ms, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-90",
    name: "containers-match-pods",
    statement: "Every container belongs to a pod that is bound to its node, and no pod stays ready without a container, \
                or finished with one, for longer than the catch-up time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let executions = executions(run);
    let pods = || run.epochs.iter().flat_map(|epoch| epoch.since("pods", 0).map(move |version| (epoch, version)));
    let bound: HashSet<_> =
        pods().filter_map(|(_, it)| Some((&it.object.key, &it.object.uid, &pod_facts(it.object)?.node))).collect();
    let mut running = HashMap::<_, Vec<_>>::new();
    for execution in executions.iter().filter(|_| run.phase(Phase::End).is_some()) {
        found.case();
        let it = execution.container;
        if !bound.contains(&(&it.pod, &it.uid, &it.node)) {
            let summary =
                format!("{} ran a container of {} ({}), which was never bound to it", it.node, it.pod, it.uid);
            found.violation(execution.start, [], summary);
        }
        if !execution.is_sandbox() {
            running.entry(&it.uid).or_default().push((run.at(execution.start), run.at(execution.stop)));
        }
    }
    // Not every node agent has a runtime that can be observed. Static pods have other UIDs on their node.
    for (epoch, version) in pods().filter(|(_, it)| !running.is_empty() && it.is_checked && !it.deleted) {
        let object = version.object;
        let outlives = |&(start, stop): &(u64, u64)| {
            run.calm.overdue(version.at.max(start), stop.min(epoch.end_at), ms(run.limits.catch_up_ms)).is_some()
        };
        let is_from_node =
            run.writer(version).and_then(|call| run.sender(call)).is_some_and(|it| it.role == Role::Node);
        let has_finished = is_from_node && pod_facts(object).is_some_and(|pod| pod.phase.is_terminal());
        if has_finished && running.get(&object.uid).into_iter().flatten().any(outlives) {
            found.violation(
                version.pos,
                [],
                format!("{} was reported as finished while its container ran", object.key),
            );
        }
        let Some(pod) = pod_facts(object).filter(|pod| pod.ready && is_active(object)) else { continue };
        if object.owners.iter().any(|owner| owner.kind == "Node") || !run.processes.contains_key(pod.node.as_str()) {
            continue;
        }
        let until = epoch.next(version).map_or(epoch.end_at, |next| next.at);
        let mut from = version.at;
        for &(start, stop) in running.get(&object.uid).into_iter().flatten().chain([&(until, until)]) {
            if run.calm.overdue(from, start.min(until), ms(run.limits.catch_up_ms)).is_some() {
                found.violation(
                    version.pos,
                    [],
                    format!("{} stayed ready with no container on {}", object.key, pod.node),
                );
                break;
            }
            from = from.max(stop);
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::ContainerStep::{Start, Stop};

    use super::*;
    use crate::script::*;

    #[test]
    fn container_runs_on_the_node_of_its_pod() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("a").on("n1"));
            h.container(if bad { "n2" } else { "n1" }, &pod("a"), "main", 0, Start);
        });
    }

    #[test]
    fn pod_whose_container_has_died_does_not_stay_ready() {
        detects(&GUARANTEE, |h, bad| {
            h.container("n1", &pod("a"), "main", 0, Start);
            h.put(pod("a").on("n1").with(|it| it.ready = true));
            h.container("n1", &pod("a"), "main", 0, Stop);
            h.put(pod("a").on("n1").with(|it| it.ready = bad));
            h.wait(6_000);
        });
    }
}
