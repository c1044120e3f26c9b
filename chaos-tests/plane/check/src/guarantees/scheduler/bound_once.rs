//! Follows the node of each pod, and counts its accepted bindings.

use std::collections::HashMap;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-80",
    name: "bound-once",
    statement: "A pod is bound once, to a node that has existed, and never moves.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (epoch, version) in run.changes() {
        let (key, Some((old, new))) =
            (&version.object.key, version.old.and_then(pod_facts).zip(pod_facts(version.object)))
        else {
            continue;
        };
        if !old.node.is_empty() && old.node != new.node {
            found.violation(
                version.pos,
                epoch.prev(version).map(|it| it.pos),
                format!("{key} moved from {} to {:?}", old.node, new.node),
            );
        } else if version.is_binding() && !run.is_by_user(version) {
            found.case();
            if epoch.version_at(("nodes", "", &new.node), version.revision).is_none() {
                found.violation(version.pos, [], format!("{key} was bound to {}, which never existed", new.node));
            }
        }
    }
    let mut bound = HashMap::new();
    for (call, reply, epoch) in
        run.answered().filter(|(call, ..)| call.request.subresource == "binding" && call.is_accepted())
    {
        let request = call.request;
        if !request.if_uid.is_empty()
            && let Some(first) = bound.insert((epoch.start, &request.if_uid), call)
        {
            found.violation(reply.pos, [first.pos], format!("two bindings of {} were accepted", request.key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Verb;

    fn bind(h: &mut Script, to: &str) {
        h.put(node("n1", |_| {}));
        h.put(pod("a"));
        h.put(pod("a").on(to));
    }

    #[test]
    fn node_must_have_existed() {
        detects(&GUARANTEE, |h, bad| bind(h, if bad { "n2" } else { "n1" }));
    }

    #[test]
    fn pod_never_moves() {
        detects(&GUARANTEE, |h, bad| {
            bind(h, "n1");
            h.put(pod("a").on(if bad { "n2" } else { "n1" }));
        });
    }

    #[test]
    fn second_binding_is_rejected() {
        detects(&GUARANTEE, |h, bad| {
            bind(h, "n1");
            for code in [201, if bad { 201 } else { 409 }] {
                let id = h.request("sched", Verb::Create, &pod("a").key, |it| {
                    (it.subresource, it.if_uid) = ("binding".into(), "a-uid".into())
                });
                h.respond(id, code, |_| {});
            }
        });
    }
}
