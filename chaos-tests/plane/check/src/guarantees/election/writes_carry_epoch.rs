//! Looks for the fencing header on the writes of elected Fairlead components.

use super::leases::is_leader_write;
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-67",
    name: "writes-carry-epoch",
    statement: "Every write of an elected Fairlead component carries its fencing epoch (rule 3).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let is_ours = |call: &_| run.is_from_component(call) && run.sender(call).is_some_and(|info| !info.foreign);
    for call in run.calls.iter().filter(|call| is_leader_write(run, call) && is_ours(call)) {
        found.case();
        if call.request.fence.is_none() {
            found.violation(
                call.pos,
                [],
                format!("{} asked to {} without an epoch", call.request.client, action(call.request)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{Election, ProcessInfo, ProcessStep, Role};

    #[test]
    fn only_foreign_leaders_may_omit_the_epoch() {
        detects(&GUARANTEE, |h, bad| {
            for (name, foreign) in [("ours", false), ("upstream", true)] {
                let info = ProcessInfo { role: Role::Scheduler, foreign, election: Some(Election::default()) };
                h.process(name, ProcessStep::Start(Box::new(info)));
                h.send(name, &map("x"), |it| it.fence = (!foreign && !bad).then(|| (lease("", 0).key, 0)));
            }
        });
    }
}
