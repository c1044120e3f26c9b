//! Checks the errors that tell a client to wait. A history does not show compaction, so 410 is not checked.

use fairlead_plane_history::{Version, WatchStep};

use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, ms};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-56",
    name: "errors-are-true",
    statement: "A resource version that the store has long had is not called too large, and a 429 says when to \
                retry.",
    check,
};

const TOO_LARGE: &str = "ResourceVersionTooLarge";

fn check(run: &Run<'_>, found: &mut Findings) {
    for (call, reply, epoch) in run.answered() {
        let (request, response) = (call.request, reply.response);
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
        found.case();
        let Some(pos) = error.filter(|&pos| pos < epoch.end) else { continue };
        let since = run.at(pos).saturating_sub(ms(run.limits.catch_up_ms)).saturating_sub(1);
        if since >= reached.at && run.calm.overdue(since, run.at(pos), ms(run.limits.catch_up_ms)).is_some() {
            found.violation(
                pos,
                [reached.pos],
                format!("{} calls revision {rv} too large, long after the store reached it", request.server),
            );
        }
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
        });
    }

    #[test]
    fn too_many_requests_has_retry_after() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.send("ctl", &map("a"), |_| {});
            h.respond(id, 429, |it| it.retry_after = !bad);
        });
    }
}
