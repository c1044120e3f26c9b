//! Compares the revision of each list and get with the one that was asked for.

use std::collections::HashMap;

use fairlead_plane_history::{Verb, Version};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::Run;

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-51",
    name: "read-versions",
    statement: "A read is as new as its resource version asks, and cached lists from one Fairlead apiserver never \
                go back.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let mut cached = HashMap::new();
    for (call, reply, epoch) in
        run.answered().filter(|(call, reply, _)| !call.request.verb.is_write() && reply.response.is_success())
    {
        let request = call.request;
        let server = &call.request.server;
        let missed = |rv, wanted| {
            let version = epoch.version_at(crate::run::key_ref(&request.key), wanted);
            version.filter(|it| request.verb == Verb::Get && 0 < rv && rv < it.revision)
        };
        if let (Version::AtLeast(wanted), Some(item)) = (request.version, &reply.response.object) {
            found.case();
            if let Some(version) = missed(item.rv, wanted) {
                let summary = format!("{server} returned {} as it was before revision {wanted}", request.key);
                found.violation(reply.pos, [version.pos], summary);
            }
        }
        let streamed = call.initial_events_end().filter(|_| request.version != Version::Any).map(|(rv, _)| rv);
        let Some(rv) = reply.response.list.as_ref().map(|list| list.rv).or(streamed).filter(|&rv| rv > 0) else {
            continue;
        };
        match request.version {
            Version::AtLeast(wanted) | Version::Exact(wanted) => {
                found.case();
                if rv < wanted || rv > wanted && request.version == Version::Exact(wanted) {
                    found.violation(reply.pos, [], format!("{server} listed at revision {rv} when asked for {wanted}"));
                }
            }
            // A load balancer may hide several caches.
            Version::Any if run.is_external() => {}
            // Upstream serves such lists from the store until its cache is ready, and then from an older cache.
            Version::Any => {
                let Some(incarnation) =
                    run.incarnation(server, call.pos).filter(|it| !it.info.foreign && reply.pos < it.end)
                else {
                    continue;
                };
                found.case();
                let before = cached.insert((incarnation.start, epoch.start, &request.key.resource), (rv, reply.pos));
                let Some((newer, pos)) = before.filter(|&(_, pos)| pos < call.pos) else { continue };
                if epoch.since(&request.key.resource, rv).next().is_some_and(|it| it.revision <= newer) {
                    found.violation(
                        reply.pos,
                        [pos],
                        format!("the cache of {server} went back from revision {newer} to {rv}"),
                    );
                }
            }
            Version::Latest | Version::Continue => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;

    #[test]
    fn list_has_the_requested_revision() {
        detects(&GUARANTEE, |h, bad| h.list(Version::AtLeast(5), if bad { 4 } else { 6 }, &[]));
        detects(&GUARANTEE, |h, bad| h.list(Version::Exact(5), if bad { 6 } else { 5 }, &[]));
    }

    #[test]
    fn get_has_the_requested_revision() {
        detects(&GUARANTEE, |h, bad| {
            let first = h.put(map("a"));
            let second = h.put(map("a"));
            let id = h.request("ctl", Verb::Get, &map("a").key, |it| it.version = Version::AtLeast(second.rv + 1));
            h.respond(id, 200, |it| it.object = Some(if bad { first } else { second }));
        });
    }

    #[test]
    fn cache_goes_back_only_with_a_restart() {
        detects(&GUARANTEE, |h, bad| {
            let a = h.put(map("a"));
            let b = h.put(map("b"));
            h.list(Version::Any, b.rv, &[]);
            if !bad {
                h.start("api", fairlead_plane_history::Role::Apiserver);
            }
            h.list(Version::Any, a.rv, &[]);
        });
    }
}
