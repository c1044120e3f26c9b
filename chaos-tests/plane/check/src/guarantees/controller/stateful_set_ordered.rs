//! Checks the predecessor of each pod that an ordered StatefulSet gets.

use std::collections::HashSet;

use fairlead_plane_history::Facts;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-74",
    name: "stateful-set-ordered",
    statement: "An ordered StatefulSet gets a pod only after the pod with the previous ordinal has been ready.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut were_ready = HashSet::new();
        ObjectIndex::replay(epoch, |objects, version| {
            let (key, Some(pod)) = (&version.object.key, pod_facts(version.object)) else { return };
            let Some((name, Ok(ordinal))) = key.name.rsplit_once('-').map(|(name, it)| (name, it.parse::<u32>()))
            else {
                return;
            };
            if pod.ready {
                were_ready.insert((&key.namespace, name, ordinal));
            }
            let Some(owner) =
                objects.controller_of(version.object).filter(|_| version.is_checked && version.is_create())
            else {
                return;
            };
            if matches!(&owner.object.facts, Facts::StatefulSet(set) if !set.parallel && ordinal > set.first_ordinal) {
                found.case();
                if !were_ready.contains(&(&key.namespace, name, ordinal - 1)) {
                    let causes = objects.dependents(owner.object).map(|it| it.pos);
                    found.violation(
                        version.pos,
                        causes,
                        format!("{key} was created before {name}-{} had been ready", ordinal - 1),
                    );
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn next_ordinal_waits_for_readiness() {
        detects(&GUARANTEE, |h, bad| {
            h.put(object("statefulsets", "db", Facts::StatefulSet(Default::default())));
            h.put(pod("db-0").owned_by("db").with(|pod| pod.ready = !bad));
            h.put(pod("db-1").owned_by("db"));
        });
    }
}
