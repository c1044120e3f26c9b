//! Measures how long after a change an open watch sends it.

use fairlead_plane_history::Request;

use super::stream::{has_sent_state, replay, start};
use crate::Guarantee;
use crate::findings::Findings;
use crate::run::{Run, Version, ms, seconds};

pub(crate) static GUARANTEE: Guarantee = Guarantee {
    id: "I-52",
    name: "watch-keeps-up",
    statement: "Without a fault, an open watch sends its initial state and each change within the catch-up time.",
    check,
};

fn check(run: &Run<'_>, found: &mut Findings) {
    let bound = ms(run.limits.catch_up_ms);
    for (call, reply, epoch) in run.answered().filter(|(call, ..)| call.is_watch() && call.is_accepted()) {
        let due = |version: &Version<'_>, until| run.calm.overdue(version.at.max(reply.at), until, bound);
        let closed_at = call.end().map_or(u64::MAX, |end| end.at).min(epoch.end_at);
        let gone_at = run.life(&call.request.client, call.pos).map_or(u64::MAX, |life| run.at(life.stop));
        // Until the replay starts, a watch without a version has sent only additions.
        let before = start(call).map_or(usize::MAX, |(_, pos)| pos);
        let until = run.at(before).min(closed_at).min(gone_at);
        if !call.request.initial_events
            && let Some(settled) = run.calm.settled(until, bound).filter(|&at| at >= reply.at)
            && let Some(has_sent) = has_sent_state(call, epoch, epoch.floor(run.pos_at(settled)), before)
        {
            found.case();
            if !has_sent {
                let Request { server, client, key, .. } = call.request;
                let summary =
                    format!("{server} did not send {client} in time the {key} that existed at {}", seconds(settled));
                found.violation(reply.pos, [call.pos], summary);
            }
        }
        let mut late = None;
        let replayed = replay(call, epoch, |version, step| {
            // The event counts only if the watch lived long enough to be late with it.
            found.cases += u64::from(due(version, closed_at.min(gone_at)).is_some());
            late = late.or_else(|| due(version, step.at).map(|due| (version, due)));
        });
        let unsent = replayed.unsent.and_then(|version| Some((version, due(version, closed_at.min(gone_at))?)));
        if let Some((version, due)) = late.or(unsent) {
            let (server, client, key) = (&call.request.server, &call.request.client, &version.object.key);
            let summary = format!("{server} had not sent {client} the change of {key} by {}", seconds(due));
            found.violation(version.pos, [call.pos], summary);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::*;
    use fairlead_plane_history::{EventType, Side, WatchStep};

    #[test]
    fn only_a_fault_excuses_a_late_event() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            if bad {
                h.wait(6_000)
            } else {
                h.outage(6_000)
            }
            h.event(id, EventType::Added, &a);
            h.wait(6_000);
        });
    }

    #[test]
    fn silent_watch_must_be_closed() {
        detects(&GUARANTEE, |h, bad| {
            let id = h.watch(|_| {});
            let a = h.put(map("a"));
            h.event(id, EventType::Added, &a);
            h.wait(6_000);
            h.put(map("b"));
            if !bad {
                h.step(id, Side::Both, WatchStep::End);
            }
            h.wait(6_000);
        });
    }

    #[test]
    fn watch_without_a_version_owes_its_state_and_later_changes() {
        for sent in [0, 1] {
            detects(&GUARANTEE, |h, bad| {
                let a = h.put(map("a"));
                let id = h.watch(|it| it.version = fairlead_plane_history::Version::Latest);
                let all = [a, h.put(map("b"))];
                all.iter().take(if bad { sent } else { 2 }).for_each(|it| h.event(id, EventType::Added, it));
                h.wait(6_000);
            });
        }
    }
}
