//! Counts a ReplicaSet's active pods whenever its controller creates one.

use fairlead_plane_history::Facts;

use super::desired::believable;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, is_active};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-72",
    name: "replica-set-bounded",
    statement: "A ReplicaSet never gets more active pods than its spec asks for, however stale the controller's \
                cache is (rules 1 and 2).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        ObjectIndex::replay(epoch, |objects, version| {
            let is_new_pod =
                version.is_checked && version.is_create() && is_active(version.object) && !run.is_by_user(version);
            let Some(set) = objects.controller_of(version.object).filter(|_| is_new_pod) else { return };
            let wanted = believable(epoch, set)
                .map_while(|it| if let Facts::ReplicaSet(it) = &it.facts { Some(it.replicas) } else { None });
            let Some(wanted) = wanted.max() else { return };
            found.case();
            let pods = objects.active_pods(set.object);
            if pods.len() > wanted as usize {
                let created = pods.iter().filter_map(|pod| epoch.back_from(pod).last()).map(|it| it.pos);
                let summary = format!("{} got {} active pods, but asks for {wanted}", set.object.key, pods.len());
                found.violation(version.pos, created.chain([set.pos]), summary);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::ReplicaStatus;

    #[test]
    fn only_a_terminating_pod_is_replaced() {
        detects(&GUARANTEE, |h, bad| {
            h.put(replica_set("rs", 1, ReplicaStatus::default()));
            h.write("ctl", pod("a").owned_by("rs"));
            if !bad {
                h.put(pod("a").owned_by("rs").terminating());
            }
            h.write("ctl", pod("b").owned_by("rs"));
        });
    }

    #[test]
    fn old_spec_counts_until_the_controller_has_seen_the_new_one() {
        detects(&GUARANTEE, |h, bad| {
            h.put(replica_set("rs", 1, ReplicaStatus::default()).generation(1));
            let status = ReplicaStatus { observed_generation: if bad { 2 } else { 1 }, ..ReplicaStatus::default() };
            h.put(replica_set("rs", 0, status).generation(2));
            h.write("ctl", pod("a").owned_by("rs"));
        });
    }
}
