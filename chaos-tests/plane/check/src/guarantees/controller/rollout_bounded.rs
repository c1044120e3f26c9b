//! Sums a Deployment's ReplicaSets whenever its controller scales one.
//!
//! The controller may not know yet that a pod is no longer ready, so the most ready pods that a ReplicaSet ever
//! reported count as available.

use std::collections::HashMap;

use fairlead_plane_history::{Deployment, Facts, Object, ReplicaSet};

use super::desired::believable;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, Version};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-73",
    name: "rollout-bounded",
    statement: "A rollout never asks for more than replicas + maxSurge pods, nor scales down to fewer than \
                replicas − maxUnavailable available ones.",
    check,
};

fn set_facts(object: &Object) -> Option<&ReplicaSet> {
    if let Facts::ReplicaSet(set) = &object.facts { Some(set) } else { None }
}

fn most(spec: &Deployment) -> u64 {
    u64::from(spec.replicas) + u64::from(if spec.recreate { 0 } else { spec.max_surge })
}

fn check(run: &Run<'_>, found: &mut Findings) {
    for epoch in &run.epochs {
        let mut peaks = HashMap::<&str, u32>::new();
        ObjectIndex::replay(epoch, |objects, version| {
            let Some(set) = set_facts(version.object) else { return };
            let peak = peaks.entry(&version.object.uid).or_default();
            *peak = set.status.ready.max(*peak);
            let before = version.old.and_then(set_facts).map_or(0, |old| old.replicas);
            let is_scaled = version.is_checked && set.replicas != before && !run.is_by_user(version);
            let Some(owner) = objects.controller_of(version.object).filter(|_| is_scaled) else { return };
            let specs = believable(epoch, owner)
                .filter_map(|it| if let Facts::Deployment(it) = &it.facts { Some(it) } else { None });
            let specs: Vec<_> = specs.collect();
            let Some(allowed) = specs.iter().map(|spec| most(spec)).max() else { return };
            found.case();
            let sets: Vec<_> = objects
                .dependents(owner.object)
                .filter_map(|it| Some((it, set_facts(it.object)?.replicas)))
                .filter(|it| it.1 > 0)
                .collect();
            let total: u64 = sets.iter().map(|(_, replicas)| u64::from(*replicas)).sum();
            let causes = sets.iter().map(|(it, _)| it.pos).chain([owner.pos]);
            if set.replicas > before {
                if total > allowed {
                    found.violation(
                        version.pos,
                        causes,
                        format!("{} asks for {total} pods, but may have {allowed}", owner.object.key),
                    );
                }
                return;
            }
            // Pods that are not ready go first, and removing them costs no availability.
            if set.replicas >= set.status.ready {
                return;
            }
            // Proportional scaling, after a change of replicas, ignores availability.
            let total_before = total + u64::from(before - set.replicas);
            if specs.iter().any(|spec| spec.recreate || spec.paused || total_before > most(spec)) {
                return;
            }
            // Any other ReplicaSet may be the new one, whose pods count only if they are ready.
            let others = sets.iter().filter(|(it, _)| it.object.uid != version.object.uid);
            let unready = others
                .map(|(it, replicas)| replicas.saturating_sub(peaks.get(it.object.uid.as_str()).copied().unwrap_or(0)));
            let available = total - u64::from(unready.min().unwrap_or(0));
            let needed = specs.iter().map(|spec| spec.replicas.saturating_sub(spec.max_unavailable)).min().unwrap_or(0);
            let is_rescaled = || {
                let unscaled = epoch
                    .back_from(version)
                    .skip(1)
                    .take_while(|it| set_facts(it.object).is_some_and(|it| it.replicas == before));
                let since = unscaled.last().map_or(0, |it| it.pos);
                epoch.back_from(owner).take_while(|it| it.pos > since).any(is_resized)
            };
            if available < u64::from(needed) && !is_rescaled() {
                found.violation(
                    version.pos,
                    causes,
                    format!("{} is scaled down to {available} available pods, but needs {needed}", owner.object.key),
                );
            }
        });
    }
}

/// Whether a change of a Deployment is to its replicas.
fn is_resized(version: &Version<'_>) -> bool {
    matches!((version.old.map(|it| &it.facts), &version.object.facts), (Some(Facts::Deployment(old)), Facts::Deployment(new)) if old.replicas != new.replicas)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::ReplicaStatus;

    fn scale(h: &mut Script, name: &str, replicas: u32, ready: u32) {
        h.put(replica_set(name, replicas, ReplicaStatus { ready, ..ReplicaStatus::default() }).owned_by("d"));
    }

    fn deploy(h: &mut Script, replicas: u32) {
        h.put(object(
            "deployments",
            "d",
            Facts::Deployment(Deployment { replicas, max_surge: 1, ..Deployment::default() }),
        ));
    }

    #[test]
    fn surge_is_bounded() {
        detects(&GUARANTEE, |h, bad| {
            deploy(h, 3);
            scale(h, "old", 3, 3);
            scale(h, "new", if bad { 2 } else { 1 }, 0);
        });
    }

    #[test]
    fn old_pods_go_only_when_new_ones_are_ready() {
        detects(&GUARANTEE, |h, bad| {
            deploy(h, 3);
            scale(h, "old", 3, 3);
            scale(h, "new", 1, u32::from(!bad));
            scale(h, "old", 2, 3);
        });
    }

    #[test]
    fn a_rollover_may_remove_old_pods_that_are_not_ready() {
        detects(&GUARANTEE, |h, bad| {
            let ready = if bad { 2 } else { 0 };
            deploy(h, 2);
            scale(h, "old", 2, ready);
            scale(h, "middle", 1, 0);
            scale(h, "new", 0, 0);
            scale(h, "old", 1, ready);
        });
    }

    #[test]
    fn proportional_scaling_ignores_availability() {
        allows(&GUARANTEE, |h| {
            deploy(h, 6);
            scale(h, "old", 4, 4);
            scale(h, "new", 3, 0);
            deploy(h, 3);
            scale(h, "old", 2, 4);
            scale(h, "new", 2, 0);
        });
    }
}
