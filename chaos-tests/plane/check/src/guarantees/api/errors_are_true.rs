//! Compares what errors claim with the store.

use std::collections::HashMap;

use fairlead_plane_history::{Request, Response, Verb, Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::guarantees::{identities, lease_facts};
use crate::run::{Call, Epoch, Reply, Run, key_ref, ms, pod_facts};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-56",
    name: "errors-are-true",
    statement: "A status code fits its response, a write fails with NotFound, AlreadyExists or Conflict only if that \
                was true, a resource version that the store has long had is not called too large, and a 429 says \
                when to retry.",
    check,
};

pub(super) const TOO_LARGE: &str = "ResourceVersionTooLarge";
/// In the message of a conflict that the fence causes.
const FENCED: &str = "no longer the leader";

fn check(run: &Run<'_>, found: &mut Findings) {
    let identities = identities(run);
    for (call, reply, epoch) in run.answered() {
        let request = call.request;
        let response = reply.response;
        if !has_fitting_code(request, response) {
            let summary =
                format!("{} sent the status {} with a response that has another", request.server, response.code);
            found.violation(reply.pos, [], summary);
        }
        if let Some(is_true) = is_true_of_store(run, call, reply, epoch, &identities) {
            found.case();
            if !is_true {
                let server = &request.server;
                let key = &request.key;
                let reason = &response.reason;
                found.violation(reply.pos, [], format!("{server} rejected a request for {key} with a false {reason}"));
            }
        }
        // An eviction gets 429 from a disruption budget.
        if response.code == 429 && request.subresource != "eviction" {
            found.case();
            if !response.retry_after {
                found.violation(reply.pos, [], format!("{} responded 429 without Retry-After", request.server));
            }
        }
        let (Version::AtLeast(rv) | Version::Exact(rv)) = request.version else { continue };
        let Some(reached) = epoch.versions.get(epoch.versions.partition_point(|it| it.revision < rv)) else { continue };
        let in_stream =
            call.sent_steps().find(|it| matches!(it.step, WatchStep::Error { reason, .. } if reason == TOO_LARGE));
        let error = (response.reason == TOO_LARGE).then_some(reply.pos).or(in_stream.map(|step| step.pos));
        let pos = error.unwrap_or(reply.pos);
        let since = run.at(pos).saturating_sub(ms(run.limits.catch_up_ms)).saturating_sub(1);
        let is_old = since >= reached.at && run.calm.overdue(since, run.at(pos), ms(run.limits.catch_up_ms)).is_some();
        found.cases += u64::from(is_old);
        if is_old && error.is_some() && pos < epoch.end {
            found.violation(
                pos,
                [reached.pos],
                format!("{} calls revision {rv} too large, long after the store reached it", request.server),
            );
        }
    }
}

fn has_fitting_code(request: &Request, response: &Response) -> bool {
    let has_objects = response.list.is_some() || response.object.as_ref().is_some_and(|it| it.rv > 0);
    match (response.reason.as_str(), request.verb) {
        ("NotFound", _) => response.code == 404,
        ("AlreadyExists" | "Conflict", _) => response.code == 409,
        (_, _) if response.code == 409 => false,
        ("", _) if !has_objects && !response.is_success() => true,
        ("", Verb::Get | Verb::List | Verb::Watch) => response.code == 200,
        ("", Verb::Delete | Verb::DeleteCollection) => matches!(response.code, 200 | 202),
        ("", Verb::Create) if has_objects => response.code == 201,
        (reason, _) => reason.is_empty() == response.is_success(),
    }
}

/// Whether the object was as a rejected write says at some time during the request. `None` if the history cannot tell.
fn is_true_of_store(
    run: &Run<'_>,
    call: &Call<'_>,
    reply: Reply<'_>,
    epoch: &Epoch<'_>,
    identities: &HashMap<&str, &str>,
) -> Option<bool> {
    let request = call.request;
    let key = &call.request.key;
    let response = reply.response;
    if response.is_success() || reply.pos >= epoch.complete_before {
        return None;
    }
    // A generated name is known only from the response.
    let about = response.object.as_ref().map_or(&key.name, |about| &about.name);
    let name = if key.name.is_empty() { about } else { &key.name };
    let states = epoch.states((&key.resource, &key.namespace, name), call.pos, reply.pos);
    let mut states = states.into_iter().map(|it| it.filter(|it| !it.deleted));
    match (request.verb, response.reason.as_str()) {
        (verb, "AlreadyExists" | "Conflict") if !verb.is_write() => Some(false),
        (_, "Conflict") if may_be_deposed(call, reply, epoch, identities) => Some(true),
        (_, "Conflict") if response.message.contains(FENCED) => Some(false),
        _ if !epoch.stores(&key.resource) => None,
        (_, "Conflict") => has_conflict(run, call, reply, epoch),
        (Verb::Create, "AlreadyExists") => Some(states.any(|it| it.is_some())),
        (Verb::Create, "NotFound") if request.subresource.is_empty() && *about == key.namespace => {
            let namespaces = epoch.states(("namespaces", "", about), call.pos, reply.pos);
            Some(namespaces.iter().any(|it| it.is_none_or(|it| it.deleted)))
        }
        (_, "NotFound") if response.object.is_none() => None,
        // A token may be bound to an object that is gone.
        (Verb::Create, "NotFound") if request.subresource == "token" => None,
        (Verb::Create, "NotFound") if request.subresource.is_empty() => Some(false),
        (verb, "NotFound") if verb.is_write() => Some(states.any(|it| it.is_none())),
        _ => None,
    }
}

