//! Checks each pod that the taint manager evicts against its node's taints and the state of all nodes.

use std::collections::HashMap;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, ms, node_facts, pod_facts, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-78",
    name: "evictions-are-due",
    statement: "A pod is evicted from an unreachable node only when its toleration has run out, and not while all \
                nodes are lost.",
    check,
};

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const EVICTED: &str = "DeletionByTaintManager";

#[derive(Default)]
struct NodeLog {
    /// When it first had the unreachable taint at the earliest, and the position of that change.
    tainted: Option<(u64, usize)>,
    had_other_taint: bool,
    /// Since when it is not ready, and the position of that change.
    lost: Option<(u64, usize)>,
}

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut nodes = HashMap::<&str, NodeLog>::new();
        ObjectIndex::replay(epoch, |_, version| {
            let key = &version.object.key;
            if let Some(node) = node_facts(version.object) {
                let log = nodes.entry(&key.name).or_default();
                for taint in node.taints.iter().filter(|taint| taint.effect == "NoExecute") {
                    log.had_other_taint |= taint.key != UNREACHABLE;
                    log.tainted.get_or_insert((run.at(version.not_before), version.pos));
                }
                log.lost = log.lost.or(Some((version.at, version.pos))).filter(|_| node.ready != Some(true));
                // That nothing is evicted then is a case too.
                let is_newly_lost = log.lost.is_some_and(|(_, pos)| pos == version.pos) && version.old.is_some();
                let are_all_lost = nodes.len() > 1 && nodes.values().all(|log| log.lost.is_some());
                found.cases += u64::from(version.is_checked && is_newly_lost && are_all_lost);
            }
            let is_evicted = |object| pod_facts(object).is_some_and(|pod| pod.disruption == EVICTED);
            let Some(pod) = pod_facts(version.object)
                .filter(|_| version.is_checked && is_evicted(version.object) && !version.old.is_some_and(is_evicted))
            else {
                return;
            };
            let Some(node) = nodes.get(pod.node.as_str()) else { return };
            found.case();
            let Some((since, tainted)) = node.tainted else {
                return found.violation(
                    version.pos,
                    [],
                    format!("{key} was evicted from {}, which never had a NoExecute taint", pod.node),
                );
            };
            let waited = version.at.saturating_sub(since);
            let tolerated = pod.tolerates_unreachable.unwrap_or(0);
            // Taints carry their time in whole seconds.
            let due = ms(u64::try_from(tolerated).unwrap_or(0).saturating_sub(1).saturating_mul(1_000));
            let is_long_lost = |log: &NodeLog| {
                log.lost.is_some_and(|(at, _)| version.at.saturating_sub(at) > ms(run.limits.catch_up_ms))
            };
            if !node.had_other_taint && waited < due {
                found.violation(
                    version.pos,
                    [tainted],
                    format!("{key} was evicted after at most {}, but tolerates {tolerated} s", seconds(waited)),
                );
            } else if nodes.len() > 1 && nodes.values().all(is_long_lost) {
                let causes = nodes.values().filter_map(|log| Some(log.lost?.1));
                found.violation(
                    version.pos,
                    causes,
                    format!("{key} was evicted while all {} nodes were lost", nodes.len()),
                );
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Taint;

    fn evict_after(h: &mut Script, is_other_ready: bool, ms: u64) {
        let victim = pod("a").on("n1").with(|pod| pod.tolerates_unreachable = Some(10));
        h.put(victim.clone());
        h.put(node("n2", |it| it.ready = Some(is_other_ready)));
        h.wait(60_000);
        let taint = Taint { key: UNREACHABLE.into(), effect: "NoExecute".into() };
        h.write("ctl", node("n1", |it| (it.ready, it.taints) = (None, vec![taint.clone()])));
        h.wait(ms);
        h.put(victim.with(|pod| pod.disruption = EVICTED.into()));
    }

    #[test]
    fn toleration_is_honoured() {
        detects(&GUARANTEE, |h, bad| evict_after(h, true, if bad { 8_000 } else { 10_000 }));
    }

    #[test]
    fn loss_of_all_nodes_without_an_eviction_exercises_it() {
        let result = checked(&GUARANTEE, |h| {
            for (name, ready) in [("n1", Some(true)), ("n2", Some(true)), ("n1", None), ("n2", None)] {
                h.put(node(name, |it| it.ready = ready));
            }
        });
        assert_eq!((result.status, result.cases), (crate::Status::Held, 1));
    }

    #[test]
    fn nothing_is_evicted_when_all_nodes_are_lost() {
        detects(&GUARANTEE, |h, bad| evict_after(h, !bad, 10_000));
    }
}
