//! Follows each node's readiness and Lease through the periods of overload.
//!
//! The Lease counts too, because an overloaded controller may fail to mark a silent node.

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms, node_facts, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-58",
    name: "overload-keeps-nodes",
    statement: "Overload alone costs no node: each stays ready, and renews its Lease within the grace period.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let grace = ms(run.limits.node_grace_ms);
    for (epoch, version) in run.changes().filter(|(_, it)| !it.deleted) {
        let key = &version.object.key;
        let is_ready = |object| node_facts(object).is_some_and(|node| node.ready == Some(true));
        if version.old.is_some_and(is_ready)
            && !is_ready(version.object)
            && let Some(fault) = run.flood_alone(version.at.saturating_sub(grace), version.at)
        {
            found.violation(version.pos, [fault.pos], format!("{} was marked not ready under overload", key.name));
        }
        let until = epoch.next(version).map_or(run.final_at, |next| next.at);
        if (key.resource.as_str(), key.namespace.as_str()) == ("leases", "kube-node-lease")
            && let Some(fault) = run.flood_alone(version.at, until)
        {
            found.case();
            let age = until.saturating_sub(version.at);
            if age > grace {
                found.violation(version.pos, [fault.pos], format!("{key} was not renewed for {}", seconds(age)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_plane_history::Key;

    use super::*;
    use crate::script::*;

    #[test]
    fn a_node_is_neither_marked_nor_silent() {
        for (ready, pause_ms) in [(None, 1_000), (Some(true), 60_000)] {
            detects(&GUARANTEE, |h, bad| {
                h.put(node("n1", |_| {}));
                h.put(lease("n1", 0).edit(|it| it.key = Key::new("leases", "kube-node-lease", "n1")));
                h.overload(if bad { pause_ms } else { 1_000 });
                h.put(node("n1", |it| it.ready = if bad { ready } else { Some(true) }));
            });
        }
    }
}
