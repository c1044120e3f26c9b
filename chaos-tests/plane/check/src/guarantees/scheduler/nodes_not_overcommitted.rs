//! Sums the requests on a node whenever a pod is bound to it.
//!
//! Pods that were created with a node may be unknown to the scheduler, and a node may have shrunk, so neither counts.

use std::collections::HashMap;

use super::usage::Usage;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, node_facts, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-80",
    name: "nodes-not-overcommitted",
    statement: "The pods that schedulers bind to a node never request more than it can allocate (rule 7).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut capacities = HashMap::<&str, Usage>::new();
        let mut bound = HashMap::<&str, HashMap<&str, (Usage, usize)>>::new();
        ObjectIndex::replay(epoch, |_, version| {
            let object = version.object;
            if let Some(node) = node_facts(object) {
                let capacity = capacities.entry(&object.key.name).or_default();
                *capacity = capacity.max(Usage::capacity(node));
            }
            let Some(pod) = pod_facts(object) else { return };
            let pods = bound.entry(&pod.node).or_default();
            if version.deleted || pod.phase.is_terminal() {
                pods.remove(object.uid.as_str());
            } else if version.is_binding() && !run.is_by_user(version) {
                pods.insert(&object.uid, (Usage::of(pod), version.pos));
                let Some(&capacity) = capacities.get(pod.node.as_str()).filter(|_| version.is_checked) else { return };
                found.case();
                let used = pods.values().fold(Usage::default(), |sum, (usage, _)| sum.plus(*usage));
                if !used.is_within(capacity) {
                    let summary =
                        format!("with {}, the pods on {} request {used}, but it has {capacity}", object.key, pod.node);
                    found.violation(version.pos, pods.values().map(|(_, pos)| *pos), summary);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::PodPhase;

    #[test]
    fn terminating_pod_still_takes_room_but_a_finished_one_does_not() {
        detects(&GUARANTEE, |h, bad| {
            let large = |name| pod(name).with(|pod| pod.requests.cpu_millis = 600);
            h.put(node("n1", |_| {}));
            h.put(large("a"));
            h.put(large("a").on("n1"));
            h.put(
                large("a")
                    .on("n1")
                    .terminating()
                    .with(|pod| pod.phase = if bad { PodPhase::Running } else { PodPhase::Failed }),
            );
            h.put(large("b"));
            h.put(large("b").on("n1"));
        });
    }
}
