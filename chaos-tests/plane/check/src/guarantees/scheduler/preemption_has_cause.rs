//! Looks for the preemptor of each victim, and tracks how long a nominated pod stays unbound.

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Waits, is_active, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-82",
    name: "preemption-has-cause",
    statement: "A pod is preempted only for a pending pod of higher priority, and a nomination ends in a binding \
                or is withdrawn within the convergence time.",
    check,
};

const PREEMPTED: &str = "PreemptionByScheduler";

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut waits = Waits::new(run, epoch);
        let mut highest = i32::MIN;
        ObjectIndex::replay(epoch, |_, version| {
            let (object, Some(pod)) = (version.object, pod_facts(version.object)) else { return };
            // The scheduler may not know yet that a preemptor is gone.
            if pod.node.is_empty() {
                highest = highest.max(pod.priority);
            }
            let is_nominated =
                !version.deleted && is_active(object) && pod.node.is_empty() && !pod.nominated_node.is_empty();
            waits.set(version, is_nominated.then_some("is nominated and not bound"), version, found);
            let was_preempted = version.old.and_then(pod_facts).is_some_and(|old| old.disruption == PREEMPTED);
            if version.is_checked && pod.disruption == PREEMPTED && !was_preempted {
                found.case();
                if highest <= pod.priority {
                    found.violation(
                        version.pos,
                        [],
                        format!("{} was preempted, but no pod of higher priority was ever pending", object.key),
                    );
                }
            }
        });
        waits.finish(found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn victim_has_a_lower_priority() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("urgent").with(|pod| pod.priority = i32::from(!bad)));
            h.put(pod("victim").on("n1").with(|pod| pod.disruption = PREEMPTED.into()));
        });
    }

    #[test]
    fn nominated_pod_is_bound() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("urgent").with(|pod| pod.nominated_node = "n1".into()));
            h.wait(if bad { 31_000 } else { 1_000 });
            h.put(pod("urgent").on("n1"));
        });
    }
}
