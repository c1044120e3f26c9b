//! Looks for a second sandbox of one pod, which means that the agent duplicated or killed the first.

use std::collections::HashMap;

use super::containers::executions;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-90",
    name: "live-pods-keep-running",
    statement: "A pod keeps its one sandbox across restarts of the node agent, unless the runtime loses it (rule \
                8).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let executions = executions(run);
    let mut previous = HashMap::new();
    for new in executions.iter().filter(|it| it.is_sandbox()) {
        found.case();
        let it = new.container;
        let Some(old) = previous.insert((&it.node, &it.uid), new).filter(|old| !old.is_lost) else { continue };
        if run.stable_epoch(old.start, new.start).is_some() {
            let restart = run
                .incarnation(&it.node, new.start)
                .map(|incarnation| incarnation.start)
                .filter(|&start| start > old.start);
            let causes = restart.into_iter().chain([old.start, old.stop.min(new.start)]);
            found.violation(new.start, causes, format!("{} started a second sandbox for {}", it.node, it.pod));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{ContainerStep, SANDBOX};

    #[test]
    fn only_a_lost_sandbox_is_replaced() {
        detects(&GUARANTEE, |h, bad| {
            h.container("n1", &pod("a"), SANDBOX, 0, ContainerStep::Start);
            h.container("n1", &pod("a"), SANDBOX, 0, if bad { ContainerStep::Stop } else { ContainerStep::Lost });
            h.container("n1", &pod("a"), SANDBOX, 1, ContainerStep::Start);
        });
    }
}
