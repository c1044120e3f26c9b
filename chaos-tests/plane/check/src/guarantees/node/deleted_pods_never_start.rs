//! Compares each start of a container with the removal of its pod and the start of the node agent.

use std::collections::HashMap;

use super::containers::{executions, removals};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, Version, ms, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-91",
    name: "deleted-pods-never-start",
    statement: "A node agent never starts a pod that was removed before the agent started, or longer ago than the \
                catch-up time (rule 8).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let removals = removals(run);
    let mut first_requests = HashMap::new();
    for call in run.calls.iter().filter(|call| call.request.key.resource == "pods" && !call.request.verb.is_write()) {
        first_requests
            .entry(run.incarnation(&call.request.client, call.pos).map(|incarnation| incarnation.start))
            .or_insert(call.pos);
    }
    let executions = executions(run);
    let could_start_late = |removal: &&&Version<'_>| {
        let agent = pod_facts(removal.object).and_then(|pod| run.incarnation(&pod.node, usize::MAX));
        agent.is_some_and(|incarnation| removal.pos < incarnation.start)
            || run.calm.overdue(removal.at, u64::MAX, ms(run.limits.catch_up_ms)).is_some()
    };
    found.cases += removals.values().filter(|_| !executions.is_empty()).filter(could_start_late).count() as u64;
    for execution in executions {
        let it = execution.container;
        let start = execution.start;
        let Some(removal) =
            removals.get(it.uid.as_str()).filter(|removal| run.stable_epoch(removal.pos, start).is_some())
        else {
            continue;
        };
        // A start that is recorded before the new agent has asked for pods is its predecessor's.
        let agent = run.incarnation(&it.node, start).filter(|incarnation| removal.pos < incarnation.start);
        let restart = agent.and_then(|incarnation| {
            Some([incarnation.start, *first_requests.get(&Some(incarnation.start)).filter(|&&pos| pos < start)?])
        });
        if restart.is_some() || run.calm.overdue(removal.at, run.at(start), ms(run.limits.catch_up_ms)).is_some() {
            let when = if restart.is_some() { "before the agent started" } else { "long before" };
            found.violation(
                start,
                restart.into_iter().flatten().chain([removal.pos]),
                format!("{} started {}, which was removed {when}", it.node, it.pod),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{ContainerStep, Role, Verb};

    #[test]
    fn running_agent_may_lag_but_a_new_one_may_not() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("a").on("n1"));
            h.remove(pod("a"));
            if bad {
                h.start("n1", Role::Node);
            }
            h.request("n1", Verb::List, &pod("").key, |_| {});
            h.container("n1", &pod("a"), "c", 0, ContainerStep::Start);
            h.wait(6_000);
        });
    }

    #[test]
    fn lag_ends_with_the_fault() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("a").on("n1"));
            h.remove(pod("a"));
            if bad {
                h.wait(6_000)
            } else {
                h.outage(6_000)
            }
            h.container("n1", &pod("a"), "c", 0, ContainerStep::Start);
            h.wait(6_000);
        });
    }
}
