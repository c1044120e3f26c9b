//! Follows the phase of each pod.

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-92",
    name: "finished-pods-stay-finished",
    statement: "A pod never leaves the phases Succeeded and Failed.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes() {
        let Some((old, new)) = version.old.and_then(pod_facts).zip(pod_facts(version.object)) else { continue };
        found.cases += u64::from(new.phase.is_terminal());
        if old.phase.is_terminal() && old.phase != new.phase {
            let summary = format!("{} went from {:?} to {:?}", version.object.key, old.phase, new.phase);
            found.violation(version.pos, epoch.prev(version).map(|it| it.pos), summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::PodPhase::{Failed, Running};

    #[test]
    fn failed_pod_does_not_run_again() {
        detects(&GUARANTEE, |h, bad| {
            for phase in [Running, Failed, if bad { Running } else { Failed }] {
                h.put(pod("a").with(|pod| pod.phase = phase));
            }
        });
    }
}