/// Whether the Lease of a fenced write had another epoch or holder at some time during the request.
fn may_be_deposed(call: &Call<'_>, reply: Reply<'_>, epoch: &Epoch<'_>, identities: &HashMap<&str, &str>) -> bool {
    let Some((key, transitions)) = &call.request.fence else { return false };
    epoch.states(key_ref(key), call.pos, reply.pos).into_iter().any(|state| {
        state.filter(|it| !it.deleted).and_then(|it| lease_facts(it.object)).is_none_or(|lease| {
            lease.transitions != *transitions || identities.get(&*lease.holder) != Some(&&*call.request.client)
        })
    })
}

/// Whether a precondition failed at some time during the request, or another write raced with it.
fn has_conflict(run: &Run<'_>, call: &Call<'_>, reply: Reply<'_>, epoch: &Epoch<'_>) -> Option<bool> {
    let request = call.request;
    let states = epoch.states(key_ref(&request.key), call.pos, reply.pos);
    let is_unmet = states.len() > 1
        || states.iter().any(|state| {
            state.filter(|it| !it.deleted).is_none_or(|it| {
                request.if_rv.is_some_and(|rv| rv != it.revision) || !["", &it.object.uid].contains(&&*request.if_uid)
            })
        });
    let objects = || states.iter().flatten().map(|it| it.object);
    let is_terminating = objects().any(|it| it.deleted_at.is_some());
    match (request.verb, request.subresource.as_str()) {
        // Admission may lose a race for a quota.
        (Verb::Create, "") => (!epoch.stores("resourcequotas") && !run.is_external()).then_some(false),
        (Verb::Create, "binding") => {
            Some(is_unmet || is_terminating || objects().filter_map(pod_facts).any(|pod| !pod.node.is_empty()))
        }
        // The history has no field managers.
        (Verb::Patch, _) if reply.response.message.starts_with("Apply failed") => None,
        (Verb::Delete, _) => Some(is_unmet || is_terminating && request.key.resource == "namespaces"),
        (Verb::Update | Verb::Patch, _) => Some(is_unmet),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Verb;

    #[test]
    fn too_large_clears_when_the_fault_is_over() {
        detects(&GUARANTEE, |h, bad| {
            let rv = h.put(map("a")).rv;
            if bad {
                h.wait(6_000)
            } else {
                h.outage(6_000)
            }
            let id = h.request("ctl", Verb::List, &map("").key, |it| it.version = Version::AtLeast(rv));
            h.respond(id, 504, |it| it.reason = TOO_LARGE.into());
            h.wait(6_000);
            h.list(Version::AtLeast(rv), rv, &[]);
        });
    }

    #[test]
    fn too_many_requests_has_retry_after() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.send("ctl", &map("a"), |_| {});
            h.respond(id, 429, |it| it.retry_after = !bad);
        });
    }

    #[test]
    fn conflict_needs_another_version() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a"));
            let id = h.send("ctl", &map("a"), |_| {});
            h.put(map(if bad { "b" } else { "a" }));
            h.respond(id, 409, |it| (it.reason, it.object) = ("Conflict".into(), Some(map("a").item())));
        });
    }

    #[test]
    fn only_a_deposed_leader_is_fenced() {
        for (verb, message) in [(Verb::Create, ""), (Verb::Update, FENCED), (Verb::Patch, ""), (Verb::Delete, "")] {
            for (holder, transitions) in [("a", 1), ("", 0)] {
                detects(&GUARANTEE, |h, bad| {
                    h.candidate("a", false);
                    h.put(map("x"));
                    h.write("a", lease("a", 0));
                    h.put(if bad { lease("a", 0) } else { lease(holder, transitions) });
                    let id = h.request("a", verb, &map("x").key, |it| it.fence = Some((lease("", 0).key, 0)));
                    h.respond(id, 409, |it| (it.reason, it.message) = ("Conflict".into(), message.into()));
                });
            }
        }
    }
}
