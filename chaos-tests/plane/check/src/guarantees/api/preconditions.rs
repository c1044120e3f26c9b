//! Compares the preconditions of accepted writes with the versions that they replaced.

use std::collections::HashMap;

use fairlead_plane_history::Verb;

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-55",
    name: "preconditions",
    statement: "Of concurrent writes on one resource version at most one wins, a UID precondition is honoured, \
                UIDs are never reused, and generations never decrease.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut winners = HashMap::new();
    for (call, reply, epoch) in
        run.answered().filter(|(call, ..)| call.is_accepted() && call.request.verb != Verb::Create)
    {
        let request = call.request;
        let key = &call.request.key;
        let Some(written) = reply.response.object.as_ref().filter(|_| reply.response.code != 201) else { continue };
        if !request.if_uid.is_empty() && !written.uid.is_empty() && request.if_uid != written.uid {
            found.violation(reply.pos, [], format!("a write to {key} was applied to an object with another UID"));
        }
        let is_update = matches!(request.verb, Verb::Update | Verb::Patch);
        let Some(expected) = request.if_rv.filter(|&rv| is_update && rv > 0 && rv != written.rv) else { continue };
        let Some(version) = epoch.find(&key.resource, written) else { continue };
        found.case();
        if let Some(other) = winners.insert((epoch.start, key, expected), reply.pos) {
            found.violation(reply.pos, [other], format!("two writes to {key} on revision {expected} were accepted"));
        } else if let Some(replaced) = epoch.prev(version).filter(|it| it.revision != expected) {
            let summary = format!("a write to {key} on revision {expected} replaced revision {}", replaced.revision);
            found.violation(reply.pos, [replaced.pos, version.pos], summary);
        }
    }
    let mut created = HashMap::new();
    for (epoch, version) in run.changes().filter(|(_, version)| !version.deleted && !version.object.uid.is_empty()) {
        let object = version.object;
        let before = epoch.prev(version).map(|it| it.pos);
        match version.old {
            None => {
                if let Some(first) = created.insert(&object.uid, version.pos) {
                    found.violation(version.pos, [first], format!("{} has the UID of an earlier object", object.key));
                }
            }
            Some(old) if old.uid != object.uid => {
                found.violation(version.pos, before, format!("the UID of {} changed", object.key))
            }
            Some(old) if old.generation > object.generation => {
                found.violation(version.pos, before, format!("the generation of {} decreased", object.key));
            }
            Some(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn stale_update_is_rejected() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a"));
            let first = h.send("x", &map("a"), |_| {});
            let second = h.send("y", &map("a"), |_| {});
            h.accept(first, map("a"));
            if bad { drop(h.accept(second, map("a"))) } else { h.respond(second, 409, |_| {}) }
        });
    }

    #[test]
    fn uid_precondition_is_honoured() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a"));
            let id = h.send("x", &map("a"), |it| it.if_uid = if bad { "other" } else { "a-uid" }.into());
            h.accept(id, map("a"));
        });
    }

    #[test]
    fn uid_is_not_reused_and_generation_does_not_decrease() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a").generation(2));
            h.write("x", map("a").generation(if bad { 1 } else { 2 }));
        });
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a"));
            h.write("x", map("a"));
            h.remove(map("a"));
            h.put(map("a").uid(if bad { "a-uid" } else { "new" }));
        });
    }
}
