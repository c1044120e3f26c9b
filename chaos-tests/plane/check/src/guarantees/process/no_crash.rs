//! Looks for panics and for exits that nothing asked for.
//!
//! Upstream's components exit when they lose their Lease, and a store member exits when its disk fails.

use fairlead_plane_history::{Event, ProcessStep, Role};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-13",
    name: "no-crash",
    statement: "No process panics, and no Fairlead component exits unless it is stopped.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    // Its processes are not observed.
    if run.is_external() {
        return;
    }
    for (pos, _, event) in run.events() {
        let Event::Process(process) = event else { continue };
        let (name, Some(incarnation)) = (&process.name, run.incarnation(&process.name, pos)) else { continue };
        let must_stay = !incarnation.info.foreign
            && matches!(incarnation.info.role, Role::Apiserver | Role::Controller | Role::Scheduler | Role::Node);
        match &process.step {
            ProcessStep::Start(_) => found.case(),
            ProcessStep::Exit { panic: Some(panic), .. } => {
                found.violation(pos, [], format!("{name} panicked: {panic}"))
            }
            ProcessStep::Exit { .. } if must_stay && incarnation.stop == pos => {
                found.violation(pos, [incarnation.start], format!("{name} exited by itself"))
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn component_exits_only_when_stopped_and_never_panics() {
        for is_panic in [false, true] {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("upstream", true);
                h.process("upstream", ProcessStep::Exit { code: Some(1), panic: None });
                if !bad || is_panic {
                    h.process("ctl", ProcessStep::Terminate);
                }
                h.process("ctl", ProcessStep::Exit { code: Some(1), panic: (bad && is_panic).then(|| "index".into()) });
            });
        }
    }
}
