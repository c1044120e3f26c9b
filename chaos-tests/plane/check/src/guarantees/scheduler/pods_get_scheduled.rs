//! Looks for a pod that stays unbound although one node has room for it all the time.
//!
//! Pods with other constraints than resources, and nodes with taints or nominated pods, are left out.

use std::collections::{BTreeMap, HashMap};

use fairlead_plane_history::{Node, Role};

use super::usage::Usage;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Version, is_active, ms, node_facts, pod_facts, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-81",
    name: "pods-get-scheduled",
    statement: "Without faults, a pod that fits a ready node is bound within the convergence time (rule 7).",
    check,
};

#[derive(Default)]
struct NodeLog<'a> {
    node: Option<&'a Node>,
    pods: HashMap<&'a str, Usage>,
    /// From when it had how much room, and the position of that change.
    room: Vec<(u64, Usage, usize)>,
}

impl NodeLog<'_> {
    fn update(&mut self, version: &Version<'_>) {
        let is_open = |node: &&Node| node.ready == Some(true) && !node.unschedulable && node.taints.is_empty();
        let capacity = self.node.filter(is_open).map(Usage::capacity).unwrap_or_default();
        let room = self.pods.values().fold(capacity, |room, usage| room.minus(*usage));
        if self.room.last().is_none_or(|last| last.1 != room) {
            self.room.push((version.at, room, version.pos));
        }
    }

    /// The change since which it had room, if it had that during all of `from..to`.
    fn had_room(&self, needed: Usage, from: u64, to: u64) -> Option<usize> {
        let since = &self.room[self.room.partition_point(|it| it.0 <= from).checked_sub(1)?..];
        since.iter().take_while(|it| it.0 < to).all(|it| needed.is_within(it.1)).then_some(since[0].2)
    }
}

fn check(run: &Run<'_>, found: &mut Findings) {
    if !run.has_role(Role::Scheduler) {
        return;
    }
    let bound = ms(run.limits.converge_ms);
    for epoch in &run.epochs {
        let mut nodes = BTreeMap::<&str, NodeLog<'_>>::new();
        let mut waits = BTreeMap::<&str, (&Version<'_>, u64)>::new();
        ObjectIndex::replay(epoch, |_, version| {
            let object = version.object;
            if let Some(node) = node_facts(object) {
                let log = nodes.entry(&object.key.name).or_default();
                log.node = (!version.deleted).then_some(node);
                log.update(version);
            }
            let Some(pod) = pod_facts(object) else { return };
            let names = [&pod.node, &pod.nominated_node]
                .into_iter()
                .chain(version.old.and_then(pod_facts).map(|old| &old.nominated_node));
            for name in names.filter(|name| !name.is_empty()) {
                let log = nodes.entry(name).or_default();
                let is_there = *name == pod.node || pod.node.is_empty() && *name == pod.nominated_node;
                match is_there && !version.deleted && !pod.phase.is_terminal() {
                    true => log.pods.insert(&object.uid, Usage::of(pod)),
                    false => log.pods.remove(object.uid.as_str()),
                };
                log.update(version);
            }
            if !version.deleted
                && is_active(object)
                && pod.node.is_empty()
                && !pod.constrained
                && pod.target_node.is_empty()
            {
                waits.entry(&object.uid).or_insert((version, epoch.end_at));
            } else if let Some((_, until)) = waits.get_mut(object.uid.as_str()) {
                *until = version.at.min(*until);
                found.cases += u64::from(version.is_checked && version.is_binding());
            }
        });
        for (version, until) in waits.into_values() {
            let Some(needed) = pod_facts(version.object).map(Usage::of) else { continue };
            let periods = run.calm.within(version.at.max(epoch.start_at), until).filter(|(from, to)| to - from > bound);
            let mut windows = periods.flat_map(|(from, to)| [from, to - bound]);
            let room = windows.find_map(|from| {
                nodes.iter().find_map(|(name, log)| Some((name, log.had_room(needed, from, from + bound)?, from)))
            });
            if let Some((node, pos, from)) = room {
                let summary = format!(
                    "{} was not bound from {} to {}, although {node} had room",
                    version.object.key,
                    seconds(from),
                    seconds(from + bound)
                );
                found.violation(version.pos, [pos], summary);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn pod_is_bound_once_there_is_room() {
        detects(&GUARANTEE, |h, bad| {
            let large = |name| pod(name).with(|pod| pod.requests.cpu_millis = 600);
            h.put(node("n1", |_| {}));
            h.put(node("cordoned", |it| it.unschedulable = true));
            h.put(large("a").on("n1"));
            h.put(large("b"));
            h.wait(60_000);
            h.remove(large("a"));
            h.wait(if bad { 31_000 } else { 29_000 });
            h.put(large("b").on("n1"));
        });
    }
}
