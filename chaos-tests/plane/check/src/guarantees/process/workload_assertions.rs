//! Reports what a workload found wrong by itself, such as an end state that differs from the one it asked for.

use fairlead_plane_history::{Event, Phase, Role};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-71",
    name: "workload-assertions",
    statement: "The end state is the one that the workloads asked for, and all their own assertions hold.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    found.cases += u64::from(run.has_role(Role::Workload));
    let healed_at = run.phase(Phase::Healed).map_or(u64::MAX, |pos| run.at(pos));
    for (pos, at, event) in run.events() {
        // A failure after the faults is usually an end state that was not reached in time.
        if let Event::Failure(failure) = event
            && !(at > healed_at && run.is_overloaded(healed_at, at))
        {
            found.violation(pos, [], failure.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn failure_record_is_a_violation() {
        detects(&GUARANTEE, |h, bad| {
            h.start("writer", Role::Workload);
            if bad {
                h.record(Event::Failure("the Job did not finish".into()));
            }
        });
    }
}
