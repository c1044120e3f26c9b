//! Measures how long a container runs after its pod was removed.

use fairlead_plane_history::Phase;

use super::containers::{executions, removals};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-93",
    name: "deleted-pods-stop",
    statement: "Without faults, the containers of a removed pod stop within the convergence time, also after a \
                force delete or a restart of the agent.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let removals = removals(run);
    let bound = ms(run.limits.converge_ms);
    for execution in executions(run) {
        let (it, Some(removal)) = (execution.container, removals.get(execution.container.uid.as_str())) else {
            continue;
        };
        found.case();
        let since = removal.pos.max(execution.start);
        let until = run.at(execution.stop).min(run.epoch_at(removal.pos).end_at);
        if let Some(due) = run.calm.overdue(run.at(since), until, bound) {
            found.violation(
                removal.pos,
                [execution.start],
                format!("{} still ran the removed {} at {}", it.node, it.pod, seconds(due)),
            );
        } else if until == u64::MAX
            && run.phase(Phase::Healed).is_some_and(|healed| {
                since < healed || run.at(since).saturating_add(ms(run.limits.slack_ms)) < run.final_at
            })
        {
            found.doubt(format!(
                "{} still runs the removed {}, but the run ended before its time was over",
                it.node, it.pod
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::ContainerStep;

    #[test]
    fn force_deleted_pod_stops_once_its_node_is_back() {
        detects(&GUARANTEE, |h, bad| {
            h.put(pod("a").on("n1"));
            h.container("n1", &pod("a"), "c", 0, ContainerStep::Start);
            h.remove(pod("a"));
            h.outage(60_000);
            if !bad {
                h.container("n1", &pod("a"), "c", 0, ContainerStep::Stop);
            }
            h.wait(31_000);
        });
    }
}
