//! Counts a DaemonSet's active pods for a node whenever its controller creates one.

use fairlead_plane_history::Facts;

use super::desired::believable;
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{ObjectIndex, Run, is_active, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-75",
    name: "daemon-set-bounded",
    statement: "A DaemonSet gets one active pod for each node, or two during a rollout with a surge.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let target = |object| pod_facts(object).map(|pod| &pod.target_node).filter(|node| !node.is_empty());
    for epoch in &run.epochs {
        ObjectIndex::replay(epoch, |objects, version| {
            let is_new_pod =
                version.is_checked && version.is_create() && is_active(version.object) && !run.is_by_user(version);
            let Some((set, node)) =
                objects.controller_of(version.object).zip(target(version.object)).filter(|_| is_new_pod)
            else {
                return;
            };
            let allowed = believable(epoch, set).map_while(|it| {
                if let Facts::DaemonSet(it) = &it.facts { Some(1 + usize::from(it.surges)) } else { None }
            });
            let Some(allowed) = allowed.max() else { return };
            found.case();
            let pods: Vec<_> =
                objects.active_pods(set.object).into_iter().filter(|it| target(it.object) == Some(node)).collect();
            if pods.len() > allowed {
                let created = pods.iter().filter_map(|pod| epoch.back_from(pod).last()).map(|it| it.pos);
                found.violation(
                    version.pos,
                    created,
                    format!("{} got {} active pods for {node}", set.object.key, pods.len()),
                );
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::DaemonSet;

    #[test]
    fn second_pod_for_a_node_needs_a_surge() {
        detects(&GUARANTEE, |h, bad| {
            h.put(object("daemonsets", "ds", Facts::DaemonSet(DaemonSet { surges: !bad, ..DaemonSet::default() })));
            for (name, node) in [("a", "n1"), ("b", "n2"), ("c", "n1")] {
                h.put(pod(name).owned_by("ds").with(|pod| pod.target_node = node.into()));
            }
        });
    }
}
