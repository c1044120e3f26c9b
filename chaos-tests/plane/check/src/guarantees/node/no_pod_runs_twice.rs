//! Looks for containers of one pod name that run at the same time under two UIDs or on two nodes.
//!
//! Each node's journal is read with a delay, so an overlap counts only beyond the slack. An overlap after a pod was
//! removed by anything but its own node agent, such as a force delete, is allowed (I-93) and only noted.

use std::collections::HashMap;

use super::containers::{Execution, executions, removals};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-74",
    name: "no-pod-runs-twice",
    statement: "Containers of one pod name never run twice at once, unless the older pod was force-deleted.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let removals = removals(run);
    let mut running = HashMap::<_, Vec<&Execution<'_>>>::new();
    let mut forced = 0;
    let mut longest = 0;
    let executions = executions(run);
    for new in executions.iter().filter(|it| !it.is_sandbox()) {
        found.case();
        let others = running.entry(&new.container.pod).or_default();
        others.retain(|old| old.stop > new.start);
        for old in others
            .iter()
            .filter(|old| (&old.container.uid, &old.container.node) != (&new.container.uid, &new.container.node))
        {
            let overlap = run.at(old.stop.min(new.stop)).min(run.final_at).saturating_sub(run.at(new.start));
            if overlap <= ms(run.limits.slack_ms) || run.stable_epoch(old.start, new.start).is_none() {
                continue;
            }
            let removed =
                [old, &new].into_iter().filter_map(|it| Some((it, *removals.get(it.container.uid.as_str())?)));
            let removed =
                removed.min_by_key(|(_, removal)| removal.pos).filter(|_| old.container.uid != new.container.uid);
            if removed.is_some_and(|(it, removal)| {
                run.writer(removal).is_none_or(|call| call.request.client != it.container.node)
            }) {
                (forced, longest) = (forced + 1, overlap.max(longest));
                continue;
            }
            let pod = &new.container.pod;
            let first = &old.container.node;
            let second = &new.container.node;
            let causes = removed.map(|(_, removal)| removal.pos).into_iter().chain([old.start]);
            found.violation(
                new.start,
                causes,
                format!("{pod} ran on {first} and on {second} at once for {}", seconds(overlap)),
            );
        }
        others.push(new);
    }
    if forced > 0 {
        found.note(format!("{forced} overlaps after a force delete, the longest {}", seconds(longest)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::ContainerStep::{Start, Stop};

    fn replace(h: &mut Script, deleter: &str, stops_after_ms: u64) {
        let old = pod("db-0").on("n1");
        let new = pod("db-0").uid("new").on("n2");
        h.put(old.clone());
        h.container("n1", &old, "db", 0, Start);
        h.delete(deleter, old.clone());
        h.put(new.clone());
        h.container("n2", &new, "db", 0, Start);
        h.wait(stops_after_ms);
        h.container("n1", &old, "db", 0, Stop);
    }

    #[test]
    fn agent_removes_a_pod_only_when_it_has_stopped() {
        detects(&GUARANTEE, |h, bad| replace(h, "n1", if bad { 3_000 } else { 100 }));
    }

    #[test]
    fn overlap_after_a_force_delete_is_noted() {
        let result = checked(&GUARANTEE, |h| replace(h, "user", 9_000));
        assert_eq!(
            (result.violation_count, result.notes),
            (0, vec!["1 overlaps after a force delete, the longest 9.00 s".into()])
        );
    }
}
