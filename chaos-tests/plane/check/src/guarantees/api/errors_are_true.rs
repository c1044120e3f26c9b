//! Compares what errors claim with the store. A history does not show compaction, so 410 is not checked.

use fairlead_plane_history::{Request, Response, Verb, Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Call, Epoch, Reply, Run, key_ref, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-56",
    name: "errors-are-true",
    statement: "A status code fits its response, a write fails with NotFound, AlreadyExists or Conflict only if that \
                was true, a resource version that the store has long had is not called too large, and a 429 says \
                when to retry.",
    check,
};

const TOO_LARGE: &str = "ResourceVersionTooLarge";

fn check(run: &Run<'_>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered() {
        let (request, response) = (call.request, reply.response);
        if !has_fitting_code(request, response) {
            let summary =
                format!("{} sent the status {} with a response that has another", request.server, response.code);
            found.violation(reply.pos, [], summary);
        }
        if let Some(is_true) = is_true_of_store(call, reply, epoch) {
            found.case();
            if !is_true {
                let (server, key, reason) = (&request.server, &request.key, &response.reason);
                found.violation(reply.pos, [], format!("{server} rejected a write to {key} with a false {reason}"));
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
        let error = Some(reply.pos).filter(|_| response.reason == TOO_LARGE).or(in_stream.map(|step| step.pos));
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
        ("", _) if !has_objects && !response.is_success() => true,
        ("", Verb::Get | Verb::List | Verb::Watch) => response.code == 200,
        ("", Verb::Delete | Verb::DeleteCollection) => matches!(response.code, 200 | 202),
        ("", Verb::Create) if has_objects => response.code == 201,
        (reason, _) => reason.is_empty() == response.is_success(),
    }
}

/// Whether the object was as a rejected write says at some time during the request. `None` if the history cannot tell.
fn is_true_of_store(call: &Call<'_>, reply: Reply<'_>, epoch: &Epoch<'_>) -> Option<bool> {
    let (request, key) = (call.request, &call.request.key);
    let is_about_it = reply.response.object.as_ref().is_some_and(|about| about.name == key.name);
    if reply.response.is_success() || !is_about_it || reply.pos >= epoch.complete_before || !epoch.stores(&key.resource)
    {
        return None;
    }
    let mut states = epoch.states(key_ref(key), call.pos, reply.pos).into_iter().map(|it| it.filter(|it| !it.deleted));
    match (request.verb, reply.response.reason.as_str()) {
        (Verb::Create, "AlreadyExists") => Some(states.any(|it| it.is_some())),
        (Verb::Update | Verb::Patch | Verb::Delete, "NotFound") => Some(states.any(|it| it.is_none())),
        // A deposed leader gets a conflict too.
        (Verb::Update, "Conflict") if request.fence.is_none() && request.if_rv.is_some() => Some(states.any(|it| {
            it.is_none_or(|it| Some(it.revision) != request.if_rv || !["", &it.object.uid].contains(&&*request.if_uid))
        })),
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
}
