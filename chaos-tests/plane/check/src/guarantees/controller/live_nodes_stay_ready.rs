//! Compares each verdict that a node is unreachable with the renewals of the node's Lease.

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, node_facts, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-78",
    name: "live-nodes-stay-ready",
    statement: "Fairlead's controllers do not mark a node unreachable whose Lease was renewed within the grace \
                period (rule 6).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes() {
        let ready = |object| node_facts(object).map(|node| node.ready);
        if version.old.and_then(ready) != Some(Some(true)) || ready(version.object) != Some(None) {
            continue;
        }
        let is_ours = |call: &&_| run.is_from_component(call) && run.sender(call).is_some_and(|info| !info.foreign);
        let Some(call) = run.writer(version).filter(is_ours).filter(|call| !run.may_be_delayed(call)) else { continue };
        found.case();
        // The controller's read is a little older than its write.
        let read = epoch.floor(run.pos_at(call.at.saturating_sub(ms(run.limits.slack_ms))));
        let name = &version.object.key.name;
        let Some(renewal) = epoch.version_at(("leases", "kube-node-lease", name), read).filter(|it| !it.deleted) else {
            continue;
        };
        let age = run.writer(renewal).map(|renewed| call.at.saturating_sub(renewed.at));
        if let Some(age) = age.filter(|&age| age < ms(run.limits.node_grace_ms)) {
            found.violation(
                version.pos,
                [renewal.pos],
                format!("{name} was marked unreachable {} after it renewed its Lease", seconds(age)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Key;

    #[test]
    fn node_is_unreachable_only_after_the_grace_period() {
        detects(&GUARANTEE, |h, bad| {
            h.put(node("n1", |_| {}));
            h.write("n1", lease("n1", 0).edit(|it| it.key = Key::new("leases", "kube-node-lease", "n1")));
            h.wait(if bad { 40_000 } else { 50_000 });
            h.write("ctl", node("n1", |it| it.ready = None));
        });
    }
}
