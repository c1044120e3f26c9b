//! Compares each start of a container with its previous one on that node.

use std::collections::HashMap;

use super::containers::executions;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, key_ref, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-90",
    name: "containers-start-once",
    statement: "A container starts once for each restart count, never beside itself, and only once if its pod \
                never restarts.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let executions = executions(run);
    let mut previous = HashMap::new();
    for new in executions.iter().filter(|it| !it.is_sandbox()) {
        found.case();
        let it = new.container;
        let Some(old) = previous.insert((&it.node, &it.uid, &it.name), new).filter(|old| !old.is_lost) else {
            continue;
        };
        let Some(epoch) = run.stable_epoch(old.start, new.start) else { continue };
        let pod = epoch.version_at(key_ref(&it.pod), epoch.floor(new.start)).filter(|pod| pod.object.uid == it.uid);
        let problem = match () {
            () if old.stop > new.start => "while it was running",
            () if old.container.attempt >= it.attempt => "without a higher restart count",
            () if pod.and_then(|pod| pod_facts(pod.object)).is_some_and(|pod| pod.never_restarts) => {
                "although its pod never restarts"
            }
            () => continue,
        };
        found.violation(
            new.start,
            [old.start, old.stop.min(new.start)],
            format!("{} started container {} of {} again {problem}", it.node, it.name, it.pod),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::ContainerStep::{self, Lost, Start, Stop};

    fn restart(h: &mut Script, never_restarts: bool, end: Option<ContainerStep>, attempt: u32) {
        h.put(pod("a").with(|pod| pod.never_restarts = never_restarts));
        h.container("n1", &pod("a"), "c", 0, Start);
        end.into_iter().for_each(|end| h.container("n1", &pod("a"), "c", 0, end));
        h.container("n1", &pod("a"), "c", attempt, Start);
    }

    #[test]
    fn restart_needs_a_stop_a_new_count_and_a_policy() {
        detects(&GUARANTEE, |h, bad| restart(h, false, (!bad).then_some(Stop), 1));
        detects(&GUARANTEE, |h, bad| restart(h, false, Some(if bad { Stop } else { Lost }), 0));
        detects(&GUARANTEE, |h, bad| restart(h, bad, Some(Stop), 1));
    }
}
