//! Reports what a workload found wrong by itself, such as an end state that differs from the one it asked for.

use fairlead_plane_history::{Event, IRREVERSIBLE, Phase, Role};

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
            && !(at > healed_at && !failure.ends_with(IRREVERSIBLE) && run.is_overloaded(healed_at, at))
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

    #[test]
    fn overload_excuses_only_what_waiting_may_repair() {
        for (ending, verdict) in [("", crate::Verdict::Inconclusive), (IRREVERSIBLE, crate::Verdict::Fail)] {
            let history = history(|h| {
                h.record(Phase::Healed);
                let id = h.send("user", &map("a"), |_| {});
                h.wait(1_500);
                h.accept(id, map("a"));
                h.record(Event::Failure(format!("a ConfigMap is missing{ending}")));
            });
            assert_eq!(crate::check(&history).verdict, verdict);
        }
    }
}
