//! Compares each stored write of a leader with the Lease at that revision.
//!
//! A write with a fencing epoch is compared by epoch; any other by the Lease's holder. A forced delete marks its pod and
//! then removes it, and the mark is what counts.

use super::leases::{identities, is_leader_write, lease_facts};
use crate::Guarantee;
use crate::describe::action;
use crate::findings::Findings;
use crate::run::{Run, key_ref};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-67",
    name: "no-deposed-writes",
    statement: "No write of a leader is stored after another candidate has taken the Lease (rule 3).",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let identities = identities(run);
    let mut rejected = 0;
    for call in run.calls.iter().filter(|call| call.request.fence.is_some() || is_leader_write(run, call)) {
        // Only Fairlead's apiserver promises fencing, so its lack is no fault of the user's cluster.
        if run.is_external() && run.has_foreign_server(call) {
            continue;
        }
        let request = call.request;
        let key =
            request.fence.as_ref().map(|(key, _)| key).or_else(|| Some(&run.sender(call)?.election.as_ref()?.lease));
        let (Some(key), Some(reply)) = (key, call.sent) else { continue };
        let Some(epoch) = run.stable_epoch(call.pos, reply.pos) else { continue };
        let effect = run.effect(call).map(|(epoch, version)| {
            let is_marked_for_it = version.deleted && request.force;
            let mark = epoch.prev(version).filter(|it| is_marked_for_it && it.pos > call.pos);
            mark.filter(|it| it.old.is_some_and(|old| old.deleted_at != it.object.deleted_at)).unwrap_or(version)
        });
        let revision = effect.map_or_else(|| epoch.floor(reply.pos), |version| version.revision.saturating_sub(1));
        let Some(version) = epoch.version_at(key_ref(key), revision).filter(|it| !it.deleted) else { continue };
        let Some(lease) = lease_facts(version.object) else { continue };
        let is_deposed = match &request.fence {
            Some((_, fence)) => *fence < lease.transitions,
            None => identities.get(lease.holder.as_str()).is_some_and(|holder| *holder != request.client),
        };
        found.cases += u64::from(effect.is_some());
        match effect.filter(|_| is_deposed) {
            None => rejected += u64::from(is_deposed && reply.response.code == 409),
            Some(effect) => {
                let term = epoch.back_from(version).take_while(|it| lease_facts(it.object) == Some(lease)).last();
                let client = &request.client;
                let holder = lease.holder.as_str();
                let holder = identities.get(holder).unwrap_or(&holder);
                let summary = format!(
                    "the request of {client} to {} took effect after {holder} had taken {key}",
                    action(request)
                );
                let deposed = term.and_then(|term| epoch.prev(term));
                found.violation(
                    effect.pos,
                    term.into_iter().chain(deposed).map(|it| it.pos).chain([reply.pos]),
                    summary,
                );
            }
        }
    }
    if found.cases > 0 {
        found.note(format!("{rejected} writes of deposed leaders were rejected"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn write_in_flight_must_not_land_after_the_takeover() {
        for is_fenced in [true, false] {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("a", !is_fenced);
                h.candidate("b", !is_fenced);
                h.write("a", lease("a", 0));
                let id = h.send("a", &map("x"), |it| it.fence = is_fenced.then(|| (lease("", 0).key, 0)));
                if bad {
                    h.write("b", lease("b", 1));
                }
                let x = h.put(map("x"));
                h.write("b", lease("b", 1));
                h.respond(id, 201, |it| it.object = Some(x));
            });
        }
    }

    #[test]
    fn write_that_changes_nothing_is_not_stored() {
        allows(&GUARANTEE, |h| {
            h.candidate("a", true);
            h.candidate("b", true);
            h.write("b", lease("b", 1));
            let id = h.request("a", fairlead_plane_history::Verb::Patch, &map("x").key, |_| {});
            let x = h.write("b", map("x"));
            h.respond(id, 200, |it| it.object = Some(x));
        });
    }

    #[test]
    fn forced_delete_counts_when_it_marks_its_pod() {
        for before in [None, Some(30)] {
            detects(&GUARANTEE, |h, bad| {
                h.candidate("a", false);
                h.candidate("b", false);
                h.write("a", lease("a", 0));
                h.put(pod("p").edit(|it| it.deleted_at = before));
                let id = h.request("a", fairlead_plane_history::Verb::Delete, &pod("p").key, |it| {
                    (it.fence, it.force) = (Some((lease("", 0).key, 0)), true);
                });
                if bad {
                    h.write("b", lease("b", 1));
                }
                h.put(pod("p").edit(|it| it.deleted_at = Some(1)));
                h.write("b", lease("b", 1));
                h.remove(pod("p"));
                h.respond(id, 200, |_| {});
            });
        }
    }
}
