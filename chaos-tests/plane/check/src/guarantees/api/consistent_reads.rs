//! Compares each consistent get and list with the changes that were complete before it was sent.

use fairlead_plane_history::{Verb, Version as Wanted};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Call, Epoch, Reply, Run, Selector, Version, key_ref};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-50",
    name: "consistent-reads",
    statement: "A get, list or streamed list without a resource version reflects every write that completed before it.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered() {
        let request = call.request;
        let is_read = matches!(request.verb, Verb::Get | Verb::List) && request.subresource.is_empty();
        if !(is_read || call.initial_events_end().is_some_and(|(_, pos)| pos < epoch.end))
            || request.version != Wanted::Latest
            || !epoch.stores(&request.key.resource)
        {
            continue;
        }
        let Some(selector) = Selector::of_request(request) else { continue };
        found.cases += u64::from(reply.response.is_success() || reply.response.code == 404);
        if let Some(missed) = missed(call, reply, epoch, &selector) {
            let server = &request.server;
            let key = &missed.object.key;
            let revision = missed.revision;
            let summary =
                format!("a consistent read from {server} misses the earlier change of {key} at revision {revision}");
            found.violation(reply.pos, [missed.pos], summary);
        }
    }
}

fn missed<'a>(
    call: &Call<'_>,
    reply: Reply<'_>,
    epoch: &'a Epoch<'a>,
    selector: &Selector<'_>,
) -> Option<&'a Version<'a>> {
    let key = &call.request.key;
    let response = reply.response;
    let floor = epoch.floor(call.pos);
    if let Some(rv) = response.list.as_ref().map(|list| list.rv).or(call.initial_events_end().map(|(rv, _)| rv)) {
        let mut later = epoch.since(&key.resource, rv).take_while(|version| version.revision <= floor);
        return later.find(|version| version.concerns(selector));
    }
    let current = epoch.version_at(key_ref(key), floor)?;
    match (response.code, &response.object) {
        (200, Some(item)) => Some(current).filter(|current| item.rv > 0 && item.rv < current.revision),
        // An apiserver that has just started does not serve custom resources yet.
        (404, _) if !key.resource.contains('.') && reply.pos < epoch.complete_before => {
            Some(current).filter(|current| !current.deleted && !epoch.may_have_left(current, selector, reply.pos))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::Side;

    #[test]
    fn list_must_contain_completed_writes() {
        detects(&GUARANTEE, |h, bad| {
            let a = h.put(map("a"));
            let b = h.put(map("b"));
            h.list(Wanted::Any, a.rv, &[&a]);
            h.list(Wanted::Latest, if bad { a.rv } else { b.rv }, &[]);
        });
    }

    #[test]
    fn get_may_miss_only_concurrent_writes() {
        detects(&GUARANTEE, |h, bad| {
            let first = h.put(map("a"));
            let second = h.put(map("a"));
            let id = h.request("ctl", Verb::Get, &map("a").key, |_| {});
            h.put(map("a"));
            h.respond(id, 200, |it| it.object = Some(if bad { first } else { second }));
        });
    }

    #[test]
    fn not_found_needs_a_delete_that_may_have_happened() {
        detects(&GUARANTEE, |h, bad| {
            h.put(map("a"));
            let id = h.request("ctl", Verb::Get, &map("a").key, |_| {});
            h.respond(id, 404, |_| {});
            if bad {
                h.write("ctl", map("later"));
            }
            h.remove(map("a"));
        });
    }

    #[test]
    fn injected_response_is_not_the_servers() {
        allows(&GUARANTEE, |h| {
            h.put(map("a"));
            let id = h.request("ctl", Verb::Get, &map("a").key, |_| {});
            h.respond(id, 404, |it| it.side = Side::Client);
        });
    }
}
